//! What a client shows in place of a password: whose it is and since when, under a key that all members share, so that any
//! of them knows it and none has to keep it.
//!
//! It is good for a while after it was made, and here for as long after it was used last. A new password, or whether users
//! are asked at all, ends it.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_env::clock::Instant;
use ring::hmac;

/// Tokens whose last use is kept here; a token beyond that is good for its first while only.
const MAX_USED: usize = 100_000;
/// Of the key under which tokens are made.
pub(crate) const SECRET_BYTES: usize = 32;

/// Whose a token is, as far as that can be told from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Bearer {
    pub(super) user: String,
    /// The revision of users and roles that gave the password.
    pub(super) since: u64,
}

/// The tokens used here lately.
#[derive(Debug)]
pub(super) struct Tokens {
    clock: Clock,
    good_for: Duration,
    used: Mutex<BTreeMap<String, Instant>>,
}

impl Tokens {
    pub(super) fn new(clock: Clock, good_for: Duration) -> Self {
        Self { clock, good_for, used: Mutex::default() }
    }

    fn wall_ms(&self) -> u64 {
        u64::try_from(self.clock.wall().as_millisecond()).unwrap_or_default()
    }

    pub(super) fn make(&self, secret: &[u8], bearer: &Bearer) -> String {
        let Bearer { user, since } = bearer;
        let said = format!("{}.{since}.{}", hex::encode(user), self.wall_ms());
        let seal = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), said.as_bytes());
        format!("{said}.{}", hex::encode(seal))
    }

    /// Whose a token is, if it is good.
    pub(super) fn read(&self, secret: &[u8], token: &str) -> Option<Bearer> {
        let (said, seal) = token.rsplit_once('.')?;
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
        hmac::verify(&key, said.as_bytes(), &hex::decode(seal).ok()?).ok()?;
        let mut parts = said.split('.');
        let user = String::from_utf8(hex::decode(parts.next()?).ok()?).ok()?;
        let since = parts.next()?.parse().ok()?;
        let made_ms: u64 = parts.next()?.parse().ok()?;
        let is_new = Duration::from_millis(self.wall_ms().saturating_sub(made_ms)) < self.good_for;
        self.use_now(token, is_new).then_some(Bearer { user, since })
    }

    /// Whether the token is still good, and then it is from now on, too.
    fn use_now(&self, token: &str, is_new: bool) -> bool {
        let now = self.clock.now();
        let mut used = self.used.lock();
        let is_good = |at: &Instant| now.saturating_duration_since(*at) < self.good_for;
        if !is_new && !used.get(token).is_some_and(is_good) {
            return false;
        }
        if used.len() >= MAX_USED && !used.contains_key(token) {
            used.retain(|_, at| is_good(at));
        }
        if used.len() < MAX_USED || used.contains_key(token) {
            used.insert(token.to_owned(), now);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_made_under_the_key_is_read() {
        let tokens = Tokens::new(Clock::real(), Duration::from_mins(1));
        let bearer = Bearer { user: "jane.doe/ü".to_owned(), since: 7 };
        let token = tokens.make(b"secret", &bearer);
        assert_eq!(tokens.read(b"secret", &token), Some(bearer));
        assert_eq!(tokens.read(b"other", &token), None);
        assert_eq!(tokens.read(b"secret", &token.replacen(".7.", ".8.", 1)), None);
        assert!(["", ".", "a.b", "é.1.2.zz"].iter().all(|text| tokens.read(b"secret", text).is_none()));
    }

    #[test]
    fn a_token_ends() {
        let tokens = Tokens::new(Clock::real(), Duration::ZERO);
        let token = tokens.make(b"secret", &Bearer { user: "a".to_owned(), since: 1 });
        assert_eq!(tokens.read(b"secret", &token), None);
    }
}
