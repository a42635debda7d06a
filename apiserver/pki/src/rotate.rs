//! Replacing the three authorities by overlap, in three steps on a pki directory. Members of two successive steps
//! believe each other, so they can be restarted one by one after each (docs/security/certificates.md).
//!
//! `NAME.crt` holds every root that is believed, and the one that belongs to `NAME.key` signs. A step that was cut off
//! leaves a directory that can be used, and is finished by doing it again.

use std::path::{Path, PathBuf};

use quorate_env::Env;

use super::{AUTHORITIES, Authority, PkiError, files, write_private};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// New roots are made and believed; the old ones still sign.
    Trust,
    /// The new ones sign; the old ones are still believed.
    Sign,
    /// The old ones are believed no more.
    Retire,
}

pub fn rotate(dir: &Path, step: Step, env: &Env) -> Result<(), PkiError> {
    let mut due = Vec::new();
    for (file, name) in AUTHORITIES {
        let authority = Authority::open(dir, file, env)?;
        let next = match (authority.trusted().len() > 1, waiting_key(dir, file).exists()) {
            (false, _) => Step::Trust,
            (true, true) => Step::Sign,
            (true, false) => Step::Retire,
        };
        due.push((next, file, name, authority));
    }
    // The last is changed last, so it tells which step is not finished.
    if let Some((next, ..)) = due.last().filter(|(next, ..)| *next != step) {
        return Err(PkiError::OutOfOrder { next: format!("{next:?}").to_lowercase() });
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

pub(super) fn waiting_key(dir: &Path, file: &str) -> PathBuf {
    dir.join(format!("{file}.next.key"))
}

#[cfg(test)]
mod tests {
    use quorate_net::peer::PeerIdentity;

    use super::*;
    use crate::{Pki, Purpose, Subject};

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
