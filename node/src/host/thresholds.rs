//! The thresholds of eviction, as `--eviction-hard` writes them: `memory.available<100Mi,nodefs.available<10%`.

use std::collections::BTreeMap;
use std::str::FromStr;

use quorate_api::quantity::{Quantity, QuantityError};

mod options;

pub use options::EvictionOptions;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Signal {
    MemoryAvailable,
    /// Of the file system that the node's directory is on.
    NodefsAvailable,
    NodefsInodesFree,
    /// Of the file system that images are on.
    ImagefsAvailable,
    ImagefsInodesFree,
    PidAvailable,
}

impl Signal {
    pub(crate) const ALL: [Self; 6] = [
        Self::MemoryAvailable,
        Self::NodefsAvailable,
        Self::NodefsInodesFree,
        Self::ImagefsAvailable,
        Self::ImagefsInodesFree,
        Self::PidAvailable,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::MemoryAvailable => "memory.available",
            Self::NodefsAvailable => "nodefs.available",
            Self::NodefsInodesFree => "nodefs.inodesFree",
            Self::ImagefsAvailable => "imagefs.available",
            Self::ImagefsInodesFree => "imagefs.inodesFree",
            Self::PidAvailable => "pid.available",
        }
    }
}

impl FromStr for Signal {
    type Err = ThresholdError;

    fn from_str(name: &str) -> Result<Self, ThresholdError> {
        let signal = Self::ALL.into_iter().find(|signal| signal.name() == name);
        signal.ok_or_else(|| ThresholdError::Signal { name: name.to_owned() })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Least {
    Amount(i64),
    /// Of all there is, in ten-thousandths.
    Share(i64),
}

const WHOLE: i64 = 10_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Thresholds(BTreeMap<Signal, Least>);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ThresholdError {
    #[error("invalid threshold {0:?} (examples: memory.available<100Mi, nodefs.available<10%)")]
    Form(String),
    #[error("{name}: there is no such signal; there are {}", Signal::ALL.map(Signal::name).join(", "))]
    Signal { name: String },
    #[error("{0}: it is given twice")]
    Twice(&'static str),
    #[error("{signal}: invalid percentage {text:?}: expected 0% to 100%")]
    Share { signal: &'static str, text: String },
    #[error("{signal}: invalid quantity {text:?}: {source}")]
    Amount { signal: &'static str, text: String, source: QuantityError },
    #[error("{signal}: {text:?} must be more than nothing")]
    Nothing { signal: &'static str, text: String },
}

impl Default for Thresholds {
    /// Upstream's.
    fn default() -> Self {
        Self(BTreeMap::from([
            (Signal::MemoryAvailable, Least::Amount(100 << 20)),
            (Signal::NodefsAvailable, Least::Share(1000)),
            (Signal::NodefsInodesFree, Least::Share(500)),
            (Signal::ImagefsAvailable, Least::Share(1500)),
            (Signal::ImagefsInodesFree, Least::Share(500)),
        ]))
    }
}

impl FromStr for Thresholds {
    type Err = ThresholdError;

    /// In the place of all defaults; nothing is watched for with the empty text.
    fn from_str(text: &str) -> Result<Self, ThresholdError> {
        let mut all = BTreeMap::new();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let (name, value) = part.split_once('<').ok_or_else(|| ThresholdError::Form(part.to_owned()))?;
            let signal: Signal = name.trim().parse()?;
            if all.insert(signal, least(signal.name(), value.trim())?).is_some() {
                return Err(ThresholdError::Twice(signal.name()));
            }
        }
        Ok(Self(all))
    }
}

fn least(signal: &'static str, text: &str) -> Result<Least, ThresholdError> {
    if let Some(share) = text.strip_suffix('%') {
        let share = Quantity::parse(share).ok().map(|share| share.scaled_value(-2));
        let share = share.filter(|share| (0..=WHOLE).contains(share));
        return share.map(Least::Share).ok_or_else(|| ThresholdError::Share { signal, text: text.to_owned() });
    }
    let amount =
        Quantity::parse(text).map_err(|source| ThresholdError::Amount { signal, text: text.to_owned(), source })?;
    if amount.is_zero() || amount.is_negative() {
        return Err(ThresholdError::Nothing { signal, text: text.to_owned() });
    }
    Ok(Least::Amount(amount.value()))
}

impl Thresholds {
    /// What has to be left of `whole`. As upstream has it, 0 % and 100 % ask for nothing.
    pub fn least(&self, signal: Signal, whole: i64) -> i64 {
        match self.0.get(&signal) {
            Some(Least::Amount(amount)) => *amount,
            Some(Least::Share(share)) if *share < WHOLE => {
                let least = i128::from(whole) * i128::from(*share) / i128::from(WHOLE);
                i64::try_from(least).unwrap_or(i64::MAX)
            }
            Some(Least::Share(_)) | None => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thresholds_are_read_as_kubelet_writes_them() {
        let told: Thresholds = "memory.available<100Mi,nodefs.available<10%, nodefs.inodesFree<5% ,\
                                imagefs.available<15%,imagefs.inodesFree<5%"
            .parse()
            .unwrap();
        assert_eq!(told, Thresholds::default());
        let own: Thresholds = "memory.available<1.5Gi,nodefs.available<2.5%,pid.available<100%".parse().unwrap();
        let least = |signal, whole| own.least(signal, whole);
        assert_eq!(least(Signal::MemoryAvailable, 1), 3 << 29);
        assert_eq!(least(Signal::NodefsAvailable, 1_000_000), 25_000);
        assert_eq!([least(Signal::PidAvailable, 1_000_000), least(Signal::ImagefsAvailable, 1_000_000)], [0, 0]);
        assert_eq!("".parse::<Thresholds>().unwrap().least(Signal::MemoryAvailable, 1), 0);
    }

    #[test]
    fn what_cannot_be_read_is_named_by_its_signal() {
        let told = |text: &str| text.parse::<Thresholds>().unwrap_err().to_string();
        let signals = "memory.available, nodefs.available, nodefs.inodesFree, imagefs.available, imagefs.inodesFree, \
                       pid.available";
        assert_eq!(
            [
                told("memory.available"),
                told("memory.free<100Mi"),
                told("nodefs.available<10%,nodefs.available<5%"),
                told("nodefs.available<101%"),
                told("imagefs.available<-1%"),
                told("imagefs.inodesFree<x%"),
                told("memory.available<100MM"),
                told("memory.available<0"),
            ],
            [
                "invalid threshold \"memory.available\" (examples: memory.available<100Mi, nodefs.available<10%)"
                    .to_owned(),
                format!("memory.free: there is no such signal; there are {signals}"),
                "nodefs.available: it is given twice".to_owned(),
                "nodefs.available: invalid percentage \"101%\": expected 0% to 100%".to_owned(),
                "imagefs.available: invalid percentage \"-1%\": expected 0% to 100%".to_owned(),
                "imagefs.inodesFree: invalid percentage \"x%\": expected 0% to 100%".to_owned(),
                format!("memory.available: invalid quantity \"100MM\": {}", QuantityError::Suffix),
                "memory.available: \"0\" must be more than nothing".to_owned(),
            ]
        );
    }
}
