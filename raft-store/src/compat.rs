//! Released items that the product no longer uses.

use quorate_env::Random;

use crate::backup::{BackupError, Restore, Restored, restore_sealed};
use crate::state::encryption::Sealing;

/// Make a member's store from backups that are not encrypted. Blocks its thread.
#[deprecated(note = "use `restore_sealed`")]
pub fn restore(restore: &Restore, random: &Random) -> Result<Restored, BackupError> {
    restore_sealed(restore, &|_, _| Err("no keys were given".to_owned()), &Sealing::default(), random)
}
