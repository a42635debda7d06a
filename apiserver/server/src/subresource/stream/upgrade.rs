//! `exec`, `attach` and `portforward`: the client's connection switches protocols and is joined with the node's.

use std::sync::Arc;

use http::{HeaderMap, Method, Response, StatusCode, Version};
use hyper::upgrade::OnUpgrade;
use percent_encoding::percent_decode_str;
use quorate_api::query::Query;
use quorate_api::status::Status;
use quorate_apiserver_auth::authorize::message;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_outbound::nodes::{Channel, Channels, Passage, Transport, Trust, websocket};
use quorate_apiserver_pki::attributes::{Attributes, Decision};
use quorate_apiserver_registry::Row;
use serde_json::Value;

use super::{container, target};
use crate::call::Call;
use crate::subresource::stream::protocol::{self, Joint};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Exec,
    Attach,
    PortForward,
}

impl Kind {
    fn path(self) -> &'static str {
        match self {
            Self::Exec => "exec",
            Self::Attach => "attach",
            Self::PortForward => "portForward",
        }
    }
}

pub(super) async fn handle(call: &mut Call, row: &Arc<Row>, kind: Kind) -> Result<Response<Body>, Status> {
    authorize_creation(call).await?;
    let pod = target::pod(call, row).await?;
    let query = call.parts.uri.query().unwrap_or_default();
    let streams = Streams::read(query);

    let container = match kind {
        Kind::Exec | Kind::Attach => Some(container::choose(&pod, call.query.get("container"))?),
        Kind::PortForward => None,
    };
    let no_host = || Status::bad_request(format!("pod {} does not have a host assigned", pod.name()));
    let node = target::node_of(&pod).ok_or_else(no_host)?;
    let query = translated(query, kind, streams)?;
    let endpoint = target::endpoint(call, node).await?;
    let (joint, headers) = protocol::agree(&call.parts.headers, kind)?;
    let client = call.parts.extensions.remove::<OnUpgrade>();
    let client = client.filter(|_| call.parts.version == Version::HTTP_11).ok_or_else(required)?;
    let method = if joint == Joint::Spliced(Passage::Plain) { &call.parts.method } else { &Method::POST };
    let mut request =
        target::request(&endpoint, method, &target::path(kind.path(), &pod, container.as_deref(), &query))?;
    request.headers_mut().extend(headers);
    let nodes = call.server.nodes();
    let Joint::Spliced(passage) = joint else {
        let response = websocket::accepted(&call.parts.headers, protocol::CHANNELS)?;
        nodes.serve(client, call.identity.user.clone(), endpoint, request, streams.channels());
        return Ok(response);
    };
    let answer = nodes.send(&call.identity.user, &endpoint, request, Transport::Tls(Trust::Verified)).await?;
    if answer.response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(nodes.refusal(answer).await.into());
    }
    let response = match passage {
        Passage::Tunnel => websocket::accepted(&call.parts.headers, &tunnelled(answer.response.headers()))?,
        Passage::Plain => {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
            response.headers_mut().clone_from(answer.response.headers());
            response
        }
    };
    nodes.splice(client, answer, passage);
    Ok(response)
}

pub(super) fn required() -> Status {
    Status::bad_request("Upgrade request required")
}

/// The subprotocol of the tunnel in which the node speaks what it says.
fn tunnelled(answer: &HeaderMap) -> String {
    let spoken = answer.get(protocol::PROTOCOL_VERSION).and_then(|value| value.to_str().ok()).unwrap_or_default();
    format!("{}{}", protocol::TUNNEL, spoken.trim())
}

/// A WebSocket client can only send GET, but what it does is what `create` stands for: it needs that right too.
async fn authorize_creation(call: &Call) -> Result<(), Status> {
    if call.parts.method != Method::GET {
        return Ok(());
    }
    let attributes = Attributes { verb: "create", ..call.attributes() };
    match call.server.authorizer().authorize(&attributes).await {
        Decision::Allow => Ok(()),
        Decision::Deny { reason } => Err(message::forbidden(&attributes, &reason)),
    }
}

/// What a command is joined with.
#[derive(Clone, Copy, Debug, Default)]
struct Streams {
    stdin: bool,
    stdout: bool,
    stderr: bool,
    tty: bool,
}

impl Streams {
    fn read(query: &str) -> Self {
        let mut streams = Self::default();
        for (name, value) in pairs(query) {
            let is_on = !matches!(value, "false" | "0");
            match name {
                "stdin" => streams.stdin = is_on,
                "stdout" => streams.stdout = is_on,
                "stderr" => streams.stderr = is_on,
                "tty" => streams.tty = is_on,
                _ => {}
            }
        }
        streams
    }

    /// A terminal has one output only; runtimes refuse the combination.
    fn has_stderr(self) -> bool {
        self.stderr && !self.tty
    }

    fn channels(self) -> Channels {
        let known = [
            (Channel::Stdin, self.stdin),
            (Channel::Stdout, self.stdout),
            (Channel::Stderr, self.has_stderr()),
            (Channel::Resize, self.tty),
        ];
        Channels::with(known.into_iter().filter(|(_, is_wanted)| *is_wanted).map(|(channel, _)| channel))
    }
}

/// Without those that Go cannot read: a kubelet would drop them, and run another command than was admitted.
fn pairs(query: &str) -> impl Iterator<Item = (&str, &str)> {
    let is_escape = |rest: &str| rest.bytes().take_while(u8::is_ascii_hexdigit).count() >= 2;
    let readable = query.split('&').filter(move |pair| !pair.contains(';') && pair.split('%').skip(1).all(is_escape));
    readable.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// What the node will be asked for, as fields of the subresource's options.
pub(crate) fn options(subresource: &str, query: &str) -> Vec<(&'static str, Value)> {
    let all = |name: &str| -> Vec<String> {
        let values = pairs(query).filter(|(found, _)| *found == name);
        values.map(|(_, value)| percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy().into_owned()).collect()
    };
    if subresource == "portforward" {
        let ports: Vec<u16> = all("ports").join(",").split(',').filter_map(|port| port.parse().ok()).collect();
        return if ports.is_empty() { Vec::new() } else { vec![("ports", Value::from(ports))] };
    }
    let Streams { stdin, stdout, stderr, tty } = Streams::read(query);
    let streams = [("stdin", stdin), ("stdout", stdout), ("stderr", stderr), ("tty", tty)];
    let mut fields = streams.map(|(name, is_on)| (name, Value::Bool(is_on))).to_vec();
    fields.push(("container", Value::from(Query::parse(query).get("container"))));
    if subresource == "exec" {
        fields.push(("command", Value::from(Some(all("command")).filter(|words| !words.is_empty()))));
    }
    fields
}

/// The query in the node's names. Values stay as they are escaped, so that a command arrives byte for byte.
fn translated(query: &str, kind: Kind, streams: Streams) -> Result<String, Status> {
    let given = |name: &'static str, own: &'static str| {
        pairs(query).filter(move |(found, _)| *found == name).map(move |(_, value)| format!("{own}={value}"))
    };
    if kind == Kind::PortForward {
        return Ok(given("ports", "port").collect::<Vec<_>>().join("&"));
    }
    let Streams { stdin, stdout, stderr, tty } = streams;
    if !(stdin || stdout || stderr) {
        return Err(Status::bad_request("you must specify at least 1 of stdin, stdout, stderr"));
    }
    let flags = [("input", stdin), ("output", stdout), ("error", streams.has_stderr()), ("tty", tty)];
    let flags = flags.into_iter().filter(|(_, is_on)| *is_on).map(|(name, _)| format!("{name}=1"));
    let command = given("command", "command").filter(|_| kind == Kind::Exec);
    Ok(flags.chain(command).collect::<Vec<_>>().join("&"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admission_is_shown_what_the_node_is_asked_for() {
        let query = "x&".repeat(300) + "stdin=0&stdin=1&%63ommand=a&command=b;&command=c%&command=d+%65";
        assert_eq!(translated(&query, Kind::Exec, Streams::read(&query)).unwrap(), "input=1&command=d+%65");
        assert_eq!(
            options("exec", &query).into_iter().collect::<Value>().to_string(),
            r#"{"command":["d e"],"container":"","stderr":false,"stdin":true,"stdout":false,"tty":false}"#
        );
    }

    #[test]
    fn queries_are_translated() {
        let translated = |query: &str, kind| translated(query, kind, Streams::read(query));
        for (kind, query, expected) in [
            (
                Kind::Exec,
                "command=sh&command=-c&command=a%26b+c&container=c&stdin=true&stdout=true&stderr=true",
                "input=1&output=1&error=1&command=sh&command=-c&command=a%26b+c",
            ),
            (Kind::Exec, "command=sh&stdin&stdout=1&tty=true&stderr=true", "input=1&output=1&tty=1&command=sh"),
            (Kind::Attach, "stdin=false&stdout=true&command=x", "output=1"),
            (Kind::PortForward, "ports=80&ports=443&x=y", "port=80&port=443"),
            (Kind::PortForward, "", ""),
        ] {
            assert_eq!(translated(query, kind).unwrap(), expected);
        }
        let refused = translated("command=sh", Kind::Exec).unwrap_err();
        assert_eq!(refused.message, "you must specify at least 1 of stdin, stdout, stderr");
    }
}
