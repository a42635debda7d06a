//! Which keys a data directory needs. Kept clear beside the log, so that a missing key is named before anything is read.

use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use sha2::{Digest, Sha256};

use super::{KeyId, SealRule, Sealing};
use crate::disk::log::{LogDisk, LogOp};
use crate::disk::{DiskError, envelope};

const REGISTER: &str = "seals";

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Register {
    /// Ids of the keys that something may be sealed with.
    keys: BTreeSet<KeyId>,
    /// All is sealed as was asked for then; 0 while it is not.
    complete: u64,
}

/// Raised where this version seals what earlier ones left clear: users and the secret of tokens since 2.
const SEALED_SINCE: u8 = 2;

/// Tells what is asked for from anything else.
fn fingerprint(sealing: &Sealing) -> u64 {
    let mut digest = Sha256::new();
    digest.update([SEALED_SINCE]);
    let mut last = None;
    for SealRule { prefix, sealer } in &sealing.rules {
        let id = sealer.as_ref().map_or(KeyId(0), |sealer| sealer.id());
        if last.replace(id) != Some(id) {
            digest.update(id.0.to_be_bytes());
        }
        digest.update((prefix.len() as u64).to_be_bytes());
        digest.update(prefix);
    }
    u64::from_be_bytes(digest.finalize().first_chunk().copied().unwrap_or_default()) | 1
}

/// What may be sealed with from now on.
fn in_use(sealing: &Sealing) -> impl Iterator<Item = KeyId> {
    sealing.in_use().map(|sealer| sealer.id())
}

impl Register {
    pub(crate) fn load(log: &dyn LogDisk) -> Result<Self, DiskError> {
        log.meta(REGISTER)?.map_or_else(|| Ok(Self::default()), |sealed| envelope::open(&sealed))
    }

    /// A key that is needed and not there, by its id.
    pub(crate) fn missing(&self, sealing: &Sealing) -> Option<KeyId> {
        self.keys.iter().find(|id| !sealing.sealers().any(|sealer| sealer.id() == **id)).copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Nothing needs to be sealed anew.
    pub(crate) fn is_complete(&self, sealing: &Sealing) -> bool {
        let is_clear = sealing.in_use().next().is_none() && self.keys.is_empty();
        is_clear || self.complete == fingerprint(sealing)
    }

    /// Before anything is sealed so.
    pub(crate) fn begin(mut self, sealing: &Sealing) -> Self {
        if !self.is_complete(sealing) {
            self.complete = 0;
        }
        self.keys.extend(in_use(sealing));
        self
    }

    /// Once all is sealed as it should be.
    pub(crate) fn end(sealing: &Sealing) -> Self {
        Self { keys: in_use(sealing).collect(), complete: fingerprint(sealing) }
    }

    pub(crate) fn write(&self) -> LogOp {
        LogOp::Meta { name: REGISTER, value: envelope::seal(self) }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Sealer;
    use super::super::key::tests::key;
    use super::super::tests::seals;
    use super::*;

    #[test]
    fn it_knows_which_keys_are_needed_and_when_all_is_done() {
        let sealing = |keys: &[u8], prefixes: &[&str]| seals(keys, prefixes).sealing();
        let (first, second) = (sealing(&[1], &["a"]), sealing(&[2, 1], &["a"]));
        let register = Register::default();
        assert!(register.missing(&Sealing::default()).is_none() && !register.is_complete(&first));
        let register = Register::end(&first).begin(&first);
        assert!(register.is_complete(&first));
        assert!(!register.is_complete(&sealing(&[1], &["a", "b"])));
        assert_eq!(register.missing(&Sealing::default()), Some(key(1).id()));
        let register = register.begin(&second);
        assert!(!register.is_complete(&second));
        assert_eq!(register.missing(&sealing(&[2], &["a"])), Some(key(1).id()));
        let register = Register::end(&second);
        assert!(register.missing(&sealing(&[2], &["a"])).is_none());
        let clear = Register::end(&sealing(&[2], &[]));
        assert!(clear.is_empty() && clear.is_complete(&Sealing::default()));
    }
}
