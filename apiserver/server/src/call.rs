//! One request on its way through the chain, and the table of routes that it may take.

pub(crate) mod conversion_replay;
pub mod routes;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use http::HeaderName;
use http::header::USER_AGENT;
use http::request::Parts;
use http_body_util::BodyExt;
use jiff::Timestamp;
use quorate_api::codec::MAX_BODY_BYTES;
use quorate_api::name::GroupResource;
use quorate_api::query::Query;
use quorate_api::route::RequestInfo;
use quorate_api::status::Status;
use quorate_api::validate;
use quorate_apiserver_admission::Progress;
use quorate_apiserver_admission::warnings::Warnings;
use quorate_apiserver_auth::authorize::message;
use quorate_apiserver_outbound::body::{RequestBody, Unread, no_body};
use quorate_apiserver_pki::attributes::{Attributes, Decision};
use quorate_apiserver_pki::identity::{Identity, Peer};
use quorate_apiserver_storage::fence::Fence;

use crate::audit::Trail;
use crate::call::conversion_replay::Conversions;
use crate::call::routes::Routes;
use crate::fairness::Class;
use crate::memory::Account;
use crate::request::Head;
use crate::request::stages::Stages;
use crate::server::Server;

/// How much beyond [`MAX_BODY_BYTES`] is read and thrown away, so that the sender gets to see the answer.
const MAX_DISCARDED_BYTES: usize = 128 << 20;
pub(crate) const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");
/// Longer ids from callers are replaced by one of our own.
const MAX_AUDIT_ID_BYTES: usize = 64;

/// Everything that a verb may want to know of a request.
#[derive(Debug)]
pub struct Call {
    pub server: Server,
    pub(crate) routes: Arc<Routes>,
    pub info: RequestInfo,
    pub query: Query,
    /// Method, headers and extensions; an upgrade is taken from the extensions.
    pub parts: Parts,
    body: Unread,
    pub identity: Identity,
    /// Set by in-process parts of the leader only.
    pub fence: Option<Fence>,
    pub warnings: Warnings,
    /// The request id, in logs and in the `Audit-Id` header.
    pub audit_id: String,
    pub(crate) audit: Trail,
    pub(crate) admission: Progress,
    pub(crate) memory: Account,
    pub(crate) stages: Arc<Stages>,
    pub(crate) conversions: Conversions,
    /// Its FlowSchema and priority level, once they are known.
    pub(crate) class: Option<Arc<Class>>,
}

impl Call {
    /// A request at the start of the chain: nobody's, until it is authenticated.
    pub(crate) fn new(
        server: Server,
        routes: Arc<Routes>,
        info: RequestInfo,
        query: Query,
        mut parts: Parts,
        body: Unread,
    ) -> Self {
        Self {
            audit_id: audit_id(&server, &parts),
            stages: Arc::new(Stages::begin(&server.env().clock)),
            audit: Trail::begin(server.auditor()),
            admission: Progress::default(),
            memory: Account::new(server.memory(), parts.extensions.remove()),
            server,
            routes,
            info,
            query,
            parts,
            body,
            identity: Identity::default(),
            fence: None,
            class: None,
            conversions: Conversions::default(),
            warnings: Warnings::default(),
        }
    }

    /// Who asks for what, to authorize and admit it again after the response has begun. It is not audited.
    pub(crate) fn outline(&self) -> Self {
        let (mut parts, ()) = http::Request::new(()).into_parts();
        parts.method = self.parts.method.clone();
        let (server, info, body) = (self.server.clone(), self.info.clone(), Unread::new(no_body()));
        Self {
            stages: Arc::new(Stages::begin(&server.env().clock)),
            audit: Trail::begin(None),
            admission: Progress::default(),
            memory: self.memory.clone(),
            server,
            routes: Arc::clone(&self.routes),
            info,
            query: Query::default(),
            parts,
            body,
            identity: self.identity.clone(),
            fence: None,
            class: None,
            conversions: Conversions::default(),
            warnings: Warnings::default(),
            audit_id: self.audit_id.clone(),
        }
    }

    pub fn now(&self) -> Timestamp {
        self.server.env().clock.wall()
    }

    pub(crate) fn head(&self) -> Head<'_> {
        Head {
            info: &self.info,
            query: &self.query,
            parts: &self.parts,
            identity: &self.identity,
            audit_id: &self.audit_id,
            is_fenced: self.fence.is_some(),
            legacy_apis: self.server.settings().legacy_apis,
            definitions: self.server.definitions(),
        }
    }

    /// What the authorizer is asked about this request.
    pub fn attributes(&self) -> Attributes<'_> {
        self.head().attributes()
    }

    /// Roles are written for upstream, where no path gives much away, and many grant all paths. So those of ours that do also
    /// want the right to resources that would give as much.
    pub async fn require(&self, right: &Attributes<'_>) -> Result<(), Status> {
        match self.server.authorizer().authorize(right).boxed().await {
            Decision::Allow => Ok(()),
            Decision::Deny { reason } => Err(message::forbidden(right, &reason)),
        }
    }

    /// The parts of this process tell of their own failures.
    pub(crate) fn log_refusal(&self, code: u16, reason: &str) {
        if let Some(peer) = self.parts.extensions.get::<Peer>() {
            self.server.refusals().log(peer.address, code, reason, self.now());
        }
    }

    pub fn group_resource(&self) -> GroupResource {
        GroupResource::new(&self.info.group, &self.info.resource)
    }

    /// Who comes to own what this request changes: as it says, else its client's program.
    pub(crate) fn manager(&self) -> String {
        let named = self.query.get("fieldManager");
        if !named.is_empty() {
            return named.to_owned();
        }
        let agent = self.parts.headers.get(USER_AGENT).map(|agent| String::from_utf8_lossy(agent.as_bytes()));
        program(agent.as_deref().unwrap_or_default())
    }

    /// Moves the body out, to be read as it comes.
    pub(crate) fn take_body(&self) -> RequestBody {
        self.body.take()
    }

    /// Reads the whole body, which is then gone. One that is too large is still read, within bounds: an answer that comes
    /// before the end of the request closes the stream, and many clients then report that in place of the answer.
    ///
    /// It returns when the memory budget has room to decode the body.
    pub async fn read_body(&self) -> Result<Bytes, Status> {
        let mut body = self.take_body();
        let too_large = || Status::too_large(&format!("limit is {MAX_BODY_BYTES}"));
        let mut received = 0;
        let mut covered = self.memory.cover_body(&self.parts.headers, 0).await;
        let mut first: Option<Bytes> = None;
        let mut rest = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| Status::bad_request(format!("reading the request body: {error}")))?;
            let Ok(data) = frame.into_data() else { continue };
            received += data.len();
            if covered.is_ok() && received <= MAX_BODY_BYTES {
                covered = self.memory.cover_body(&self.parts.headers, received).await;
            }
            if received > MAX_BODY_BYTES || covered.is_err() {
                if received > MAX_BODY_BYTES + MAX_DISCARDED_BYTES {
                    return Err(too_large());
                }
                continue;
            }
            match &first {
                None => first = Some(data),
                Some(begin) => {
                    if rest.is_empty() {
                        rest.extend_from_slice(begin);
                    }
                    rest.extend_from_slice(&data);
                }
            }
        }
        if received > MAX_BODY_BYTES {
            return Err(too_large());
        }
        covered?;
        let body = if rest.is_empty() { first.unwrap_or_default() } else { rest.freeze() };
        self.memory.will_decode(&self.parts.headers, &body).await?;
        Ok(body)
    }
}

fn audit_id(server: &Server, parts: &Parts) -> String {
    let given = parts.headers.get(&AUDIT_ID).and_then(|value| value.to_str().ok());
    match given {
        Some(id) if !id.is_empty() && id.len() <= MAX_AUDIT_ID_BYTES => id.to_owned(),
        _ => server.env().random.uuid().to_string(),
    }
}

/// The printable part of what comes before the version, as far as a manager's name may reach.
fn program(agent: &str) -> String {
    let mut name = String::new();
    for c in agent.chars().take_while(|c| *c != '/').filter(|c| !c.is_control() && (*c == ' ' || !c.is_whitespace())) {
        if name.len() + c.len_utf8() > validate::FIELD_MANAGER_MAX_BYTES {
            break;
        }
        name.push(c);
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_is_named_by_its_program() {
        let long = "é".repeat(100);
        for (agent, name) in [
            ("kubectl/v1.37.0 (linux/amd64) kubernetes/abc", "kubectl"),
            ("Go-http-client/1.1", "Go-http-client"),
            ("a b\tc\u{a0}d/1", "a bcd"),
            ("", ""),
            ("/1", ""),
            (long.as_str(), &long[..128]),
        ] {
            assert_eq!(program(agent), name);
        }
    }
}
