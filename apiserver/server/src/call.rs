//! One request on its way through the chain.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use http::header::USER_AGENT;
use http::request::Parts;
use http_body_util::BodyExt;
use jiff::Timestamp;
use quorate_api::codec::MAX_BODY_BYTES;
use quorate_api::name::GroupResource;
use quorate_api::query::Query;
use quorate_api::resource::Verb;
use quorate_api::route::{Action, PathMethod, RequestInfo};
use quorate_api::selector::FieldSelector;
use quorate_api::status::Status;
use quorate_api::validate;
use quorate_apiserver_admission::Progress;
use quorate_apiserver_admission::warnings::Warnings;
use quorate_apiserver_outbound::body::{RequestBody, Unread, no_body};
use quorate_apiserver_pki::attributes::Attributes;
use quorate_apiserver_pki::identity::{Identity, Peer};
use quorate_apiserver_storage::fence::Fence;

use crate::audit::Trail;
use crate::chain::stages::Stages;
use crate::fairness::Class;
use crate::memory::Account;
use crate::server::Server;
use crate::verb::write::conversion_replay::Conversions;

/// How much beyond [`MAX_BODY_BYTES`] is read and thrown away, so that the sender gets to see the answer.
const MAX_DISCARDED_BYTES: usize = 128 << 20;

/// Everything that a verb may want to know of a request.
#[derive(Debug)]
pub struct Call {
    pub server: Server,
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

/// Among a response's extensions: it goes on for minutes, although its route is not a long-running one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lasting;

impl Call {
    /// A request at the start of the chain: nobody's, until it is authenticated.
    pub(crate) fn new(
        server: Server,
        info: RequestInfo,
        query: Query,
        mut parts: Parts,
        body: Unread,
        audit_id: String,
    ) -> Self {
        Self {
            stages: Arc::new(Stages::begin(&server.env().clock)),
            audit: Trail::begin(server.auditor()),
            admission: Progress::default(),
            memory: Account::new(server.memory(), parts.extensions.remove()),
            server,
            info,
            query,
            parts,
            body,
            identity: Identity::default(),
            fence: None,
            class: None,
            conversions: Conversions::default(),
            warnings: Warnings::default(),
            audit_id,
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

    /// What the authorizer is asked about this request.
    pub fn attributes(&self) -> Attributes<'_> {
        let info = &self.info;
        let verb = info.action.verb();
        let lists = matches!(verb, Some(Verb::List | Verb::Watch));
        let with_selectors = lists || verb == Some(Verb::DeleteCollection);
        let selector = |name| if with_selectors { self.query.get(name) } else { "" };
        // Rights to a removed API are nothing upstream, and no rule of audit or denial names one.
        let (group, version, resource) =
            match quorate_apiserver_registry::legacy::successor(&info.group, &info.version, &info.resource) {
                Some(today) if self.server.settings().legacy_apis => {
                    (&today.group, &today.storage.version, &today.plural)
                }
                _ => (&info.group, &info.version, &info.resource),
            };
        Attributes {
            identity: &self.identity,
            verb: info.action.as_str(),
            group,
            version,
            resource,
            subresource: &info.subresource,
            namespace: &info.namespace,
            // A list or watch of a single object is a question about that object.
            name: if info.name.is_empty() && lists { only_name(self.query.get("fieldSelector")) } else { &info.name },
            label_selector: selector("labelSelector"),
            field_selector: selector("fieldSelector"),
            path: &info.path,
            is_resource: info.is_resource,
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

/// The one object that a field selector leaves, or nothing.
fn only_name(field_selector: &str) -> &str {
    let value = field_selector.split(',').find_map(|term| term.trim().strip_prefix("metadata.name="));
    let name = value.map(|value| value.strip_prefix('=').unwrap_or(value).trim()).unwrap_or_default();
    let is_path_segment = !matches!(name, "." | "..") && !name.contains(['/', '%', '\\']);
    // The list's own parser must agree, or a right to one name would open all.
    let is_selected =
        || FieldSelector::parse(field_selector).is_ok_and(|own| own.exact_value("metadata.name") == Some(name));
    if is_path_segment && is_selected() { name } else { "" }
}

/// Requests that change nothing.
pub(crate) fn is_read(info: &RequestInfo) -> bool {
    matches!(
        info.action,
        Action::Resource(Verb::Get | Verb::List | Verb::Watch) | Action::Path(PathMethod::Get | PathMethod::Head)
    )
}

/// Requests that live as long as their client wants.
pub(crate) fn is_long_running(info: &RequestInfo) -> bool {
    info.action == Action::Resource(Verb::Watch)
        || matches!(info.subresource.as_str(), "attach" | "exec" | "proxy" | "log" | "portforward")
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

    #[test]
    fn a_selector_of_one_name_names_it() {
        for (selector, name) in [
            ("metadata.name=a", "a"),
            ("spec.nodeName=n1,metadata.name==a.b", "a.b"),
            (r"type!=x\,metadata.name=a", ""),
            ("metadata.name= a", ""),
            ("metadata.name!=a", ""),
            ("metadata.namespace=a", ""),
            ("metadata.name=..", ""),
            ("metadata.name=a/b", ""),
            ("", ""),
        ] {
            assert_eq!(only_name(selector), name, "{selector}");
        }
    }
}
