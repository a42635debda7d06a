//! The hub's side of agents: `clusters/NAME/certificate` issues their certificates, `clusters/NAME/tunnel` accepts them.
//!
//! Kubernetes cannot revoke a certificate, but it can unbind a user. So every certificate names a user of its own, and
//! a ClusterRoleBinding lists the valid ones: the one in use and, during a rotation, its successor.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use http::header::{CONNECTION, UPGRADE};
use http::{HeaderValue, Method, Response, StatusCode};
use hyper::upgrade::OnUpgrade;
use quorate_api::status::{Reason, Status};
use quorate_env::Scope;
use serde_json::{Value, json};

use crate::client::{Client, Error, Request, Severity, items, record_event, text};
use crate::cluster::{API_VERSION, CLUSTERS, Cluster, Mode, NAMESPACE};
use crate::config::{Config, Sign};
use crate::credentials::validity::{VALIDITY_ANNOTATION, Validity};
use crate::members::Registry;
use crate::members::link::Link;
use crate::routes::{self, Answer, Call};
use crate::token::{self, ACCOUNTS, BINDINGS};
use crate::{addresses, tunnel};

/// Below `clusters/NAME/tunnel`: the URLs of the hub's members. Every agent's role already permits it.
pub(crate) const MEMBERS_PATH: &str = "/members";
const AGENTS_GROUP: &str = "system:federation:agents";
const USER_SUFFIX_LETTERS: usize = 12;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
struct Enrollment {
    hub: Client,
    members: Registry,
    sign: Sign,
    scope: Scope,
}

/// Serves both subresources until `scope` is cancelled.
pub(crate) fn serve(config: &Config, hub: &Client, members: &Registry, scope: &Scope) {
    let issuer =
        Enrollment { hub: hub.clone(), members: members.clone(), sign: Arc::clone(&config.sign), scope: scope.clone() };
    let acceptor = issuer.clone();
    config.routes.serve("certificate", scope, Arc::new(move |call| issuer.clone().certificate(call).boxed()));
    config.routes.serve("tunnel", scope, Arc::new(move |call| acceptor.clone().tunnel(call).boxed()));
}

impl Enrollment {
    /// Exchanges a token, or the current certificate, for a new certificate.
    async fn certificate(self, call: Call) -> Answer {
        let (cluster, link) = self.cluster(&call)?;
        let name = cluster.name();
        let body: Value = serde_json::from_slice(&routes::read(call.request.into_body()).await?).unwrap_or_default();
        let user = format!("system:federation:agent:{name}:{}", self.hub.env().random.suffix(USER_SUFFIX_LETTERS));
        let certificate = (self.sign)(text(&body, "/request"), &user, AGENTS_GROUP).map_err(Status::bad_request)?;
        let account = token::account_name(name);
        let (reason, message) = if call.user == format!("system:serviceaccount:{NAMESPACE}:{account}") {
            self.consume(&account, &call.uid).await?;
            let resources = ["clusters/certificate", "clusters/tunnel"];
            token::grant(&self.hub, &cluster, &role(name), &resources, subject(&user)).await.map_err(unavailable)?;
            link.set_tunnel(None);
            ("AgentEnrolled", "an agent exchanged the token for a certificate; earlier certificates are revoked")
        } else {
            self.keep_valid(name, &call.user, Some(&user)).await?;
            ("CertificateRotated", "the agent received a new certificate; its first use revokes the previous one")
        };
        let validity = Validity::of_certificate(certificate.as_bytes()).map(|validity| validity.to_string());
        let patch = json!({"metadata": {"annotations": {VALIDITY_ANNOTATION: validity}}});
        // The token is spent, so the agent must get its certificate in any case.
        if let Err(error) = self.hub.patch(&CLUSTERS.path("", name), &patch).await {
            tracing::warn!(cluster = name, %error, "failed to record the validity of an agent's certificate");
        }
        let object = json!({"apiVersion": API_VERSION, "kind": "Cluster", "metadata": cluster.metadata});
        record_event(&self.hub, &object, Severity::Normal, reason, message).await;
        Ok(routes::json(&json!({"certificate": certificate})))
    }

    /// Of several requests with one token, only one deletes its account.
    async fn consume(&self, account: &str, uid: &str) -> Result<(), Status> {
        let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": uid}});
        let path = ACCOUNTS.path(NAMESPACE, account);
        match self.hub.request(&Request::delete(&path, &options)).await {
            Err(error) if error.is_not_found() || error.is_conflict() => {
                Err(Status::unauthorized("the token has been used or replaced"))
            }
            deleted => deleted.map(drop).map_err(unavailable),
        }
    }

    /// Leaves only `current` and `successor` valid, provided that `current` still is.
    async fn keep_valid(&self, cluster: &str, current: &str, successor: Option<&str>) -> Result<(), Status> {
        let path = BINDINGS.path("", &role(cluster));
        let mut binding = self.hub.get(&path).await.map_err(unavailable)?.unwrap_or_default();
        if !items(&binding, "/subjects").contains(&subject(current)) {
            return Err(Status::failure(Reason::Forbidden, format!("{current} is not the agent of cluster {cluster}")));
        }
        let subjects: Value = [current].into_iter().chain(successor).map(subject).collect();
        if binding["subjects"] != subjects {
            binding["subjects"] = subjects;
            self.hub.update(&path, &binding).await.map_err(unavailable)?;
        }
        Ok(())
    }

    async fn tunnel(self, mut call: Call) -> Answer {
        let (cluster, link) = self.cluster(&call)?;
        if call.rest == MEMBERS_PATH {
            return Ok(routes::json(&json!({"urls": addresses::of_quorate(&self.hub).await.map_err(unavailable)?})));
        }
        let is_ours = call.request.headers().get(UPGRADE).is_some_and(|protocol| protocol == tunnel::PROTOCOL);
        let upgrade = call.request.extensions_mut().remove::<OnUpgrade>().filter(|_| is_ours);
        let upgrade =
            upgrade.ok_or_else(|| Status::bad_request(format!("expected an upgrade to {}", tunnel::PROTOCOL)))?;
        self.keep_valid(cluster.name(), &call.user, None).await?;
        let (scope, clock) = (self.scope.part("tunnel"), self.hub.env().clock.clone());
        self.scope.spawn_until_cancelled("accept tunnel", async move {
            let opening = Box::pin(async { tunnel::client(upgrade.await?, &scope).await });
            match clock.timeout(HANDSHAKE_TIMEOUT, opening).await {
                Ok(Ok(client)) => link.set_tunnel(Some((client, scope))),
                _ => scope.cancel(),
            }
        });
        let mut response = Response::new(routes::full(Bytes::new()));
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        response.headers_mut().insert(UPGRADE, HeaderValue::from_static(tunnel::PROTOCOL));
        Ok(response)
    }

    fn cluster(&self, call: &Call) -> Result<(Arc<Cluster>, Arc<Link>), Status> {
        // Any other method would be authorized as a weaker verb than `create`.
        if call.request.method() != Method::POST {
            return Err(Status::failure(Reason::MethodNotAllowed, "this subresource accepts only POST"));
        }
        let member = self.members.get(&call.cluster).filter(|member| member.cluster.spec.mode == Mode::Agent);
        member.map(|member| member.cluster).zip(self.members.link(&call.cluster)).ok_or_else(|| {
            Status::failure(Reason::NotFound, format!("there is no cluster {:?} in mode Agent", call.cluster))
        })
    }
}

fn role(cluster: &str) -> String {
    format!("quorate:federation:agent:{cluster}")
}

fn subject(user: &str) -> Value {
    json!({"apiGroup": BINDINGS.group(), "kind": "User", "name": user})
}

fn unavailable(error: Error) -> Status {
    Status::service_unavailable(error.to_string())
}
