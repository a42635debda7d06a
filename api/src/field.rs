//! Where in an object something is wrong, and what: [`FieldPath`] and [`FieldError`].

mod bounded;
mod error;
mod path;

pub use bounded::{BoundedErrors, MAX_ERROR_BYTES};
pub use error::{FieldError, FieldErrorKind, aggregate};
pub use path::FieldPath;
