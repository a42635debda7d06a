//! Values sealed at rest, between the store and its disks (`state`, `log`), so that nothing above knows of it and every member
//! may have keys of its own. Why it stands there: docs/decisions/0010.
//!
//! A sealed value names its key and is bound to the place where it is stored. Keys of the store stay clear. Start at
//! [`Sealer`]; `key` is the one with a key of its own.

pub(crate) mod key;
pub(crate) mod log;
pub(crate) mod register;
pub(crate) mod state;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bincode::{Decode, Encode};
use parking_lot::RwLock;
use quorate_env::Random;

use crate::disk::record::escaped_bound;
use crate::disk::{DiskError, Family};
use crate::state::etcd::access;
pub use key::{NoSealKey, SealKey};

const ID_BYTES: usize = 8;
const NONCE_BYTES: usize = 12;
const TAG_BYTES: usize = 16;
/// What a sealed value is longer by.
const OVERHEAD: usize = ID_BYTES + NONCE_BYTES + TAG_BYTES;
/// Keys that were let go stay in memory for snapshots and checkpoints that are under way: so many of them.
const FORMER_KEYS: usize = 64;

/// Comes only once for all that is sealed by one member's keys.
pub type SealNonce = [u8; NONCE_BYTES];
/// Proves that a value is what was sealed.
pub type SealTag = [u8; TAG_BYTES];

/// Tells a key from all others, for good, and says nothing else about it. It stands with each value that the key has sealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct KeyId(pub u64);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Where the user has given a key. Only such a key outlives the machines, so only it may be needed for a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySource {
    KeyFile,
    RecoveryKey,
    Configuration,
}

/// Seals values with one key.
///
/// Applies and reads wait for it, so it works with what it has in memory and asks nobody. Where the key is kept by a service
/// elsewhere, that is asked before the store is opened: to wrap a new data key, whose wrapped form is kept beside the store,
/// or to unwrap the one that is there. The sealer then has the data key.
pub trait Sealer: fmt::Debug + Send + Sync + 'static {
    fn id(&self) -> KeyId;
    /// Seal `value` for the `place` where it is stored.
    fn seal(&self, nonce: SealNonce, place: &[u8], value: &mut [u8]) -> Result<SealTag, SealError>;
    /// The way back; refused if anything is not as it was.
    fn open(&self, nonce: SealNonce, place: &[u8], value: &mut [u8], tag: SealTag) -> Result<(), SealError>;
    /// For a key that may seal backups directly: what they must carry for it to be found again, its wrapped form or no bytes.
    fn for_backups(&self) -> Option<&[u8]> {
        None
    }
    /// None for a key that was generated on a member.
    fn source(&self) -> Option<KeySource> {
        None
    }
    /// An X25519 key that is derived from this one, so that other members can encrypt for it.
    fn private_key(&self) -> Option<&[u8; 32]> {
        None
    }
}

/// A value is too long to be sealed, or was not sealed so.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a value cannot be encrypted or decrypted")]
pub struct SealError;

/// What a member seals, and with what. Without any rule, what is sealed is written clear again.
#[derive(Clone, Debug, Default)]
pub struct Sealing {
    /// For each key of the store the first one that fits counts. The first sealer is also for what may hold any value, as
    /// entries of the log do: what needs the most care comes first.
    pub rules: Vec<SealRule>,
    /// What these have sealed can be read, too.
    pub retired: Vec<Arc<dyn Sealer>>,
}

/// Who seals the values of keys that begin with a prefix; the empty one stands for all.
#[derive(Clone, Debug)]
pub struct SealRule {
    pub prefix: Vec<u8>,
    /// None keeps them clear, whatever later rules say.
    pub sealer: Option<Arc<dyn Sealer>>,
}

impl Sealing {
    /// The first key seals what begins with one of the prefixes; what any of them has sealed can be read.
    pub fn with_keys(keys: Vec<SealKey>, prefixes: Vec<Vec<u8>>) -> Self {
        let retired: Vec<Arc<dyn Sealer>> = keys.into_iter().map(|key| Arc::new(key) as Arc<dyn Sealer>).collect();
        let first = retired.first().cloned();
        let rule = |prefix| Some(SealRule { prefix, sealer: Some(first.clone()?) });
        Self { rules: prefixes.into_iter().filter_map(rule).collect(), retired }
    }

    /// It says nothing at all; a store that is opened so cannot begin to seal while it runs.
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty() && self.retired.is_empty()
    }

    fn in_use(&self) -> impl Iterator<Item = &Arc<dyn Sealer>> {
        self.rules.iter().filter_map(|rule| rule.sealer.as_ref())
    }

    pub fn sealers(&self) -> impl Iterator<Item = &Arc<dyn Sealer>> {
        self.in_use().chain(&self.retired)
    }
}

/// Why a running store goes on sealing as before.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResealError {
    #[error("key {0} is still needed: keep it, after the active key, until re-encryption is complete")]
    Needed(KeyId),
    #[error("the store was opened without encryption at rest: restart it")]
    NotSealing,
    #[error("the new keys cannot be put on record: {0}")]
    Disk(String),
}

/// Seals and opens what is stored, as [`Sealing`] says.
#[derive(Debug)]
pub(crate) struct Seals {
    now: RwLock<InForce>,
    /// Nonces are this and a count, so that none comes twice: with a random one for each, that would happen at some time.
    nonce_base: u64,
    sealed: AtomicU64,
}

#[derive(Debug)]
struct InForce {
    sealing: Sealing,
    /// The rules' prefixes as they begin the keys of family `old`.
    escaped: Vec<Vec<u8>>,
    /// The latest first; none before the first change.
    former: Option<Vec<Arc<dyn Sealer>>>,
}

impl InForce {
    fn new(sealing: Sealing, former: Option<Vec<Arc<dyn Sealer>>>) -> Self {
        let escaped = sealing.rules.iter().map(|rule| escaped_bound(&rule.prefix)).collect();
        Self { sealing, escaped, former }
    }

    fn known(&self) -> impl Iterator<Item = &Arc<dyn Sealer>> {
        self.sealing.sealers().chain(self.former.iter().flatten())
    }
}

impl Seals {
    pub(crate) fn new(sealing: Sealing, random: &Random) -> Self {
        Self { now: RwLock::new(InForce::new(sealing, None)), nonce_base: random.u64(), sealed: AtomicU64::new(0) }
    }

    pub(crate) fn sealing(&self) -> Sealing {
        self.now.read().sealing.clone()
    }

    pub(crate) fn change(&self, sealing: Sealing) {
        let mut now = self.now.write();
        let mut seen = std::collections::BTreeSet::new();
        let former = now.known().filter(|sealer| seen.insert(sealer.id())).take(FORMER_KEYS).cloned().collect();
        *now = InForce::new(sealing, Some(former));
    }

    fn has_changed(&self) -> bool {
        self.now.read().former.is_some()
    }

    /// Who seals what may hold any value; nobody if nothing is to be sealed.
    pub(crate) fn first(&self) -> Option<Arc<dyn Sealer>> {
        self.now.read().sealing.in_use().next().cloned()
    }

    /// Who seals a record, if it is to be sealed.
    fn sealer_for(&self, family: Family, key: &[u8]) -> Option<Arc<dyn Sealer>> {
        let now = self.now.read();
        let mut rules = now.sealing.rules.iter();
        let rule = match family {
            Family::Current => rules.find(|rule| key.starts_with(&rule.prefix)),
            Family::Old => rules.zip(&now.escaped).find(|(_, prefix)| key.starts_with(prefix)).map(|(rule, _)| rule),
            // Replies, which may hold any value.
            Family::Dedup => rules.find(|rule| rule.sealer.is_some()),
            Family::Meta if access::is_secret(key) => rules.find(|rule| rule.sealer.is_some()),
            Family::Revisions | Family::Meta | Family::Counters | Family::Expiry => None,
        };
        rule?.sealer.clone()
    }

    fn nonce(&self) -> SealNonce {
        let count = self.sealed.fetch_add(1, Ordering::Relaxed);
        let nonce = (u128::from(self.nonce_base) << 32).wrapping_add(u128::from(count)).to_le_bytes();
        nonce.first_chunk().copied().unwrap_or_default()
    }

    /// Append `clear`, sealed for `place`.
    pub(crate) fn seal(
        &self,
        sealer: &dyn Sealer,
        place: &[u8],
        clear: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), DiskError> {
        let nonce = self.nonce();
        out.reserve(OVERHEAD + clear.len());
        out.extend_from_slice(&sealer.id().0.to_be_bytes());
        out.extend_from_slice(&nonce);
        let begin = out.len();
        out.extend_from_slice(clear);
        let tag = sealer.seal(nonce, place, &mut out[begin..]);
        let tag = tag.map_err(|_too_long| DiskError::Io("a value is too long to be encrypted".to_owned()))?;
        out.extend_from_slice(&tag);
        Ok(())
    }

    /// Append what was sealed for `place`.
    fn open(&self, place: &[u8], sealed: &[u8], out: &mut Vec<u8>) -> Result<(), DiskError> {
        let id = id_of(sealed).ok_or_else(damaged)?;
        let sealer = self.now.read().known().find(|sealer| sealer.id() == id).cloned();
        let sealer =
            sealer.ok_or_else(|| DiskError::Corrupt(format!("a value is encrypted with the unknown key {id}")))?;
        open(&*sealer, place, sealed, out)
    }
}

fn damaged() -> DiskError {
    DiskError::Corrupt("an encrypted value fails its integrity check".to_owned())
}

/// Append what `sealer` has sealed for `place`.
pub(crate) fn open(sealer: &dyn Sealer, place: &[u8], sealed: &[u8], out: &mut Vec<u8>) -> Result<(), DiskError> {
    let (_id, rest) = sealed.split_first_chunk::<ID_BYTES>().ok_or_else(damaged)?;
    let (nonce, rest) = rest.split_first_chunk::<NONCE_BYTES>().ok_or_else(damaged)?;
    let (value, tag) = rest.split_last_chunk::<TAG_BYTES>().ok_or_else(damaged)?;
    let begin = out.len();
    out.extend_from_slice(value);
    sealer.open(*nonce, place, &mut out[begin..], *tag).map_err(|_forged| damaged())
}

/// The key that something was sealed with.
pub(crate) fn id_of(sealed: &[u8]) -> Option<KeyId> {
    sealed.first_chunk::<ID_BYTES>().copied().map(u64::from_be_bytes).map(KeyId)
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;

    pub(crate) fn seals(keys: &[u8], prefixes: &[&str]) -> Seals {
        let prefixes = prefixes.iter().map(|prefix| prefix.as_bytes().to_vec()).collect();
        let keys = keys.iter().map(|number| key::tests::key(*number)).collect();
        Seals::new(Sealing::with_keys(keys, prefixes), &Random::seeded(1))
    }

    fn sealed(seals: &Seals, place: &[u8], clear: &[u8]) -> Vec<u8> {
        let mut sealed = Vec::new();
        seals.seal(&*seals.first().unwrap(), place, clear, &mut sealed).unwrap();
        sealed
    }

    proptest! {
        #[test]
        fn what_is_sealed_opens_at_its_place_only(
            place: Vec<u8>, other: Vec<u8>, clear: Vec<u8>, at: proptest::sample::Index,
        ) {
            let (one, two) = (seals(&[1, 2], &[""]), seals(&[2, 1], &[""]));
            let mut sealed = sealed(&one, &place, &clear);
            prop_assert_eq!(sealed.len(), clear.len() + OVERHEAD);
            let mut opened = b"before".to_vec();
            two.open(&place, &sealed, &mut opened).unwrap();
            prop_assert_eq!(&opened, &[b"before", &clear[..]].concat());
            prop_assert!(place == other || two.open(&other, &sealed, &mut Vec::new()).is_err());
            prop_assert!(seals(&[3], &[""]).open(&place, &sealed, &mut Vec::new()).is_err());
            let at = at.index(sealed.len());
            sealed[at] ^= 1;
            prop_assert!(two.open(&place, &sealed, &mut Vec::new()).is_err());
        }
    }

    #[test]
    fn the_first_rule_that_fits_chooses() {
        let rule = |prefix: &str, number| SealRule {
            prefix: prefix.as_bytes().to_vec(),
            sealer: Some(Arc::new(key::tests::key(number))),
        };
        let rules = vec![rule("secrets/", 1), rule("s", 2), rule("secrets/b", 3)];
        let seals = Seals::new(Sealing { rules, retired: Vec::new() }, &Random::seeded(1));
        let chosen = |family, key: &[u8]| seals.sealer_for(family, key).map(|sealer| sealer.id());
        let [first, second] = [1, 2].map(|number| Some(key::tests::key(number).id()));
        for (key, wanted) in [("secrets/b", first), ("services/b", second), ("pods/b", None)] {
            let old = crate::disk::record::old_key(key.as_bytes(), crate::model::Revision(3));
            assert_eq!([chosen(Family::Current, key.as_bytes()), chosen(Family::Old, &old)], [wanted; 2], "{key}");
        }
        assert_eq!([chosen(Family::Dedup, b"any"), chosen(Family::Meta, b"secrets/b")], [first, None]);
        assert_eq!([&b"etcd-access"[..], b"etcd-user/root"].map(|key| chosen(Family::Meta, key)), [first; 2]);
    }

    #[test]
    fn no_nonce_comes_twice() {
        let seals = seals(&[1], &[""]);
        let mut nonces = std::collections::BTreeSet::new();
        for count in [0, u64::from(u32::MAX) - 2, u64::from(u32::MAX) + 7] {
            seals.sealed.store(count, Ordering::Relaxed);
            for _ in 0..5 {
                assert!(nonces.insert(sealed(&seals, b"", b"")[ID_BYTES..ID_BYTES + NONCE_BYTES].to_vec()));
            }
        }
    }
}
