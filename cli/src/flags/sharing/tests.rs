use std::any::TypeId;
use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;

use super::*;
use crate::flags::commands::Server;

/// The flags that were decided to be the cluster's.
const SHARED: &str = "
    admission-control-config-file admission-webhook-budget anonymous-auth api-audiences archive-dir archive-retention
    audit-log-batch-buffer-size audit-log-batch-max-size audit-log-batch-max-wait audit-log-batch-throttle-burst
    audit-log-batch-throttle-enable audit-log-batch-throttle-qps audit-log-compress audit-log-format audit-log-maxage
    audit-log-maxbackup audit-log-maxsize audit-log-mode audit-log-path audit-log-truncate-enabled
    audit-log-truncate-max-batch-size audit-log-truncate-max-event-size audit-log-version audit-policy-file
    audit-webhook-batch-buffer-size audit-webhook-batch-max-size audit-webhook-batch-max-wait
    audit-webhook-batch-throttle-burst audit-webhook-batch-throttle-enable audit-webhook-batch-throttle-qps
    audit-webhook-config-file audit-webhook-initial-backoff audit-webhook-mode audit-webhook-truncate-enabled
    audit-webhook-truncate-max-batch-size audit-webhook-truncate-max-event-size audit-webhook-version
    authentication-config authentication-token-webhook-cache-ttl authentication-token-webhook-config-file
    authentication-token-webhook-version authorization-config authorization-mode
    authorization-webhook-cache-authorized-ttl authorization-webhook-cache-unauthorized-ttl
    authorization-webhook-config-file authorization-webhook-version backup-interval backup-keep binding-guards
    client-ca-file cluster-cidr cluster-domain controllers disable-admission-plugins disable-force-detach-on-timeout
    election-timeout enable-admission-plugins encryption-provider-config encryption-provider-config-automatic-reload
    heartbeat-interval hub legacy-apis load-balancer max-mutating-requests-inflight max-requests-inflight
    node-cidr-mask-size node-monitor-grace-period oidc-ca-file oidc-client-id oidc-groups-claim oidc-groups-prefix
    oidc-issuer-url oidc-required-claim oidc-signing-algs oidc-username-claim oidc-username-prefix pod-groups
    replace-dead-after request-timeout requestheader-allowed-names requestheader-client-ca-file
    requestheader-extra-headers-prefix requestheader-group-headers requestheader-uid-headers
    requestheader-username-headers scheduler-config seal-key-file seal-resources service-account-extend-token-expiration
    service-account-issuer service-account-jwks-uri service-account-key-file service-account-max-token-expiration
    service-account-signing-key-file service-cidr service-node-port-range shutdown-delay-duration snapshot-dir
    snapshot-interval snapshot-keep tls-san token-auth-file unseal unverified-node-addresses virtual-ip without
    zone-failover";

fn server() -> Command {
    Server::augment_args(Command::new("server"))
}

fn flags(words: &str) -> Vec<Flag> {
    let mut server = server();
    let matches = server.try_get_matches_from_mut(words.split(' ')).unwrap();
    shared(&server, &matches)
}

#[test]
fn every_flag_of_a_member_is_shared_or_declared_local() {
    let (server, read) = (server(), flags("server"));
    let all: BTreeSet<&str> = server.get_arguments().filter_map(Arg::get_long).collect();
    let declared: BTreeSet<&str> = SHARED.split_whitespace().chain(LOCAL.iter().copied()).collect();

    let undecided: Vec<_> = all.symmetric_difference(&declared).collect();
    assert!(undecided.is_empty(), "SHARED of this test or LOCAL must list exactly the member's flags: {undecided:?}");
    let compared: BTreeSet<&str> = read.iter().map(|flag| flag.name.as_str()).collect();
    assert_eq!(compared, SHARED.split_whitespace().collect());
}

#[test]
fn no_path_is_shared_as_text() {
    for flag in server().get_arguments() {
        let is_path = flag.get_value_parser().type_id() == TypeId::of::<PathBuf>();
        assert!(!is_path || kind(flag, false) != Some(Kind::Value), "{:?} needs a kind for its path", flag.get_long());
    }
}

#[test]
fn defaults_are_compared_and_only_given_values_travel() {
    let all = flags(
        "server --without routes,scheduler,controllers --service-account-issuer a,b --service-account-issuer c --hub \
         --audit-log-path - --audit-policy-file policy",
    );
    let of =
        |name: &str| all.iter().find(|flag| flag.name == name).map(|flag| (flag.text.as_str(), flag.given.join(" ")));

    assert_eq!(of("without"), Some(("[controllers,scheduler]", "routes scheduler controllers".to_owned())));
    assert_eq!(of("service-account-issuer"), Some(("[a,b,c]", "a,b c".to_owned())));
    assert_eq!([of("hub"), of("zone-failover")], [Some(("true", "true".to_owned())), Some(("false", String::new()))]);
    assert_eq!(of("audit-log-path").unwrap().1, "-");
    assert_eq!(of("audit-policy-file").unwrap().1, std::path::absolute("policy").unwrap().to_str().unwrap());
}

#[test]
fn an_edit_of_the_encryption_configuration_counts_only_if_it_is_reloaded() {
    let kind_with = |more: &str| {
        let all = flags(&format!("server --encryption-provider-config file{more}"));
        all.iter().find(|flag| flag.name == "encryption-provider-config").unwrap().kind
    };

    assert_eq!(kind_with(""), Kind::File(Format::Encryption));
    assert_eq!(kind_with(" --encryption-provider-config-automatic-reload"), Kind::ReloadedFile(Format::Encryption));
}
