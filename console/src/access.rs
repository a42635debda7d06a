//! Which requests are answered at all. Pure.
//!
//! The token keeps out other users of the machine and other web pages. It is the first segment of every path and not a
//! cookie, because browsers send a host's cookies to all its ports. The `Host` check defeats DNS rebinding.

use std::fmt;
use std::net::IpAddr;

use http::uri::Authority;
use http::{Method, Request, StatusCode};
use quorate_env::Random;

const TOKEN_BYTES: usize = 16;

pub(crate) type Refusal = (StatusCode, String);

pub(crate) struct Token(String);

impl Token {
    pub(crate) fn new(random: &Random) -> Self {
        let mut bytes = [0; TOKEN_BYTES];
        random.fill(&mut bytes);
        Self(format!("{:032x}", u128::from_be_bytes(bytes)))
    }

    /// Takes the same time wherever the first difference is.
    fn matches(&self, given: &str) -> bool {
        let differences = self.0.bytes().zip(given.bytes()).fold(0, |all, (own, other)| all | (own ^ other));
        self.0.len() == given.len() && std::hint::black_box(differences) == 0
    }

    /// The path after the token: empty, or beginning with a slash.
    pub(crate) fn admit<'a, B>(&self, request: &'a Request<B>) -> Result<&'a str, Refusal> {
        let refuse = |code, message: &str| Err((code, message.to_owned()));
        let host = request.headers().get(http::header::HOST).and_then(|host| host.to_str().ok());
        if !host.is_some_and(is_loopback) {
            return refuse(StatusCode::FORBIDDEN, "The console answers only to localhost and loopback addresses.");
        }
        let path = request.uri().path().strip_prefix('/').unwrap_or_default();
        let (given, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
        if !self.matches(given) {
            let message =
                "Missing or wrong token. Open the URL that `quorate console` printed; each start has a new one.";
            return refuse(StatusCode::FORBIDDEN, message);
        }
        if request.method() != Method::GET {
            return refuse(StatusCode::METHOD_NOT_ALLOWED, "The console is read-only. Make changes with kubectl.");
        }
        Ok(rest)
    }
}

impl fmt::Display for Token {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// With any port, since `ssh -L` may forward from another one.
fn is_loopback(host: &str) -> bool {
    let Ok(authority) = host.parse::<Authority>() else { return false };
    let name = authority.host();
    name.eq_ignore_ascii_case("localhost")
        || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_names_are_hosts_of_the_console() {
        for host in ["127.0.0.1:8001", "127.0.0.1", "localhost:9", "LOCALHOST", "[::1]:8001"] {
            assert!(is_loopback(host), "{host}");
        }
        for host in ["", "example.com", "localhost.example.com", "127.0.0.1.example.com:80", "0.0.0.0:80", "[::]:80"] {
            assert!(!is_loopback(host), "{host}");
        }
    }

    #[test]
    fn only_the_whole_token_matches() {
        let token = Token::new(&Random::seeded(1));
        assert!(token.0.len() == 32 && token.matches(&token.0));
        for other in ["", &token.0[..31], &format!("{token}0"), &Token::new(&Random::seeded(2)).0] {
            assert!(!token.matches(other), "{other}");
        }
    }
}
