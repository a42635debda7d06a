//! Replaces the three CAs, or the token key, by overlap, in three steps on a PKI directory. Members of two successive steps
//! trust each other, so they can be restarted one by one after each (docs/security/certificates.md).
//!
//! `NAME.crt` holds every trusted root, and the one that belongs to `NAME.key` signs; `sa.pub` and `sa.key` do the same for
//! tokens. An interrupted step leaves a directory that can be used, and is finished by doing it again.

use std::path::{Path, PathBuf};

use quorate_env::Env;

use super::token_key::{self, TokenKeys};
use super::{AUTHORITIES, Authority, PkiError, files, write_private};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// New keys are made and trusted; the old ones still sign.
    Trust,
    /// The new ones sign; the old ones are still trusted.
    Sign,
    /// The old ones are no longer trusted.
    Retire,
}

impl Step {
    /// The step that is due for the key `file`.
    fn due(dir: &Path, file: &str, trusts_several: bool) -> Self {
        match (trusts_several, waiting_key(dir, file).exists()) {
            (false, _) => Self::Trust,
            (true, true) => Self::Sign,
            (true, false) => Self::Retire,
        }
    }

    fn expect(self, due: Self) -> Result<(), PkiError> {
        if self == due { Ok(()) } else { Err(PkiError::OutOfOrder { next: format!("{due:?}").to_lowercase() }) }
    }
}

pub fn rotate(dir: &Path, step: Step, env: &Env) -> Result<(), PkiError> {
    let mut due = Vec::new();
    for (file, name) in AUTHORITIES {
        let authority = Authority::open(dir, file, env)?;
        let next = Step::due(dir, file, authority.trusted().len() > 1);
        due.push((next, file, name, authority));
    }
    // The last is changed last, so it tells which step is not finished.
    if let Some((next, ..)) = due.last() {
        step.expect(*next)?;
    }
    for (_, file, name, authority) in due.into_iter().filter(|(next, ..)| *next == step) {
        let roots = dir.join(format!("{file}.crt"));
        match step {
            Step::Trust => {
                // Under a name of its own, for verifiers look for a certificate's issuer by name.
                let (root, key) =
                    Authority::generate(&format!("{name}-{}", env.random.suffix(5)), env.clock.wall(), env)?;
                write_private(&waiting_key(dir, file), key.as_bytes(), env)?;
                write_private(&roots, format!("{}{root}", authority.pem()).as_bytes(), env)?;
            }
            Step::Sign => files::rename(&waiting_key(dir, file), &dir.join(format!("{file}.key")))?,
            Step::Retire => {
                super::extend::forget_superseded(dir, file, authority.certificate(), env)?;
                write_private(&roots, super::authority::pem_of(authority.certificate()).as_bytes(), env)?;
            }
        }
    }
    Ok(())
}

/// Apart from the CAs, because it ends tokens that nothing renews.
pub fn rotate_token_key(dir: &Path, step: Step, env: &Env) -> Result<(), PkiError> {
    let keys = TokenKeys::open(dir)?;
    step.expect(Step::due(dir, "sa", keys.others().next().is_some()))?;

    match step {
        Step::Trust => {
            let (private, public) = token_key::generate()?;
            write_private(&waiting_key(dir, "sa"), private.as_bytes(), env)?;
            keys.trust(dir, &public, env)
        }
        Step::Sign => files::rename(&waiting_key(dir, "sa"), &dir.join(token_key::PRIVATE)),
        Step::Retire => keys.retire_others(dir, env),
    }
}

pub(super) fn waiting_key(dir: &Path, file: &str) -> PathBuf {
    dir.join(format!("{file}.next.key"))
}

#[cfg(test)]
mod tests {
    use quorate_net::peer::PeerIdentity;

    use super::*;
    use crate::{Pki, Purpose, Subject};

    #[test]
    fn the_token_key_rotates_in_order_and_an_interrupted_step_is_repeated() {
        let (env, home) = (Env::real(), tempfile::tempdir().unwrap());
        let dir = home.path().join("pki");
        let first = Pki::create(&dir, &env).unwrap();
        let take = |step| {
            rotate_token_key(&dir, step, &env).map_err(|error| error.to_string())?;
            let keys = TokenKeys::open(&dir).unwrap();
            Ok::<_, String>((keys.signing.id() == first.tokens().id(), keys.trusted.len(), keys.retired.len()))
        };
        // The trusted keys are written last.
        let interrupt = |step| {
            let before = std::fs::read(dir.join("sa.pub")).unwrap();
            take(step).unwrap();
            std::fs::write(dir.join("sa.pub"), before).unwrap();
        };

        interrupt(Step::Trust);
        assert_eq!(take(Step::Sign).unwrap_err(), "the next step of the rotation is `trust`");
        assert_eq!(take(Step::Trust), Ok((true, 2, 0)));
        assert_eq!(take(Step::Retire).unwrap_err(), "the next step of the rotation is `sign`");
        assert_eq!(take(Step::Sign), Ok((false, 2, 0)));
        interrupt(Step::Retire);
        assert_eq!(take(Step::Retire), Ok((false, 1, 1)));

        assert_eq!([Step::Trust, Step::Sign, Step::Retire].map(take)[2], Ok((false, 1, 2)));
        assert_eq!(Pki::open(&dir, &env).unwrap().ca_hash(), first.ca_hash());
    }

    #[test]
    fn members_of_successive_steps_believe_each_other() {
        let (env, home) = (Env::real(), tempfile::tempdir().unwrap());
        let dir = home.path().join("pki");
        let mut states = vec![Pki::create(&dir, &env).unwrap()];
        for (step, name, early) in [
            (Step::Trust, "trust", Step::Sign),
            (Step::Sign, "sign", Step::Retire),
            (Step::Retire, "retire", Step::Trust),
        ] {
            assert_eq!(
                rotate(&dir, early, &env).unwrap_err().to_string(),
                format!("the next step of the rotation is `{name}`")
            );
            rotate(&dir, step, &env).unwrap();
            states.push(Pki::open(&dir, &env).unwrap());
        }
        for authority in [Pki::cluster, Pki::peer, Pki::front_proxy] {
            let believes = |one: &Pki, other: &Pki| {
                let leaf = authority(other).issue(&Subject::new("m"), Purpose::Peer, &[], &env).unwrap();
                let does = PeerIdentity::new(authority(one).pem(), &leaf.certificate, &leaf.key, &env.clock).is_ok();
                assert_eq!(one.trusts(&other.ca_hash()), does);
                if does { 'x' } else { '.' }
            };
            let table: Vec<String> =
                states.iter().map(|one| states.iter().map(|other| believes(one, other)).collect()).collect();
            assert_eq!(table, ["xx..", "xxxx", "xxxx", "..xx"]);
        }
    }
}
