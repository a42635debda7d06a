//! URLs as Go reads them, refused in its words.

use crate::quote::quote;

/// The parts of an RFC 3986 reference, as written. A browser's parser would repair what must be refused here.
#[derive(Debug)]
pub struct Url<'a> {
    pub scheme: &'a str,
    pub host: &'a str,
    pub path: &'a str,
    pub user: Option<&'a str>,
    pub query: &'a str,
    pub fragment: &'a str,
}

impl<'a> Url<'a> {
    pub fn parse(text: &'a str) -> Result<Self, String> {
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
        let path = rest.strip_prefix("//").map_or(rest, |rest| &rest[authority.len()..]);
        match host_fault(host).or_else(|| escape_fault(rest)).or_else(|| escape_fault(fragment)) {
            Some(fault) => Err(fault),
            None => Ok(Self { scheme, host, path, user, query, fragment }),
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
