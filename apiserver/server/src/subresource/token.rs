//! `serviceaccounts/token`: a token for a service account, bound to the life of a pod, secret or node.

use std::sync::Arc;

use http::{Response, StatusCode};
use jiff::Timestamp;
use quorate_api::field::{FieldError, FieldPath};
use quorate_api::name::{GroupKind, GroupResource, Gvk};
use quorate_api::object::Object;
use quorate_api::ownership::{self, Filter, Managed, Shape, Write};
use quorate_api::quote::quote;
use quorate_api::status::Status;
use quorate_api::time::Time;
use quorate_apiserver_admission::TOKEN_SECONDS;
use quorate_apiserver_admission::warnings::Warnings;
use quorate_apiserver_auth::access::ServiceAccounts;
use quorate_apiserver_auth::authenticate::jwt::{self, Bound, Reference};
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_pki::keys::SigningKey;
use quorate_apiserver_registry::Row;
use quorate_apiserver_registry::defaulting::{default_value, ensure};
use quorate_apiserver_registry::rules::{At, Errors};
use quorate_apiserver_storage::{Home, Storage, stored_status};
use quorate_env::Env;
use quorate_raft_store::Consistency;
use serde::Deserialize;
use serde_json::{Value, json};

use super::scale::OneVersion;
use crate::call::Call;
use crate::negotiate::Output;
use crate::verb::options::WriteOptions;
use crate::{decode, respond};

const KIND: &str = "TokenRequest";
const VERSION: &str = "authentication.k8s.io/v1";
const GROUP: &str = "authentication.k8s.io";
const WEBHOOKS_OFF: &str = " (feature gate APIServerWebhookAuthenticationToken is disabled)";
const ATTESTED_GROUPS: &str = "admissionReviewAPIGroups";
const DEFAULT_SECONDS: i64 = 60 * 60;
const MIN_SECONDS: i64 = 10 * 60;
const MAX_SECONDS: i64 = 1 << 32;
/// Tokens that admission puts into pods go on being valid for so long, for clients that never read the file again;
/// from the asked-for time on their use is a reason to warn.
const EXTENDED_SECONDS: i64 = 365 * 24 * 60 * 60;
/// More audiences than any client asks for.
const MAX_AUDIENCES: usize = 64;

pub(crate) async fn handle(call: &mut Call, row: &Arc<Row>) -> Result<Response<Body>, Status> {
    let options = WriteOptions::parse(&call.query, "CreateOptions")?;
    let output = Output::negotiate(&call.parts.headers, false)?;
    let body = call.read_body().await?;
    let request = decode::object(call, &body, &Gvk::new(GROUP, "v1", KIND), options.field_validation)?;
    super::check_namespace(call, &request)?;
    let mut request = with_manager(call, request)?;
    super::admit::posted(call, row, &mut request, options.dry_run).await?;
    let server = &call.server;
    let accounts = server.authenticator().accounts();
    let issuer = Issuer {
        key: accounts
            .ok_or_else(|| Status::service_unavailable("this server has no key to sign tokens with"))?
            .keys
            .signing()?,
        settings: &server.settings().access.service_accounts,
        audiences: server.authenticator().audiences(),
        id: server.env().random.uuid().to_string(),
        warnings: &call.warnings,
        storage: server.storage(),
        env: server.env(),
    };
    let answer = issuer.create(&call.info.namespace, &call.info.name, request).await?;
    call.audit.annotate("authentication.kubernetes.io/issued-credential-id", &format!("JTI={}", issuer.id));
    respond::object(StatusCode::CREATED, output.encoding, &answer.into_value())
}

/// The defaulted request with its sender as manager, as any object that is created.
fn with_manager(call: &Call, mut request: Object) -> Result<Object, Status> {
    default_value(ensure(request.as_map_mut(), "spec"), "expirationSeconds", DEFAULT_SECONDS);
    if let Some(schema) = quorate_api::schema::for_version_kind(VERSION, KIND) {
        request.canonicalize(schema).map_err(|error| Status::bad_request(error.to_string()))?;
    }
    let (manager, time) = (call.manager(), Time::from_timestamp(call.now()));
    let write = Write { manager: &manager, api_version: VERSION, subresource: "token", time, door: Filter::All };
    let nothing = ownership::nothing(Shape::of_kind(VERSION, KIND));
    let managed = ownership::update(&nothing, request.as_map(), Managed::default, &write, &OneVersion(VERSION, KIND));
    if let Some(managers) = managed.and_then(|managed| managed.write()) {
        request.metadata_mut().insert("managedFields".to_owned(), managers);
    }
    Ok(request)
}

/// What is needed to issue a token.
#[derive(Debug)]
pub(crate) struct Issuer<'a> {
    key: &'a SigningKey,
    settings: &'a ServiceAccounts,
    /// Of this API.
    audiences: &'a [String],
    /// Of the token.
    id: String,
    warnings: &'a Warnings,
    storage: &'a Storage,
    env: &'a Env,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Request {
    spec: Spec,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    audiences: Option<Vec<String>>,
    expiration_seconds: Option<i64>,
    bound_object_ref: Option<BoundObjectRef>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct BoundObjectRef {
    kind: String,
    api_version: String,
    name: String,
    uid: Option<String>,
}

/// The kinds of objects that a token can be bound to.
enum BoundTo {
    Pod,
    Secret,
    Node,
}

impl Issuer<'_> {
    /// Answers a TokenRequest for the account `namespace`/`name`.
    async fn create(&self, namespace: &str, name: &str, request: Object) -> Result<Object, Status> {
        let wanted: Request = serde_json::from_value(request.to_value())
            .map_err(|error| Status::bad_request(format!("the TokenRequest cannot be read: {error}")))?;
        if !request.name().is_empty() && request.name() != name {
            let why = "must match the service account name if specified";
            return Err(Status::invalid(
                &GroupKind::new(GROUP, KIND),
                name,
                &[FieldError::invalid(&FieldPath::new("metadata.name"), request.name(), why)],
            ));
        }
        let account = self.existing("serviceaccounts", namespace, name).await?;
        let found = account.uid().unwrap_or_default();
        if let Some(uid) = request.uid().filter(|uid| !uid.is_empty() && *uid != found) {
            let why =
                format!("the UID in the token request ({uid}) does not match the UID of the service account ({found})");
            return Err(Status::conflict(&GroupResource::new(GROUP, KIND), name, why));
        }
        let audiences = wanted.spec.audiences.filter(|all| !all.is_empty()).unwrap_or_else(|| self.audiences.to_vec());
        let seconds = wanted.spec.expiration_seconds.unwrap_or(DEFAULT_SECONDS);
        validate(&request, seconds, &audiences)?;
        let mut bound =
            Bound { namespace: namespace.to_owned(), serviceaccount: reference(&account), ..Bound::default() };
        if let Some(wish) = &wanted.spec.bound_object_ref {
            self.bind(&mut bound, wish, name).await?;
        }
        let now = self.env.clock.wall();
        let seconds = self.shortened(seconds);
        let token = self.key.sign(&self.claims(bound, &audiences, seconds, now)).map_err(Status::internal)?;
        let mut answer = request;
        answer.set_name(name);
        answer.set("/metadata/uid", found).map_err(Status::internal)?;
        answer.set_namespace(Some(namespace));
        answer.set_creation_timestamp(Some(Time::from_timestamp(now)));
        fill(&mut answer, &audiences, seconds, now, &token)?;
        Ok(answer)
    }

    fn shortened(&self, seconds: i64) -> i64 {
        let most = self.settings.max_lifetime.and_then(|most| i64::try_from(most.as_secs()).ok());
        let Some(most) = most.filter(|most| *most < seconds) else { return seconds };
        self.warnings.add(format!("requested expiration of {seconds} seconds shortened to {most} seconds"));
        most
    }

    fn claims(&self, mut bound: Bound, audiences: &[String], seconds: i64, now: Timestamp) -> Value {
        let now = now.as_second();
        let mut exp = now.saturating_add(seconds);
        let for_pods = seconds == TOKEN_SECONDS && audiences.iter().all(|audience| self.audiences.contains(audience));
        if self.settings.extend && for_pods && bound.pod.is_some() {
            bound.warnafter = Some(exp);
            exp = now + EXTENDED_SECONDS;
        }
        json!({
            "iss": self.settings.issuer, "sub": jwt::subject(&bound.namespace, &bound.serviceaccount.name),
            "aud": audiences, "exp": exp, "iat": now, "nbf": now, "jti": self.id, (jwt::PRIVATE): bound,
        })
    }

    async fn bind(&self, bound: &mut Bound, wish: &BoundObjectRef, account: &str) -> Result<(), Status> {
        let (group, version) = wish.api_version.split_once('/').unwrap_or(("", &wish.api_version));
        let kind = match (group, wish.kind.as_str()) {
            ("", "Pod") => BoundTo::Pod,
            ("", "Secret") => BoundTo::Secret,
            ("", "Node") => BoundTo::Node,
            (_, kind) => {
                let gate = if is_webhook(&wish.api_version, kind) { WEBHOOKS_OFF } else { "" };
                return Err(Status::bad_request(format!(
                    "cannot bind token to object of type {group}/{version}, Kind={kind}{gate}"
                )));
            }
        };
        let (plural, namespace) = match kind {
            BoundTo::Pod => ("pods", bound.namespace.as_str()),
            BoundTo::Secret => ("secrets", bound.namespace.as_str()),
            BoundTo::Node => ("nodes", ""),
        };
        let object = self.existing(plural, namespace, &wish.name).await?;
        let uid = object.uid().unwrap_or_default();
        if let Some(wanted) = wish.uid.as_deref().filter(|wanted| !wanted.is_empty() && *wanted != uid) {
            let why = format!(
                "the UID in the bound object reference ({wanted}) does not match the UID in record. The object might \
                 have been deleted and then recreated"
            );
            return Err(Status::conflict(&GroupResource::new("", &wish.kind), &wish.name, why));
        }
        let itself = Some(reference(&object));
        match kind {
            BoundTo::Pod => {
                let runs_as = object.get("/spec/serviceAccountName").and_then(Value::as_str).unwrap_or_default();
                if runs_as != account {
                    return Err(Status::bad_request(format!(
                        "cannot bind token for serviceaccount {} to pod running with different serviceaccount name.",
                        quote(account)
                    )));
                }
                bound.node = self.node_of(&object).await?;
                bound.pod = itself;
            }
            BoundTo::Secret => bound.secret = itself,
            BoundTo::Node => bound.node = itself,
        }
        Ok(())
    }

    /// The node a pod is bound to; its uid is left out where the node does not exist (any more).
    async fn node_of(&self, pod: &Object) -> Result<Option<Reference>, Status> {
        let name = pod.get("/spec/nodeName").and_then(Value::as_str).filter(|name| !name.is_empty());
        let Some(name) = name else { return Ok(None) };
        let stored = self.storage.get(&Home::new("", "nodes"), "", name, Consistency::Local).await?;
        let node = stored.map(|stored| stored.object().map_err(stored_status)).transpose()?;
        let uid = node.as_ref().and_then(Object::uid).unwrap_or_default().to_owned();
        Ok(Some(Reference { name: name.to_owned(), uid }))
    }

    async fn existing(&self, plural: &str, namespace: &str, name: &str) -> Result<Object, Status> {
        let home = Home::new("", plural);
        for consistency in [Consistency::Local, Consistency::Linearizable] {
            if let Some(stored) = self.storage.get(&home, namespace, name, consistency).await? {
                return stored.object().map_err(stored_status);
            }
        }
        Err(Status::not_found(&GroupResource::new("", plural), name))
    }
}

/// A token is no object with a name.
fn validate(request: &Object, seconds: i64, audiences: &[String]) -> Result<(), Status> {
    let spec = At::top(request, "spec");
    let mut errors = Errors::default();
    let (bound, attestations) = (spec.field("boundObjectRef"), spec.field("attestations"));
    let for_webhook = is_webhook(bound.field("apiVersion").text(), bound.field("kind").text());
    if !for_webhook && !attestations.is_empty() {
        errors.invalid(&attestations, "attestations may only be specified with a webhook bound object reference");
    } else if seconds < MIN_SECONDS {
        errors.invalid(&spec.field("expirationSeconds"), "may not specify a duration less than 10 minutes");
    } else if seconds > MAX_SECONDS {
        errors.invalid(&spec.field("expirationSeconds"), "may not specify a duration larger than 2^32 seconds");
    }
    if for_webhook {
        if audiences.len() != 1 {
            errors.invalid(&spec.field("audiences"), "must be length 1 when bound to a webhook config");
        }
        attested_group(&attestations, &mut errors);
    }
    if audiences.len() > MAX_AUDIENCES {
        errors.too_many(&spec.field("audiences"), MAX_AUDIENCES);
    }
    if errors.is_empty() { Ok(()) } else { Err(Status::invalid(&GroupKind::new(GROUP, KIND), "", &errors.into_vec())) }
}

fn is_webhook(api_version: &str, kind: &str) -> bool {
    api_version == "admissionregistration.k8s.io/v1"
        && matches!(kind, "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration")
}

/// A token for a webhook is good for one API group, or for all.
fn attested_group(attestations: &At<'_>, errors: &mut Errors) {
    let Some((key, values)) = attestations.entries().next().filter(|_| attestations.len() == 1) else {
        return errors.invalid(
            attestations,
            format!("webhook bound requests require exactly one {ATTESTED_GROUPS} attestation"),
        );
    };
    let group = values.index(0);
    match group.text() {
        _ if key != ATTESTED_GROUPS => errors.push(FieldError::not_supported(values.path(), key, &[ATTESTED_GROUPS])),
        _ if values.len() != 1 => errors.invalid(&values, "must specify a single value"),
        "" => errors.invalid(&group, "may not be an empty string"),
        "*" => {}
        name => {
            for why in quorate_api::validate::dns1123_subdomain(name) {
                errors.invalid(&group, format!("must specify a valid API Group: {why}"));
            }
        }
    }
}

fn reference(object: &Object) -> Reference {
    Reference { name: object.name().to_owned(), uid: object.uid().unwrap_or_default().to_owned() }
}

/// What was granted, and the token.
fn fill(answer: &mut Object, audiences: &[String], seconds: i64, now: Timestamp, token: &str) -> Result<(), Status> {
    let expiration = Timestamp::from_second(now.as_second().saturating_add(seconds)).map_err(Status::internal)?;
    let status = json!({"expirationTimestamp": Time::from_timestamp(expiration).to_string(), "token": token});
    for (pointer, value) in
        [("/spec/audiences", json!(audiences)), ("/spec/expirationSeconds", json!(seconds)), ("/status", status)]
    {
        answer.set(pointer, value).map_err(|error| Status::bad_request(error.to_string()))?;
    }
    Ok(())
}
