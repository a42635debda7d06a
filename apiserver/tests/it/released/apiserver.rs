//! The public items of `quorate-apiserver`.

use super::members;

const _: () = {
    use quorate_apiserver::{
        CLOSE_DEADLINE, Config, Fence, Identity, InProcess, MAX_CONNECTIONS, OpenError, Server, authenticate, query,
        route,
    };
};
const _: () = {
    use quorate_apiserver::access::{
        Access, AccessError, DEFAULT_ISSUER, Document, FrontProxy, ServiceAccounts, TokenWebhook,
    };
};
const _: () = {
    use quorate_apiserver::admission::{Admission, AdmissionRequest, Operation, PluginError, Plugins, node_may_label};
};
const _: () = {
    use quorate_apiserver::attributes::{Attributes, Decision};
};
const _: () = {
    use quorate_apiserver::audit::{
        Config, Delivery, Log, Mode, Policy, PolicyError, StartError, Throttle, Truncate, Webhook,
    };
};
const _: () = {
    use quorate_apiserver::authenticate::bootstrap_token::{
        BootstrapTokens, ID_LENGTH, NAMESPACE, NODE_GROUP, SECRET_LENGTH, SECRET_PREFIX, SECRET_TYPE, parse,
    };
};
const _: () = {
    use quorate_apiserver::authenticate::legacy::issue;
};
const _: () = {
    use quorate_apiserver::authenticate::legacy::cleaner::start;
};
const _: () = {
    use quorate_apiserver::authorize::Authorizer;
};
const _: () = {
    use quorate_apiserver::authorize::escalation::confirm;
};
const _: () = {
    use quorate_apiserver::authorize::index::{
        Binding, Kind, Resolved, Role, RoleIndex, RoleKind, RoleRef, Subject, SubjectKind,
    };
};
const _: () = {
    use quorate_apiserver::authorize::message::forbidden;
};
const _: () = {
    use quorate_apiserver::authorize::node::NodeGraph;
};
const _: () = {
    use quorate_apiserver::authorize::rule::{Rule, missing};
};
const _: () = {
    use quorate_apiserver::backup::SNAPSHOT_PATH;
};
const _: () = {
    use quorate_apiserver::body::{Body, BodySender, BoxError, Gone, RequestBody, no_body, request_body};
};
const _: () = {
    use quorate_apiserver::bootstrap::{Settings, start};
};
const _: () = {
    use quorate_apiserver::bootstrap::token::Token;
};
const _: () = {
    use quorate_apiserver::call::{Call, MAX_BODY_BYTES};
};
const _: () = {
    use quorate_apiserver::fence::{Fence, FenceError};
};
const _: () = {
    use quorate_apiserver::founding::{FoundingError, check, confirm, exists};
};
const _: () = {
    use quorate_apiserver::identity::{
        ANONYMOUS, API_SERVER, AUTHENTICATED, BOOTSTRAPPERS, CLUSTER_ADMINS, Identity, KUBELET_CLIENT, MASTERS, NODES,
        Peer, SERVICE_ACCOUNTS, UNAUTHENTICATED,
    };
};
const _: () = {
    use quorate_apiserver::join::{JOIN_PATH, MEMBERS_PATH, STATUS_PATH, status_answer};
};
const _: () = {
    use quorate_apiserver::metrics::{Metrics, MetricsError};
};
const _: () = {
    use quorate_apiserver::negotiate::{CBOR, Encoding, Form, JSON, MetaVersion, Output, PROTOBUF, YAML, media_type};
};
const _: () = {
    use quorate_apiserver::outbound::{CallError, Client, ConfigError, Fault, Outbound, Reply};
};
const _: () = {
    use quorate_apiserver::pki::{
        Authority, Leaf, PEER_NAME, Pki, PkiError, Purpose, Subject, TokenKey, digest, kubeconfig, write_private,
    };
};
const _: () = {
    use quorate_apiserver::pki::authority::{Authority, LEAF_VALIDITY, Leaf, Name, Purpose, Subject};
};
const _: () = {
    use quorate_apiserver::pki::files::write_private;
};
const _: () = {
    use quorate_apiserver::pki::kubeconfig::kubeconfig;
};
const _: () = {
    use quorate_apiserver::pki::rotate::{Step, rotate};
};
const _: () = {
    use quorate_apiserver::pki::tls::{any_client, unverified_client};
};
const _: () = {
    use quorate_apiserver::pki::token_key::TokenKey;
};
const _: () = {
    use quorate_apiserver::pod_cidr::{PodNetwork, guards, record, reserve};
};
const _: () = {
    use quorate_apiserver::registry::{Registry, Row, Strategy};
};
const _: () = {
    use quorate_apiserver::registry::guard::{GuardRequest, Guards};
};
const _: () = {
    use quorate_apiserver::registry::strategy::{
        AGE_DESCRIPTION, AllocateFn, Column, Conversion, DEFAULT_COLUMNS, Dependents, Generation, GuardFn,
        NAME_DESCRIPTION, Strategy,
    };
};
const _: () = {
    use quorate_apiserver::respond::{bytes, json, object, status, text, unknown_path};
};
const _: () = {
    use quorate_apiserver::review::Question;
};
const _: () = {
    use quorate_apiserver::server::{Config, OpenError, Server};
};
const _: () = {
    use quorate_apiserver::signers::start;
};
const _: () = {
    use quorate_apiserver::storage::{
        Borrowed, Home, Storage, Stored, StoredError, Version, read_status, stored_status, too_large_version,
        too_old_version,
    };
};
const _: () = {
    use quorate_apiserver::storage::continuation::Continuation;
};
const _: () = {
    use quorate_apiserver::storage::key::{Home, internal};
};
const _: () = {
    use quorate_apiserver::storage::namespaces::Namespaces;
};
const _: () = {
    use quorate_apiserver::storage::stored::{Borrowed, HeaderFields, Stored, StoredError, Version, Without, encode};
};
const _: () = {
    use quorate_apiserver::table::{Include, age, elapsed, human_duration};
};
const _: () = {
    use quorate_apiserver::warnings::Warnings;
};

members! {
    quorate_apiserver::access::Access { client_ca front_proxy service_accounts authentication oidc_algorithms token_file
        token_webhook anonymous authorization } []
    quorate_apiserver::access::FrontProxy { ca_file allowed_names username_headers uid_headers group_headers
        extra_prefixes } []
    quorate_apiserver::access::ServiceAccounts { issuer former_issuers audiences signing_key_file key_files jwks_uri
        max_lifetime extend } []
    quorate_apiserver::access::TokenWebhook { kubeconfig version cache_ttl } []
    quorate_apiserver::admission::Admission {} [admit mutate validate]
    quorate_apiserver::admission::AdmissionRequest<'_> { call identity operation row subresource namespace name old
        of_collection dry_run warnings } [resource is]
    quorate_apiserver::admission::Operation {} [as_str]
    quorate_apiserver::admission::Plugins {} [choose configure]
    quorate_apiserver::attributes::Attributes<'_> { identity verb group version resource subresource namespace name
        label_selector field_selector path is_resource } [resource path]
    quorate_apiserver::audit::Config { policy log webhook } []
    quorate_apiserver::audit::Delivery { mode buffer batch wait throttle truncate } []
    quorate_apiserver::audit::Log { path legacy_format max_bytes max_backups max_age compress } []
    quorate_apiserver::audit::Policy {} [parse]
    quorate_apiserver::audit::Throttle { pause burst } []
    quorate_apiserver::audit::Truncate { event_bytes batch_bytes } []
    quorate_apiserver::audit::Webhook { kubeconfig initial_backoff } []
    quorate_apiserver::authenticate::bootstrap_token::BootstrapTokens {} [new identify]
    quorate_apiserver::authorize::Authorizer {} [is_ready wait_ready authorize]
    quorate_apiserver::authorize::index::Binding { subjects role_ref } []
    quorate_apiserver::authorize::index::Kind {} [from_plural]
    quorate_apiserver::authorize::index::Resolved<'_> { rules dangling } []
    quorate_apiserver::authorize::index::Role { rules } []
    quorate_apiserver::authorize::index::RoleIndex {} [set allows rules_for role_rules]
    quorate_apiserver::authorize::index::RoleRef { kind name } []
    quorate_apiserver::authorize::index::Subject { kind name namespace } []
    quorate_apiserver::authorize::rule::Rule { api_groups resources resource_names non_resource_urls verbs } [allows
        describe]
    quorate_apiserver::body::Body {} [empty channel]
    quorate_apiserver::body::BodySender {} [end closed]
    quorate_apiserver::bootstrap::Settings { service_cidr secondary_service_cidr node_ports pod_network cluster_dns
        cluster_domain api_port api_url } [service_cidrs api_service_ip address_in service_cidr_of_nodes]
    quorate_apiserver::bootstrap::token::Token {} [generate with_ca_hash object]
    quorate_apiserver::call::Call { server info query parts identity fence warnings audit_id } [now attributes
        group_resource take_body read_body]
    quorate_apiserver::fence::Fence {} [term]
    quorate_apiserver::identity::Identity { user uid groups extra } [new authenticated anonymous api_server node
        service_account controller in_group node_name service_account_name]
    quorate_apiserver::identity::Peer { address certificate intermediates } []
    quorate_apiserver::metrics::Metrics {} [register]
    quorate_apiserver::negotiate::Encoding {} [ALL media_type stream_type of_body encode]
    quorate_apiserver::negotiate::MetaVersion {} [api_version]
    quorate_apiserver::negotiate::Output { form encoding drops_managed_fields } [PLAIN_JSON negotiate]
    quorate_apiserver::outbound::CallError { fault } [is_timeout]
    quorate_apiserver::outbound::Client {} [bounded post get fetch]
    quorate_apiserver::outbound::Outbound {} [new webhook url kubeconfig]
    quorate_apiserver::outbound::Reply { code headers body } [success]
    quorate_apiserver::pki::Pki {} [server_config peer_tls create open open_or_create dir cluster peer front_proxy
        tokens ca_hash trusts server member client admin break_glass kubelet_client node_client node_server
        sign_node_client]
    quorate_apiserver::pki::authority::Authority {} [pem trusted certificate issue issue_user]
    quorate_apiserver::pki::authority::Leaf { certificate key } []
    quorate_apiserver::pki::authority::Subject<'_> { common_name organization } [new]
    quorate_apiserver::pki::token_key::TokenKey {} [from_pem id sign]
    quorate_apiserver::pod_cidr::PodNetwork { cidr node_prefix } []
    quorate_apiserver::registry::Registry {} [built_in row preferred by_kind epoch custom_rows rows_of rows]
    quorate_apiserver::registry::Row { resource version api_version message group_resource strategy conversion
        storage_message home } [gvk group_kind namespaced allows subresource has_status deprecation shape is
        serves_stored_form]
    quorate_apiserver::registry::guard::GuardRequest<'_> { storage env cluster new old dry_run } []
    quorate_apiserver::registry::guard::Guards { compares ops on_violation } [and]
    quorate_apiserver::registry::strategy::Column { name kind format description priority } [new]
    quorate_apiserver::registry::strategy::Conversion { to_storage from_storage } []
    quorate_apiserver::registry::strategy::Strategy { default_times default prepare_create prepare_update
        validate_create validate_update validate_name rechecks_prefix compiles warnings deprecated prepare_status
        validate_status subresources_have_tables columns cells row_condition unselectable field_labels
        allow_unconditional_update allow_create_on_update generation dependents graceful_delete holds_deletion
        mark_deleting begin_deletion deletes_as_namespace return_deleted_object keep_status_on_create unconvertible
        random_suffix labels_from status_warnings orphaning_warning allocate guards guards_only_read ttl_seconds }
        [DEFAULT]
    quorate_apiserver::review::Question {} [of]
    quorate_apiserver::server::Config { legacy_apis checks_policy_types plugins pki replace_authority served_names
        access flags cluster metrics git_commit build_date seats request_timeout webhook_budget audit max_connections }
        []
    quorate_apiserver::server::Server {} [serve open handle in_process take_leadership ready store_ready set_start_check
        set_key_services begin_drain close config env storage namespaces registry pki outbound]
    quorate_apiserver::storage::Storage {} [new store get get_key all page watch commit]
    quorate_apiserver::storage::continuation::Continuation { revision start } [encode decode]
    quorate_apiserver::storage::key::Home {} [new object range relative absolute]
    quorate_apiserver::storage::namespaces::Namespaces {} [guard forget is_alive]
    quorate_apiserver::storage::stored::HeaderFields<'_> { schema_level fields } []
    quorate_apiserver::storage::stored::Without { type_fields managed_fields } []
    quorate_apiserver::warnings::Warnings {} [take]
}
