//! A user named in headers. They count only from a proxy whose certificate says that it may name users.

use std::collections::BTreeMap;

use http::{HeaderMap, HeaderName};
use quorate_apiserver_pki::identity::Identity;

use crate::access::FrontProxy;

pub(super) fn named(proxy: &FrontProxy, headers: &HeaderMap) -> Option<Identity> {
    let all = |names: &[String]| -> Vec<String> {
        names.iter().flat_map(|name| values(headers, name)).filter(|value| !value.is_empty()).collect()
    };
    Some(Identity {
        user: all(&proxy.username_headers).into_iter().next()?,
        uid: all(&proxy.uid_headers).into_iter().next().unwrap_or_default(),
        groups: all(&proxy.group_headers),
        extra: proxy.extra_prefixes.iter().flat_map(|prefix| extra(headers, prefix)).collect(),
    })
}

/// Servers behind this one believe such headers of us.
pub(super) fn remove(proxy: &FrontProxy, headers: &mut HeaderMap) {
    remove_where(headers, |name| {
        let mut whole = [&proxy.username_headers, &proxy.uid_headers, &proxy.group_headers].into_iter().flatten();
        whole.any(|own| own.eq_ignore_ascii_case(name))
            || proxy.extra_prefixes.iter().any(|prefix| after(name, prefix).is_some())
    });
}

pub(super) fn remove_where(headers: &mut HeaderMap, is_meant: impl Fn(&str) -> bool) {
    let names: Vec<HeaderName> = headers.keys().filter(|name| is_meant(name.as_str())).cloned().collect();
    for name in names {
        headers.remove(name);
    }
}

pub(super) fn values(headers: &HeaderMap, name: &str) -> Vec<String> {
    headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).collect()
}

/// A user's extra values: each key stands, escaped, after `prefix` in the name of a header.
pub(super) fn extra(headers: &HeaderMap, prefix: &str) -> BTreeMap<String, Vec<String>> {
    let entry = |name: &HeaderName| {
        let key = percent_encoding::percent_decode_str(after(name.as_str(), prefix)?).decode_utf8_lossy();
        Some((key.into_owned(), values(headers, name.as_str())))
    };
    headers.keys().filter_map(entry).collect()
}

fn after<'a>(name: &'a str, prefix: &str) -> Option<&'a str> {
    name.split_at_checked(prefix.len()).filter(|(head, _)| head.eq_ignore_ascii_case(prefix)).map(|(_, rest)| rest)
}
