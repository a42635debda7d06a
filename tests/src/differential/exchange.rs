//! One request, and its answer as one JSON value: `status`, `headers`, `warnings`, `body`.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use http::Request;
use http_body_util::BodyExt;
use kube::client::Body;
use kube::config::{AuthInfo, KubeConfigOptions, Kubeconfig};
use quorate_api::codec::{canonicalize, protobuf};
use quorate_api::patch::merge;
use quorate_api::schema;
use serde_json::{Map, Value, json};

use super::case::{Case, Who};

const ANSWER_DEADLINE: Duration = Duration::from_secs(40);
const HEADERS: [&str; 9] = [
    "allow",
    "audit-id",
    "cache-control",
    "content-type",
    "location",
    "retry-after",
    "x-content-type-options",
    "x-kubernetes-pf-flowschema-uid",
    "x-kubernetes-pf-prioritylevel-uid",
];
/// A parameter that servers ignore: a watch that has it is read up to its first deletion, not until it times out.
pub(super) const UNTIL_DELETED: &str = "until=deleted";
/// Another: the request is repeated while it is answered with 404 or 429, as that for a new custom resource is at first.
const UNTIL_FOUND: &str = "until=found";
/// And while it succeeds, as one does that a new policy is about to refuse.
const UNTIL_REFUSED: &str = "until=refused";
/// Likewise: the request is repeated while the object exists.
pub(super) const UNTIL_GONE: &str = "until=gone";

/// A server, as each of the [`Who`] sees it.
pub(super) struct Clients {
    administrator: kube::Client,
    anonymous: kube::Client,
    stranger: kube::Client,
}

/// What the server chose in earlier answers; see [`Case`].
#[derive(Default)]
pub(super) struct Chosen {
    uid: String,
    created: String,
    revision: String,
}

impl Chosen {
    /// Takes note of the answer to a write, and adds to it whether the resourceVersion has moved.
    pub(super) fn note(&mut self, answer: &mut Value) {
        let member = |name: &str| answer["body"]["metadata"][name].as_str().map(str::to_owned);
        let (Some(uid), Some(revision)) = (member("uid"), member("resourceVersion")) else { return };
        if answer["status"] == 201 {
            self.uid = uid;
            self.created.clone_from(&revision);
        }
        answer["revisionMoved"] = json!(revision != self.revision);
        self.revision = revision;
    }

    fn fill(&self, text: &str) -> String {
        if !text.contains('$') {
            return text.to_owned();
        }
        text.replace("$UID", &self.uid).replace("$CREATED", &self.created).replace("$REVISION", &self.revision)
    }
}

impl Clients {
    pub(super) async fn open(kubeconfig: &Path) -> Result<Self> {
        let file = Kubeconfig::read_from(kubeconfig)?;
        let mut config = kube::Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
        config.default_retry = false;
        let with = |token: Option<&str>| {
            let mut config = config.clone();
            config.auth_info = AuthInfo::default();
            config.auth_info.token = token.map(|token| token.to_owned().into());
            kube::Client::try_from(config)
        };
        Ok(Self {
            anonymous: with(None)?,
            stranger: with(Some("of-nobody"))?,
            administrator: kube::Client::try_from(config)?,
        })
    }

    /// A missing or broken answer is one with status 0, which tells why.
    pub(super) async fn send(&self, case: &Case, chosen: &Chosen) -> Value {
        let sent = tokio::time::timeout(ANSWER_DEADLINE, self.fill_and_send(case, chosen)).await;
        let sent = sent.unwrap_or_else(|elapsed| Err(elapsed.into()));
        sent.unwrap_or_else(|error| json!({"status": 0, "body": {"message": format!("no answer: {error:#}")}}))
    }

    async fn fill_and_send(&self, case: &Case, chosen: &Chosen) -> Result<Value> {
        let body = match (&case.edits, std::str::from_utf8(&case.body)) {
            (Some(from), Ok(change)) => {
                let read = self.exchange(&Case::get("", from), from, Vec::new()).await?;
                merge::apply(&read["body"], &chosen.fill(change).parse()?).to_string().into_bytes()
            }
            (None, Ok(text)) => chosen.fill(text).into_bytes(),
            (_, Err(_binary)) => case.body.clone(),
        };
        loop {
            let answer = self.exchange(case, &chosen.fill(&case.path), body.clone()).await?;
            // kube-apiserver answers 429 while it fills the cache of a new resource.
            let early = [(404, UNTIL_FOUND), (429, UNTIL_FOUND), (201, UNTIL_REFUSED), (200, UNTIL_GONE)];
            if !early.iter().any(|(code, mark)| answer["status"] == *code && case.path.contains(mark)) {
                return Ok(answer);
            }
        }
    }

    async fn exchange(&self, case: &Case, path: &str, body: Vec<u8>) -> Result<Value> {
        let client = match case.who {
            Who::Administrator => &self.administrator,
            Who::Anonymous => &self.anonymous,
            Who::Stranger => &self.stranger,
        };
        let mut request = Request::builder().method(case.method.clone()).uri(path);
        for (name, value) in &case.headers {
            request = request.header(name, value);
        }
        let mut request = request.body(Body::from(body))?;
        request.headers_mut().entry("user-agent").or_insert("tester/1".parse()?);
        let (head, mut stream) = client.send(request).await?.into_parts();
        let mut body = Vec::new();
        while let Some(frame) = stream.frame().await {
            body.extend_from_slice(&frame?.into_data().unwrap_or_default());
            let may_end = path.contains(UNTIL_DELETED) && body.ends_with(b"\n");
            if may_end && String::from_utf8_lossy(&body).contains(r#""type":"DELETED""#) {
                break;
            }
        }
        let values = |name: &str| -> Vec<String> {
            let values = head.headers.get_all(name).iter();
            values.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).collect()
        };
        let present = HEADERS.into_iter().filter(|name| head.headers.contains_key(*name));
        let headers: Map<_, _> = present.map(|name| (name.to_owned(), values(name).join(", ").into())).collect();
        let mut answer = json!({"status": head.status.as_u16(), "headers": headers, "warnings": values("warning")});
        answer["body"] = decoded(&body)?;
        Ok(answer)
    }
}

/// Code and message, unless the request succeeded.
pub(super) fn refusal(answer: &Value) -> Option<String> {
    let status = answer["status"].as_u64().unwrap_or_default();
    let message = answer["body"]["message"].as_str().or(answer["body"].as_str()).unwrap_or_default();
    (!(200..300).contains(&status)).then(|| format!("{status} {message}"))
}

/// JSON as it is, protobuf as the JSON it stands for, a stream of JSON (a watch) as an array, anything else as text.
fn decoded(body: &[u8]) -> Result<Value> {
    if body.starts_with(&protobuf::MAGIC) {
        let (gvk, mut value) = protobuf::decode(body, None)?;
        if let Some(schema) = schema::for_gvk(&gvk) {
            canonicalize(schema, &mut value)?;
        }
        return Ok(value);
    }
    let text = String::from_utf8_lossy(body);
    let parsed = text.parse::<Value>().or_else(|_| text.lines().map(str::parse::<Value>).collect());
    Ok(parsed.unwrap_or_else(|_| text.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_a_document_a_stream_or_text() {
        assert_eq!(decoded(b"{\n\"a\": 1}\n").unwrap(), json!({"a": 1}));
        assert_eq!(decoded(b"{\"a\":1}\n{\"a\":2}\n").unwrap(), json!([{"a": 1}, {"a": 2}]));
        assert_eq!(decoded(b"404 page not found\n").unwrap(), json!("404 page not found\n"));
    }
}
