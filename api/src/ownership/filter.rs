//! What comes to be owned through a door.

use super::FieldSet;

/// A door lets only some fields through; nobody comes to own the others there.
#[derive(Clone, Copy, Debug)]
pub enum Filter<'a> {
    All,
    /// Without these and what is below them.
    AllBut(&'a FieldSet),
}

impl Filter<'_> {
    pub(super) fn of(self, mut set: FieldSet) -> FieldSet {
        if let Self::AllBut(reset) = self {
            set.prune(reset);
        }
        set
    }
}
