//! A JSON object that is written field by field, straight from typed values. No tree is built.

use serde::Serialize;
use serde_json::Value;

#[derive(Clone)]
pub(crate) struct Body {
    /// Always a complete object.
    bytes: Vec<u8>,
    #[cfg(test)]
    tree: std::sync::OnceLock<Value>,
}

impl Body {
    pub(crate) fn new() -> Self {
        Self::of(b"{}".to_vec())
    }

    fn of(bytes: Vec<u8>) -> Self {
        Self {
            bytes,
            #[cfg(test)]
            tree: std::sync::OnceLock::new(),
        }
    }

    /// A patch that is refused if the object was replaced by another of its name.
    pub(crate) fn at_uid(uid: &str) -> Self {
        Self::new().nest("metadata", &Self::new().with("uid", uid))
    }

    /// A patch that is refused if the object has changed.
    pub(crate) fn at_version(resource_version: &str) -> Self {
        Self::new().nest("metadata", &Self::new().with("resourceVersion", resource_version))
    }

    pub(crate) fn with(self, name: &'static str, value: impl Serialize) -> Self {
        // Only a map whose keys are no strings fails, and the API server would refuse the rest as malformed.
        self.field(name, |bytes| drop(serde_json::to_writer(bytes, &value)))
    }

    /// Leaves the field out for `None`, which [`Self::with`] writes as `null`.
    pub(crate) fn with_some(self, name: &'static str, value: Option<impl Serialize>) -> Self {
        match value {
            Some(value) => self.with(name, value),
            None => self,
        }
    }

    /// Leaves the field out if `inner` has none.
    pub(crate) fn nest(self, name: &'static str, inner: &Self) -> Self {
        if inner.is_empty() { self } else { self.field(name, |bytes| bytes.extend(&inner.bytes)) }
    }

    /// `name` must need no escaping.
    fn field(self, name: &'static str, write: impl FnOnce(&mut Vec<u8>)) -> Self {
        let opening = if self.is_empty() { "\"" } else { ",\"" };
        let mut bytes = self.bytes;

        bytes.pop();
        for part in [opening, name, "\":"] {
            bytes.extend(part.as_bytes());
        }
        write(&mut bytes);
        bytes.push(b'}');
        Self::of(bytes)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes == b"{}"
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }
}

/// For the patches that are rare or edited as trees.
impl From<Value> for Body {
    fn from(object: Value) -> Self {
        Self::of(object.to_string().into_bytes())
    }
}

impl PartialEq for Body {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl std::fmt::Debug for Body {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.bytes))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    impl std::ops::Deref for Body {
        type Target = Value;

        fn deref(&self) -> &Value {
            self.tree.get_or_init(|| serde_json::from_slice(&self.bytes).unwrap())
        }
    }

    #[test]
    fn text_stays_text_and_what_is_absent_is_left_out() {
        let status = Body::new().with("message", "\"},\n").with("gone", ()).with_some("kept", None::<i32>);
        let body = Body::at_uid("u").nest("spec", &Body::new()).nest("status", &status);
        assert_eq!(*body, json!({"metadata": {"uid": "u"}, "status": {"message": "\"},\n", "gone": null}}));
    }
}
