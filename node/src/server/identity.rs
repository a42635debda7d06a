//! Who a client is, and whether it may do what it asks: both are the API's to say, whose answers are kept for a while.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, CONNECTION, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use k8s_openapi::api::authentication::v1::UserInfo;
use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_env::clock::{Elapsed, Instant};
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::Refusal;
use super::places::Guest;

/// Its members may do everything, also when the API cannot be asked.
const ADMINISTRATORS: &str = "system:masters";
const TOKEN_REVIEWS: &str = "/apis/authentication.k8s.io/v1/tokenreviews";
const ACCESS_REVIEWS: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
const REVIEW_LIMIT: Duration = Duration::from_secs(10);
/// How long a yes is kept, and a no.
const YES_KEPT: Duration = Duration::from_secs(120);
const NO_KEPT: Duration = Duration::from_secs(5);
const KEPT_MAX: usize = 1024;

/// Whom a client's certificate names, and until which second: a connection may outlive it.
#[derive(Clone)]
pub(super) struct Certified {
    user: UserInfo,
    not_after: i64,
}

/// The subject of the client's certificate, if it has shown one.
pub(super) fn of(stream: &TlsStream<TcpStream>) -> Option<Certified> {
    let (_, certificate) = X509Certificate::from_der(stream.get_ref().1.peer_certificates()?.first()?).ok()?;
    let subject = certificate.subject();
    let user = subject.iter_common_name().last()?.as_str().ok()?;
    let groups = subject.iter_organization().filter_map(|name| name.as_str().ok()).chain(["system:authenticated"]);
    let user = UserInfo {
        username: Some(user.to_owned()),
        groups: Some(groups.map(str::to_owned).collect()),
        ..UserInfo::default()
    };
    Some(Certified { user, not_after: certificate.validity().not_after.timestamp() })
}

pub(super) struct Gate {
    node: String,
    client: kube::Client,
    clock: Clock,
    /// By the digest of the question, so that no token lies about.
    kept: Mutex<BTreeMap<[u8; 32], (Instant, Verdict)>>,
}

#[derive(Deserialize)]
struct Review {
    #[serde(default)]
    status: Verdict,
}

/// Of either review.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Verdict {
    #[serde(alias = "authenticated")]
    allowed: bool,
    user: UserInfo,
}

#[derive(Debug, thiserror::Error)]
enum ReviewError {
    #[error(transparent)]
    Api(#[from] kube::Error),
    #[error(transparent)]
    Late(#[from] Elapsed),
}

pub(super) async fn authorize(
    State(gate): State<Arc<Gate>>,
    Extension(certified): Extension<Option<Certified>>,
    Extension(guest): Extension<Arc<Guest>>,
    request: Request,
    next: Next,
) -> Response {
    let (head, body) = request.into_parts();
    let refusal = match gate.refusal(certified, &head).await {
        Ok(None) => {
            guest.welcome();
            return next.run(Request::from_parts(head, body)).await;
        }
        Ok(Some(refusal)) => refusal,
        Err(error) => Refusal::internal(format!("Authorization error: {error}")),
    };
    // Strangers must not keep the places of connections.
    ([(CONNECTION, "close")], refusal).into_response()
}

impl Gate {
    pub(super) fn new(node: String, client: kube::Client, clock: Clock) -> Self {
        Self { node, client, clock, kept: Mutex::default() }
    }

    async fn refusal(&self, shown: Option<Certified>, head: &Parts) -> Result<Option<Refusal>, ReviewError> {
        let mut known = shown.filter(|shown| self.clock.wall().as_second() <= shown.not_after).map(|shown| shown.user);
        let bearer = head.headers.get(AUTHORIZATION).and_then(|line| line.to_str().ok()?.split_once(' '));
        if let Some((_, token)) = bearer.filter(|(scheme, _)| known.is_none() && scheme.eq_ignore_ascii_case("bearer"))
        {
            let verdict = self.review(TOKEN_REVIEWS, json!({"token": token.trim()})).await?;
            known = verdict.allowed.then_some(verdict.user);
        }
        let Some(UserInfo { username, uid, groups, extra }) = known else {
            return Ok(Some(Refusal(StatusCode::UNAUTHORIZED, "Unauthorized".to_owned())));
        };
        if groups.iter().flatten().any(|group| group == ADMINISTRATORS) {
            return Ok(None);
        }
        let (verb, subresources) = needed(&head.method, head.uri.path());
        for subresource in subresources {
            let asked = json!({"verb": verb, "version": "v1", "resource": "nodes", "subresource": subresource, "name": self.node});
            let spec =
                json!({"user": username, "uid": uid, "groups": groups, "extra": extra, "resourceAttributes": asked});
            if self.review(ACCESS_REVIEWS, spec).await?.allowed {
                return Ok(None);
            }
        }
        let (user, tried) = (username.unwrap_or_default(), subresources.join(" "));
        let message = format!("Forbidden (user={user}, verb={verb}, resource=nodes, subresource(s)=[{tried}])");
        Ok(Some(Refusal(StatusCode::FORBIDDEN, message)))
    }

    async fn review(&self, path: &str, spec: Value) -> Result<Verdict, ReviewError> {
        let question = json!({"spec": spec}).to_string().into_bytes();
        let (key, now): ([u8; 32], _) = (Sha256::digest(&question).into(), self.clock.now());
        if let Some((_, verdict)) = self.kept.lock().get(&key).filter(|(until, _)| now < *until) {
            return Ok(verdict.clone());
        }
        let request = http::Request::post(path).header(CONTENT_TYPE, "application/json").body(question);
        let asking = self.client.request::<Review>(request.map_err(kube::Error::HttpError)?);
        let verdict = self.clock.timeout(REVIEW_LIMIT, asking).await??.status;
        if !verdict.allowed {
            // Once for as long as the verdict is kept, and never with the token.
            let (user, subresource) = (spec["user"].as_str(), spec["resourceAttributes"]["subresource"].as_str());
            tracing::info!(review = path, user, subresource, "a caller of the node did not pass a review");
        }
        let mut kept = self.kept.lock();
        if kept.len() >= KEPT_MAX {
            kept.retain(|_, (until, verdict)| verdict.allowed && now < *until);
        }
        if kept.len() < KEPT_MAX {
            kept.insert(key, (now + if verdict.allowed { YES_KEPT } else { NO_KEPT }, verdict.clone()));
        }
        Ok(verdict)
    }
}

/// The verb, and the subresources of the node on any of which it must be held.
fn needed(method: &Method, path: &str) -> (&'static str, &'static [&'static str]) {
    let verb = match *method {
        Method::POST => "create",
        Method::PUT => "update",
        Method::PATCH => "patch",
        Method::DELETE => "delete",
        _ => "get",
    };
    match path.split('/').nth(1).unwrap_or_default() {
        "metrics" => (verb, &["metrics"]),
        "stats" => (verb, &["stats"]),
        "logs" => (verb, &["log"]),
        "pods" | "runningpods" => (verb, &["pods", "proxy"]),
        "healthz" => (verb, &["healthz", "proxy"]),
        "configz" => (verb, &["configz", "proxy"]),
        // A WebSocket begins with GET, but who may only read must not run commands.
        "exec" | "attach" | "portForward" => ("create", &["proxy"]),
        _ => (verb, &["proxy"]),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use kube::client::Body;

    use super::*;

    /// Knows the token `good`, whose bearer may get `nodes/proxy`.
    async fn api(request: http::Request<Body>) -> Result<http::Response<Body>, kube::Error> {
        let review: Value = serde_json::from_slice(&request.into_body().collect_bytes().await?).unwrap();
        let (spec, asked) = (&review["spec"], &review["spec"]["resourceAttributes"]);
        let status = match spec["token"].as_str() {
            Some(token) => json!({"authenticated": token == "good", "user": {"username": "ann"}}),
            None => {
                json!({"allowed": spec["user"] == "ann" && asked["verb"] == "get" && asked["subresource"] == "proxy"})
            }
        };
        Ok(http::Response::new(json!({"status": status}).to_string().into_bytes().into()))
    }

    #[tokio::test]
    async fn a_certificate_counts_until_its_end() {
        let gate = Gate::new("n1".into(), kube::Client::new(tower::service_fn(api), "default"), Clock::real());
        let (head, ()) = http::Request::get("/pods").body(()).unwrap().into_parts();
        for (left, code) in [(3600, None), (-60, Some(StatusCode::UNAUTHORIZED))] {
            let user = UserInfo { groups: Some(vec![ADMINISTRATORS.to_owned()]), ..UserInfo::default() };
            let shown = Certified { user, not_after: gate.clock.wall().as_second() + left };
            assert_eq!(gate.refusal(Some(shown), &head).await.unwrap().map(|refusal| refusal.0), code);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_api_is_asked_and_its_answers_are_kept_for_a_while() {
        static REVIEWS: AtomicUsize = AtomicUsize::new(0);
        let counting = tower::service_fn(|request| {
            REVIEWS.fetch_add(1, Ordering::Relaxed);
            api(request)
        });
        let gate = Gate::new("n1".into(), kube::Client::new(counting, "default"), Clock::real());
        for (seconds_later, credentials, path, refusal, reviews) in [
            (0, "", "/healthz", "Unauthorized", 0),
            (0, "Bearer bad", "/pods", "Unauthorized", 1),
            (0, "Bearer good", "/pods", "", 3),
            (
                0,
                "Bearer good",
                "/metrics/resource",
                "Forbidden (user=ann, verb=get, resource=nodes, subresource(s)=[metrics])",
                1,
            ),
            (
                0,
                "Bearer good",
                "/exec/a/b/c",
                "Forbidden (user=ann, verb=create, resource=nodes, subresource(s)=[proxy])",
                1,
            ),
            (119, "Bearer good", "/containerLogs/a/b/c", "", 0),
            (1, "Bearer good", "/containerLogs/a/b/c", "", 2),
        ] {
            tokio::time::advance(Duration::from_secs(seconds_later)).await;
            let (head, ()) = http::Request::get(path).header(AUTHORIZATION, credentials).body(()).unwrap().into_parts();
            let told = gate.refusal(None, &head).await.unwrap().map(|refusal| refusal.1).unwrap_or_default();
            assert_eq!((told.as_str(), REVIEWS.swap(0, Ordering::Relaxed)), (refusal, reviews), "{path}");
        }
    }
}
