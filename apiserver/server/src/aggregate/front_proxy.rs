//! The headers in which a front proxy names the user.

use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_api::status::Status;
use quorate_apiserver_pki::identity::Identity;

use crate::respond::unreachable;

/// In the keys of a user's extra, which become names of headers.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

pub fn identity_headers(identity: &Identity) -> Result<HeaderMap, Status> {
    let mut headers = HeaderMap::new();
    let mut add = |name: &str, text: &str| {
        // The receiver would drop spaces at the ends, and so read another's name.
        let value = HeaderValue::from_str(text).ok().filter(|_| text.trim_ascii() == text);
        let added =
            HeaderName::try_from(name).ok().zip(value).and_then(|(name, value)| headers.try_append(name, value).ok());
        added.map(drop).ok_or_else(|| unreachable(format!("invalid header field value for {name:?}")))
    };
    add("X-Remote-User", &identity.user)?;
    if !identity.uid.is_empty() {
        add("X-Remote-Uid", &identity.uid)?;
    }
    identity.groups.iter().try_for_each(|group| add("X-Remote-Group", group))?;
    for (key, values) in &identity.extra {
        let name = format!("X-Remote-Extra-{}", utf8_percent_encode(key, ESCAPED));
        values.iter().try_for_each(|value| add(&name, value))?;
    }
    Ok(headers)
}
