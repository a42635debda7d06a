//! How a webhook is reached and spoken to; admission and conversion share it.

use quorate_api::quote::quote;
use quorate_api::validate as names;
use serde_json::Value;

use super::defaulting::{default_value, with};
use super::lists::{contains, marked};
use super::rules::{At, Errors};

const HTTPS_PORT: i64 = 443;
const DESIRED: &str = "desired format: https://host[/path]";

pub(super) fn default(client: &mut Value) {
    with(client, "service", |service| default_value(service, "port", HTTPS_PORT));
}

pub(super) fn validate(client: &At<'_>, errors: &mut Errors) {
    let (address, service) = (client.field("url"), client.field("service"));
    if address.is_set() == service.is_set() {
        return errors.required(client, "exactly one of url or service is required");
    }
    if address.is_set() {
        return url(&address, errors);
    }
    // Upstream reports each of these two under the other's name.
    let (name, namespace) = (service.field("name"), service.field("namespace"));
    errors.need(&namespace.filed_under(&name));
    errors.need(&name.filed_under(&namespace));
    port(&service.field("port"), errors);
    path(&service.field("path"), errors);
}

pub(super) fn port(at: &At<'_>, errors: &mut Errors) {
    errors.invalid_each(at, names::port_number(at.number()).iter().map(|why| format!("port is not valid: {why}")));
}

fn path(at: &At<'_>, errors: &mut Errors) {
    if matches!(at.text(), "" | "/") {
        return;
    }
    let mut letters = at.text().chars();
    if letters.next() != Some('/') {
        errors.invalid(at, "must start with a '/'");
    }
    let rest = letters.as_str();
    for (index, segment) in rest.strip_suffix('/').unwrap_or(rest).split('/').enumerate() {
        match segment {
            "" => errors.invalid(at, format!("segment[{index}] may not be empty")),
            _ => errors.invalid_each(
                at,
                names::dns1123_subdomain(segment).iter().map(|why| format!("segment[{index}]: {why}")),
            ),
        }
    }
}

fn url(at: &At<'_>, errors: &mut Errors) {
    let url = match Url::parse(at.text()) {
        Ok(url) => url,
        Err(why) => {
            return errors
                .required(at, &format!("url must be a valid URL: parse {}: {why}; {DESIRED}", quote(at.text())));
        }
    };
    if !url.scheme.eq_ignore_ascii_case("https") {
        errors.invalid_value(
            at,
            url.scheme.to_lowercase(),
            format!("'https' is the only allowed URL scheme; {DESIRED}"),
        );
    }
    if url.host.is_empty() {
        errors.invalid_value(at, "", format!("host must be specified; {DESIRED}"));
    }
    if let Some(user) = url.user {
        errors.invalid_value(at, user, "user information is not permitted in the URL");
    }
    for (part, what) in [(url.fragment, "fragments"), (url.query, "query parameters")] {
        if !part.is_empty() {
            errors.invalid_value(at, part, format!("{what} are not permitted in the URL"));
        }
    }
}

/// The parts of an RFC 3986 reference, as written. A browser's parser would repair what must be refused here.
pub(super) struct Url<'a> {
    pub(super) scheme: &'a str,
    pub(super) host: &'a str,
    user: Option<&'a str>,
    query: &'a str,
    fragment: &'a str,
}

impl<'a> Url<'a> {
    pub(super) fn parse(text: &'a str) -> Result<Self, String> {
        let (text, fragment) = text.split_once('#').unwrap_or((text, ""));
        if text.bytes().any(|byte| byte.is_ascii_control()) {
            return Err("net/url: invalid control character in URL".to_owned());
        }
        let (text, query) = text.split_once('?').unwrap_or((text, ""));
        let is_scheme = |word: &str| {
            word.starts_with(|first: char| first.is_ascii_alphabetic())
                && word.chars().all(|letter| letter.is_ascii_alphanumeric() || "+-.".contains(letter))
        };
        let (scheme, rest) = match text.split_once(':').filter(|(word, _)| !word.contains('/')) {
            None => ("", text),
            Some(("", _)) => return Err("missing protocol scheme".to_owned()),
            Some(parts) if is_scheme(parts.0) => parts,
            Some(_) => return Err("first path segment in URL cannot contain colon".to_owned()),
        };
        let authority = rest.strip_prefix("//").and_then(|rest| rest.split('/').next()).unwrap_or_default();
        let (user, host) = authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));
        match host_fault(host).or_else(|| escape_fault(rest)).or_else(|| escape_fault(fragment)) {
            Some(fault) => Err(fault),
            None => Ok(Self { scheme, host, user, query, fragment }),
        }
    }
}

fn host_fault(host: &str) -> Option<String> {
    let port = match (host.starts_with('['), host.rsplit_once(']')) {
        (true, None) => return Some("missing ']' in host".to_owned()),
        (true, Some((_, port))) => port,
        (false, _) => host.find(':').map_or("", |colon| &host[colon..]),
    };
    if !port.is_empty() && !port.strip_prefix(':').is_some_and(|port| port.bytes().all(|byte| byte.is_ascii_digit())) {
        return Some(format!("invalid port {} after host", quote(port)));
    }
    let letter = host.matches([' ', '\\', '^', '`', '{', '|', '}']).next()?;
    Some(format!("invalid character {} in host name", quote(letter)))
}

fn escape_fault(text: &str) -> Option<String> {
    let mut escapes = text.match_indices('%').map(|(start, _)| text[start..].chars().take(3).collect::<String>());
    let bad = escapes.find(|escape| escape.chars().filter(char::is_ascii_hexdigit).count() != 2)?;
    Some(format!("invalid URL escape {}", quote(&bad)))
}

/// The versions of the review that the webhook understands; `when_empty` is the detail if it names none.
pub(super) fn review_versions(list: &At<'_>, when_empty: &str, errors: &mut Errors) {
    if list.is_empty() {
        return errors.required(list, when_empty);
    }
    for (version, again) in marked(list, At::text) {
        if again {
            errors.invalid(&version, "duplicate version");
        } else {
            errors.invalid_each(&version, names::dns1035_label(version.text()));
        }
    }
    if !contains(list, "v1") && !contains(list, "v1beta1") {
        errors.invalid(list, "must include at least one of v1, v1beta1");
    }
}
