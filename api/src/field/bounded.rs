//! All errors of an object, up to a size. A body of 3 MB can have a million, and each may show the whole of it.

use super::{FieldError, FieldPath};
use crate::codec::Extent;

/// Of the texts of the errors that one rule gathers: some ten thousand of the usual ones.
pub const MAX_ERROR_BYTES: usize = 1 << 20;

/// Beyond [`MAX_ERROR_BYTES`] one last error says that there are more, so that no filter makes the object valid.
#[derive(Clone, Debug, Default)]
pub struct BoundedErrors {
    found: Vec<FieldError>,
    bytes: usize,
    is_full: bool,
}

impl BoundedErrors {
    /// The first of them; the rest is never made.
    pub fn of(errors: impl IntoIterator<Item = FieldError>) -> Vec<FieldError> {
        let mut all = Self::default();
        all.extend(errors);
        all.found
    }

    /// `make` is called only if there is room.
    pub fn push_with(&mut self, make: impl FnOnce() -> FieldError) {
        if self.bytes <= MAX_ERROR_BYTES {
            let error = make();
            let shown = error.value.as_ref().map_or(0, |value| Extent::of(value).bytes);
            self.bytes += error.path.as_str().len() + shown + error.detail.len();
            self.found.push(error);
        } else if !self.is_full {
            self.is_full = true;
            self.found.push(FieldError::forbidden(&FieldPath::new("<nil>"), "too many errors to list them all"));
        }
    }

    pub fn as_slice(&self) -> &[FieldError] {
        &self.found
    }

    pub fn into_vec(self) -> Vec<FieldError> {
        self.found
    }
}

impl Extend<FieldError> for BoundedErrors {
    fn extend<I: IntoIterator<Item = FieldError>>(&mut self, errors: I) {
        for error in errors {
            self.push_with(|| error);
            if self.is_full {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endless_errors_end_with_one_that_says_so() {
        let large = FieldError::invalid(&FieldPath::new("a"), "x".repeat(MAX_ERROR_BYTES / 2), "");
        let last = FieldError::forbidden(&FieldPath::new("<nil>"), "too many errors to list them all");
        assert_eq!(BoundedErrors::of(std::iter::repeat(large.clone())), [large.clone(), large, last]);
    }
}
