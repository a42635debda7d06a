//! Requests, and the scripts that they are sent in.

use http::Method;
use serde_json::Value;

pub(super) const JSON: &str = "application/json";
pub(super) const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
pub(super) const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
pub(super) const JSON_PATCH: &str = "application/json-patch+json";
pub(super) const MERGE: &str = "application/merge-patch+json";
pub(super) const STRATEGIC: &str = "application/strategic-merge-patch+json";
pub(super) const APPLY: &str = "application/apply-patch+yaml";

/// Who asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Who {
    Administrator,
    /// Without credentials.
    Anonymous,
    /// With a token that nobody issued.
    Stranger,
}

/// What a request means for those that follow it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// A read or a dry run: it may be left out, or sent together with its neighbours.
    None,
    Write,
    /// Creates the object that the script is about. If it is refused, no later [`Effect::Write`] is sent.
    Create,
    /// Prepares or cleans up: always sent, never compared.
    Fixture,
}

/// One request. In its path and body, `$UID` and `$CREATED` stand for the uid and the resourceVersion of the object
/// created last, and `$REVISION` for the resourceVersion that the last write returned.
#[derive(Debug, Clone)]
pub(super) struct Case {
    pub(super) name: String,
    pub(super) who: Who,
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) headers: Vec<(String, String)>,
    pub(super) body: Vec<u8>,
    /// The body is a merge patch, to be applied to what the server has at this path; the result is sent.
    pub(super) edits: Option<String>,
    pub(super) effect: Effect,
    /// A refusal by the peer is a mistake in the seed.
    pub(super) must_succeed: bool,
}

/// Requests in order. A script depends on no other, and leaves nothing behind that another would see.
#[derive(Debug)]
pub(super) struct Script {
    /// `apps/deployments`, `scripts/apply`.
    pub(super) subject: String,
    seed: String,
    pub(super) cases: Vec<Case>,
}

impl Script {
    pub(super) fn new(subject: &str, seed: &str, cases: Vec<Case>) -> Self {
        Self { subject: subject.to_owned(), seed: seed.to_owned(), cases }
    }

    /// `apps/deployments minimal: create spec.replicas = -1`.
    pub(super) fn name_of(&self, case: &Case) -> String {
        let gap = if self.seed.is_empty() { "" } else { " " };
        format!("{}{gap}{}: {}", self.subject, self.seed, case.name)
    }
}

impl Case {
    pub(super) fn new(name: &str, method: Method, path: &str, body: Vec<u8>) -> Self {
        Self {
            name: name.to_owned(),
            who: Who::Administrator,
            effect: if method == Method::GET { Effect::None } else { Effect::Write },
            method,
            path: path.to_owned(),
            headers: Vec::new(),
            body,
            edits: None,
            must_succeed: false,
        }
    }

    pub(super) fn get(name: &str, path: &str) -> Self {
        Self::new(name, Method::GET, path, Vec::new())
    }

    pub(super) fn post(name: &str, path: &str, body: &Value) -> Self {
        Self::post_text(name, path, JSON, &body.to_string())
    }

    pub(super) fn post_text(name: &str, path: &str, content_type: &str, body: &str) -> Self {
        Self::new(name, Method::POST, path, body.as_bytes().to_owned()).header("content-type", content_type)
    }

    pub(super) fn put(name: &str, path: &str, body: &Value) -> Self {
        Self { method: Method::PUT, ..Self::post(name, path, body) }
    }

    /// Reads `from`, merges `change` into it, and puts the result to `path`.
    pub(super) fn edit(name: &str, from: &str, path: &str, change: &Value) -> Self {
        Self { edits: Some(from.to_owned()), ..Self::put(name, path, change) }
    }

    pub(super) fn patch(name: &str, path: &str, content_type: &str, body: &Value) -> Self {
        Self { method: Method::PATCH, ..Self::post_text(name, path, content_type, &body.to_string()) }
    }

    pub(super) fn delete(name: &str, path: &str, options: &Value) -> Self {
        Self { method: Method::DELETE, ..Self::post(name, path, options) }
    }

    pub(super) fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    pub(super) fn accept(self, value: &str) -> Self {
        self.header("accept", value)
    }

    pub(super) fn by(self, who: Who) -> Self {
        Self { who, ..self }
    }

    /// The two administrators have different names, which some answers show.
    pub(super) fn by_tester(self) -> Self {
        self.header("impersonate-user", "tester").header("impersonate-group", "system:masters")
    }

    pub(super) fn query(mut self, parameters: &str) -> Self {
        self.path.push(if self.path.contains('?') { '&' } else { '?' });
        self.path.push_str(parameters);
        self
    }

    pub(super) fn dry(self) -> Self {
        self.query("dryRun=All").effect(Effect::None)
    }

    pub(super) fn effect(self, effect: Effect) -> Self {
        Self { effect, ..self }
    }

    pub(super) fn must_succeed(self, must_succeed: bool) -> Self {
        Self { must_succeed, ..self }
    }
}
