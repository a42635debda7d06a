//! A node's one HTTP/2 connection to a member (`docs/decisions/0075-one-connection-and-one-feed.md`).
//!
//! All requests and watches share it. Its [`keeper`] probes `/readyz` on it, at the pace that the member asks for and when
//! a request is slow, and moves to another member if this one is gone, silent or not ready. Streamed renewals can stand in
//! for the regular probes ([`tag`]). A connection is given up only for a better one, so a member that stalls is not also met by a storm
//! of handshakes.

mod keeper;
mod link;
mod restraint;
mod tag;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderName, HeaderValue, Method, Request, Response};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use kube::client::Body;
use parking_lot::Mutex;
use quorate_api::quorate::media_type::RENEWALS;
use quorate_api::quorate::routes::MEMBERS_PATH;
use quorate_env::clock::Instant;
use quorate_env::{Env, Scope};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::sync::{Notify, watch};
use tower::BoxError;

use self::link::Link;
use crate::connection::balancer::pool::Pool;

/// A request other than a watch waits for a connection for this long, and fails then.
const CONNECTION_WAIT: Duration = Duration::from_secs(2);
const UNREACHABLE: &str = "no member can be reached";
/// A request without an answer for this long has the member probed.
const SLOW: Duration = Duration::from_secs(1);
/// They return together, or a node would send traffic to new pods that its policies do not know yet.
const FEEDS: [&str; 2] = ["/networkfeed", "/peerfeed"];
/// On a probe's answer and on that of [`MEMBERS_PATH`]: equal while the latter would be.
const MEMBERS_DIGEST: HeaderName = HeaderName::from_static("quorate-members-digest");

type Answer = Response<BoxBody<Bytes, BoxError>>;

pub(crate) struct Config {
    /// The members, and what is known of their health.
    pub(crate) pool: Arc<Mutex<Pool>>,
    /// With the node's certificate. A change replaces the connection.
    pub(crate) tls: watch::Receiver<Arc<ClientConfig>>,
    /// What a member's certificate must be valid for.
    pub(crate) server_name: ServerName<'static>,
}

struct Uplink {
    env: Env,
    link: watch::Sender<Option<Arc<Link>>>,
    /// Asks the keeper for an early probe.
    doubt: Notify,
    /// A member with many nodes is not doubted for a slow request until then, if it has answered another: under load, the
    /// probes of all would keep it busy.
    trusted_until: Mutex<Option<Instant>>,
    /// How long an answer has that effect.
    trust: Mutex<Duration>,
    /// Of the latest probe.
    members_digest: Mutex<Option<HeaderValue>>,
    /// The last list of members, by its digest.
    members: Mutex<Option<(HeaderValue, Bytes)>>,
    /// Watches wait until then, since the nodes that have lost their member together need more time for them than for
    /// their heartbeats. The feeds do not wait: running pods depend on them.
    watches_from: Mutex<Option<Instant>>,
}

/// Among the extensions of a stream of renewals, whose slow answers the uplink does not see.
#[derive(Clone)]
pub(crate) struct Doubt(Arc<Uplink>);

impl Doubt {
    /// Awaits `answer`, and has the member probed if that is slow.
    pub(crate) async fn unless_answered<T>(&self, limit: Duration, answer: impl Future<Output = T>) -> T {
        self.0.doubting_after(limit, answer).await
    }
}

/// A client whose connection lasts as long as `scope`.
pub(crate) fn start(config: Config, env: &Env, scope: &Scope) -> kube::Client {
    let uplink = Uplink::new(env);
    scope.spawn_lasting_until_cancelled("uplink", keeper::run(config, Arc::clone(&uplink), scope.clone()));
    let service = tower::service_fn(move |request: Request<Body>| {
        let uplink = Arc::clone(&uplink);
        async move {
            if request.method() == Method::GET && request.uri() == MEMBERS_PATH {
                return Box::pin(uplink.list_members(request)).await;
            }
            let mut answer = uplink.send(request).await?;
            if answer.headers().get(CONTENT_TYPE).is_some_and(|kind| kind == RENEWALS) {
                answer.extensions_mut().insert(Doubt(uplink));
            }
            Ok(answer)
        }
    });
    kube::Client::new(service, "default")
}

impl Uplink {
    fn new(env: &Env) -> Arc<Self> {
        let (link, doubt, members_digest, members, watches_from, trusted_until, trust) = Default::default();
        Arc::new(Self { env: env.clone(), link, doubt, members_digest, members, watches_from, trusted_until, trust })
    }

    async fn send(&self, request: Request<Body>) -> Result<Answer, BoxError> {
        let link = if link::is_watch(&request) {
            let is_feed = FEEDS.iter().any(|feed| request.uri().path().ends_with(feed));
            self.link_for_watch(is_feed).await?
        } else {
            self.env.clock.timeout(CONNECTION_WAIT, self.usable_link()).await.map_err(|_elapsed| UNREACHABLE)??
        };

        let answer = self.doubting_after(SLOW, std::pin::pin!(link.send(request))).await;
        if answer.as_ref().map_or(true, |answer| answer.status() == http::StatusCode::SERVICE_UNAVAILABLE) {
            self.doubt.notify_one();
        } else {
            *self.trusted_until.lock() = Some(self.env.clock.now() + *self.trust.lock());
        }
        answer
    }

    /// The member is probed once `answer` has taken `limit` and the member is no longer trusted.
    async fn doubting_after<T>(&self, limit: Duration, answer: impl Future<Output = T>) -> T {
        let (clock, mut answer, mut wait) = (&self.env.clock, std::pin::pin!(answer), limit);
        while !wait.is_zero() {
            if let Ok(answer) = clock.timeout(wait, &mut answer).await {
                return answer;
            }
            wait =
                self.trusted_until.lock().map(|until| until.saturating_duration_since(clock.now())).unwrap_or_default();
        }
        self.doubt.notify_one();
        answer.await
    }

    /// A watch waits for as long as there is no connection. If it failed instead, its back-off would grow during an
    /// outage, and keep it closed for up to a minute after the member's return.
    async fn link_for_watch(&self, is_feed: bool) -> Result<Arc<Link>, BoxError> {
        loop {
            let link = self.usable_link().await?;
            let watches_from = *self.watches_from.lock();
            match watches_from.filter(|from| !is_feed && *from > self.env.clock.now()) {
                Some(from) => self.env.clock.sleep_until(from).await,
                None => return Ok(link),
            }
        }
    }

    /// The caller bounds the wait.
    async fn usable_link(&self) -> Result<Arc<Link>, BoxError> {
        let usable = |link: &Option<Arc<Link>>| link.clone().filter(|link| link.is_open());
        if let Some(link) = usable(&self.link.borrow()) {
            return Ok(link);
        }
        self.doubt.notify_one();
        let mut links = self.link.subscribe();
        let found = links.wait_for(|link| usable(link).is_some()).await.ok().and_then(|link| link.clone());
        found.ok_or_else(|| UNREACHABLE.into())
    }

    /// The node reads this list every few seconds, and the member is asked only when a probe has shown a change.
    async fn list_members(&self, request: Request<Body>) -> Result<Answer, BoxError> {
        let full = |bytes: Bytes| Full::new(bytes).map_err(BoxError::from).boxed();
        let (current, known) = (self.members_digest.lock().clone(), self.members.lock().clone());
        if let Some((_, list)) = known.filter(|(digest, _)| Some(digest) == current.as_ref()) {
            return Ok(Response::new(full(list)));
        }
        let (head, body) = self.send(request).await?.into_parts();
        let list = body.collect().await?.to_bytes();
        let digest = head.headers.get(MEMBERS_DIGEST).filter(|_| head.status.is_success());
        *self.members.lock() = digest.map(|digest| (digest.clone(), list.clone()));
        Ok(Response::from_parts(head, full(list)))
    }
}
