//! The hub's own ServiceAccount in a member that it reaches directly: created after `join`, renewed, and revoked.
//!
//! The hub exchanges the credential, not the command: only the hub must reach the member, and it has checked by then
//! that this is the right cluster. A new token is stored only after it has been seen to work, and a renewal revokes
//! nothing, so a hub that is restored from a backup still has a valid token.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;
use quorate_env::clock::Instant;
use quorate_env::{Backoff, Clock};
use serde_json::{Value, json};

use super::Registry;
use super::link::Link;
use super::report::Observed;
use super::secret::{Origin, Stored};
use crate::client::{Client, Error, Resource, api_client, reworded, text};
use crate::cluster::{self, NAMESPACE, SECRETS};
use crate::credentials::account_binding;
use crate::credentials::validity::Validity;
use crate::token::{ACCOUNTS, BINDINGS};

const FIELD_MANAGER: &str = "federation-members";
const FLOW_SCHEMAS: Resource = Resource::new("flowcontrol.apiserver.k8s.io/v1", "flowschemas", "FlowSchema");
/// Outlasts a hub that is switched off for a year. A member may grant less.
const LIFETIME_SECONDS: i64 = 2 * 365 * 24 * 3600;
/// A token is renewed after a tenth of the lifetime that was granted, within these bounds.
const RENEW_AFTER_MIN: Duration = Duration::from_secs(10);
const RENEW_AFTER_MAX: Duration = Duration::from_hours(24);
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(300);
/// Failures in a row after which one that may pass by itself is reported too.
const QUIET_FAILURES: u32 = 4;
/// A member's authorizer learns of a new binding from a watch.
const VERIFY_ATTEMPTS: u32 = 10;
const VERIFY_INTERVAL: Duration = Duration::from_millis(200);

/// A credential with which a probe has just reached the right cluster.
#[derive(Clone, Debug)]
pub(super) struct Proven {
    pub(super) stored: Arc<Stored>,
    pub(super) server: String,
    pub(super) is_spare: bool,
    pub(super) cluster_id: String,
    pub(super) member: Client,
}

/// The last renewal by this leader. A token's own times are the member's, and are never compared with the hub's clock.
#[derive(Clone, Copy, Debug)]
struct Renewed {
    at: Instant,
    wall: Timestamp,
    interval: Duration,
}

impl Renewed {
    fn new(clock: &Clock, granted: Validity) -> Self {
        let tenth = Duration::from_secs(granted.seconds().max(0).unsigned_abs() / 10);
        Self { at: clock.now(), wall: clock.wall(), interval: tenth.clamp(RENEW_AFTER_MIN, RENEW_AFTER_MAX) }
    }

    /// Monotonic time stands still while a machine sleeps. A step of the wall clock costs one early renewal.
    fn is_due(&self, clock: &Clock) -> bool {
        (clock.now() - self.at).max(clock.wall().duration_since(self.wall).unsigned_abs()) >= self.interval
    }
}

/// A Cluster that is created anew gets another account, so its predecessor's revocation cannot hit it.
pub(super) fn name(link: &Link, stored: &Stored) -> String {
    match &stored.origin {
        Origin::Account(name) => name.clone(),
        _ => format!("hub-{}-{}", link.name, link.uid.chars().take(8).collect::<String>()),
    }
}

/// Runs until it is dropped. A new leader renews at once, because it cannot know the token's age.
pub(super) async fn run(members: &Registry, link: &Link, observed: &Mutex<Observed>) {
    let env = members.0.hub.env();
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX, env.random.clone());
    let (mut secret, mut replaced, mut renewed) = (String::new(), String::new(), None::<Renewed>);
    let (mut failures, mut not_before) = (0, env.clock.now());
    loop {
        link.probed.notified().await;
        let Some(proven) = observed.lock().proven.clone() else { continue };
        let stored = &proven.stored;
        if secret != stored.name {
            (secret, renewed, failures, not_before) = (stored.name.clone(), None, 0, env.clock.now());
            backoff.reset();
        }
        let is_due = match stored.origin {
            Origin::Kept => false,
            Origin::ToExchange => true,
            Origin::Account(_) => proven.is_spare || renewed.is_none_or(|renewed| renewed.is_due(&env.clock)),
        };
        if !is_due || replaced == stored.resource_version || env.clock.now() < not_before {
            continue;
        }
        match Box::pin(renew(members, &name(link, stored), &proven)).await {
            Ok(granted) => {
                (renewed, failures) = (Some(Renewed::new(&env.clock, granted)), 0);
                not_before = env.clock.now() + RENEW_AFTER_MIN;
                replaced.clone_from(&stored.resource_version);
                backoff.reset();
                observed.lock().account_failure = None;
            }
            Err(error) => {
                tracing::warn!(cluster = link.name, %error, "failed to get a token for the hub's account");
                (failures, not_before) = (failures + 1, env.clock.now() + backoff.next_delay());
                if failures >= QUIET_FAILURES || !(error.is_transient() || error.is_conflict()) {
                    observed.lock().account_failure = Some((stored.name.clone(), error.to_string()));
                }
            }
        }
        link.reload();
    }
}

async fn renew(members: &Registry, account: &str, proven: &Proven) -> Result<Validity, Error> {
    let Proven { stored, member, .. } = proven;
    if stored.origin == Origin::ToExchange {
        Box::pin(create(member, account, &members.0.hub_id)).await?;
    }
    let spec = json!({"expirationSeconds": LIFETIME_SECONDS});
    let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec});
    let issued = member.create(&format!("{}/token", ACCOUNTS.path(NAMESPACE, account)), &request).await?;
    let token = text(&issued, "/status/token");
    let granted = Validity::of_token(token).ok_or_else(|| invalid("the member issued no token".to_owned()))?;
    let client = (members.0.connect)(&stored.kubeconfig(&proven.server, Some(token))).map_err(invalid)?;
    Box::pin(verify(&api_client(client, member.env().clone()), &proven.cluster_id)).await?;
    // `join` edits the Secret's metadata meanwhile.
    let (hub, path) = (&members.0.hub, SECRETS.path(NAMESPACE, &stored.name));
    let current = hub.get(&path).await?.as_ref().and_then(Stored::of);
    let current = current.filter(|current| current.has_same_kubeconfig(stored) && current.origin == stored.origin);
    let current = current.ok_or_else(|| Error::status(409, "the Secret has changed"))?;
    hub.patch(&path, &current.patch(account, (token, granted), proven.is_spare)).await?;
    Ok(granted)
}

/// The binding owns the account, so that one request revokes both: the hub has no right to a second.
async fn create(member: &Client, account: &str, hub_id: &str) -> Result<(), Error> {
    cluster::create_namespace(member).await?;
    let (name, labels) = (account_binding(account), json!({"federation.quorate.io/hub": hub_id}));
    let binding = json!({
        "apiVersion": BINDINGS.api_version, "kind": BINDINGS.kind, "metadata": {"name": name, "labels": labels},
        "roleRef": {"apiGroup": BINDINGS.group(), "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": ACCOUNTS.kind, "namespace": NAMESPACE, "name": account}],
    });
    let binding = member.apply(&BINDINGS.path("", &name), FIELD_MANAGER, &binding).await?;
    let uid = text(&binding, "/metadata/uid");
    let owner = json!({"apiVersion": BINDINGS.api_version, "kind": BINDINGS.kind, "name": name, "uid": uid});
    let object = json!({
        "apiVersion": "v1", "kind": ACCOUNTS.kind, "automountServiceAccountToken": false,
        "metadata": {"name": account, "labels": labels, "ownerReferences": [owner]},
    });
    member.apply(&ACCOUNTS.path(NAMESPACE, account), FIELD_MANAGER, &object).await?;
    let schema = flow_schema(account, &owner);
    match member.apply(&FLOW_SCHEMAS.path("", text(&schema, "/metadata/name")), FIELD_MANAGER, &schema).await {
        // Kubernetes serves this version from 1.29 on.
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}

/// An overloaded member sheds service accounts first, and would stop its at-most-one workloads for want of a renewal.
fn flow_schema(account: &str, owner: &Value) -> Value {
    let rule = |group: &str, resource: &str, namespace: &str| {
        json!({
            "apiGroups": [group], "resources": [resource], "namespaces": [namespace], "verbs": ["*"],
        })
    };
    json!({
        "apiVersion": FLOW_SCHEMAS.api_version, "kind": FLOW_SCHEMAS.kind,
        "metadata": {"name": format!("quorate-{account}"), "ownerReferences": [owner]},
        "spec": {
            "matchingPrecedence": 950, "priorityLevelConfiguration": {"name": "node-high"},
            "distinguisherMethod": {"type": "ByUser"},
            "rules": [{
                "subjects": [{"kind": ACCOUNTS.kind, "serviceAccount": {"namespace": NAMESPACE, "name": account}}],
                "resourceRules": [
                    rule("coordination.k8s.io", "leases", "kube-node-lease"),
                    rule("", "namespaces", "kube-system"),
                ],
            }],
        },
    })
}

/// A proxy in front of the member may accept only its own credentials.
async fn verify(member: &Client, cluster_id: &str) -> Result<(), Error> {
    let mut attempts = 1;
    loop {
        match cluster::read_identity(member).await {
            Ok(id) if id == cluster_id => return Ok(()),
            Ok(_) => return Err(invalid("the new token leads to another cluster".to_owned())),
            Err(error) if matches!(error.code(), Some(401 | 403)) && attempts < VERIFY_ATTEMPTS => attempts += 1,
            Err(error) => return Err(reworded(&error, format!("the new token does not work: {error}"))),
        }
        member.env().clock.sleep(VERIFY_INTERVAL).await;
    }
}

/// Ends the account's rights at once. The member's garbage collector then deletes the account, and with it all tokens.
/// Returns whether there was one.
pub(super) async fn revoke(member: &Client, account: &str) -> Result<bool, Error> {
    let path = BINDINGS.path("", &account_binding(account));
    let exists = member.get(&path).await?.is_some();
    if exists {
        member.delete(&path, None).await?;
    }
    Ok(exists)
}

fn invalid(message: String) -> Error {
    Error::status(422, message)
}
