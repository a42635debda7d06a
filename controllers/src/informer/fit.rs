//! Where a free volume or a waiting claim stands in the index by which each finds the other.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use super::labels::required_by_json;
use crate::objects::Projected;
use crate::objects::persistent::{PersistentVolume, PersistentVolumeClaim};

const ACCESS_MODES: [&str; 4] = ["ReadWriteOnce", "ReadOnlyMany", "ReadWriteMany", "ReadWriteOncePod"];
const MODE_SETS: u8 = 1 << ACCESS_MODES.len();

/// What partners must agree on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Shelf {
    class: String,
    attributes_class: String,
    is_block: bool,
    /// One bit for each of [`ACCESS_MODES`].
    modes: u8,
    /// One that the claim's selector requires. A volume stands on a shelf for each of its labels, and on one for none.
    label: Option<(String, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fit {
    pub(crate) shelf: Shelf,
    /// Negated for a claim, so that both sides find the closest partner first.
    pub(crate) bytes: i64,
    /// Spreads those of one size evenly.
    pub(crate) position: u64,
}

pub(crate) fn position_of(name: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(name)
}

fn mode_bits(modes: &[String]) -> u8 {
    ACCESS_MODES.iter().fold(0, |bits, mode| bits << 1 | u8::from(modes.iter().any(|own| own == mode)))
}

impl Shelf {
    pub(crate) fn of_claim(claim: &PersistentVolumeClaim) -> Self {
        let required = claim.spec.selector.as_ref().map_or_default(required_by_json);
        Self {
            class: claim.class().unwrap_or_default().to_owned(),
            attributes_class: claim.spec.volume_attributes_class_name.clone(),
            is_block: claim.spec.is_block(),
            modes: mode_bits(&claim.spec.access_modes),
            label: required.first().map(|&(key, value)| (key.to_owned(), value.to_owned())),
        }
    }

    pub(crate) fn of_volume(volume: &PersistentVolume) -> impl Iterator<Item = Self> {
        volume.labels().clone().into_iter().map(Some).chain([None]).map(|label| Self {
            class: volume.class().to_owned(),
            attributes_class: volume.spec.volume_attributes_class_name.clone(),
            is_block: volume.spec.is_block(),
            modes: mode_bits(&volume.spec.access_modes),
            label,
        })
    }

    /// Itself included.
    pub(crate) fn with_more_modes(self) -> impl Iterator<Item = Self> {
        let own = self.modes;
        (0..MODE_SETS).filter(move |modes| modes & own == own).map(move |modes| Self { modes, ..self.clone() })
    }

    /// Itself included.
    pub(crate) fn with_fewer_modes(self) -> impl Iterator<Item = Self> {
        let own = self.modes;
        (0..MODE_SETS).filter(move |modes| modes & own == *modes).map(move |modes| Self { modes, ..self.clone() })
    }
}
