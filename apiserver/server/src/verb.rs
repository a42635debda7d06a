//! The verbs: one handler each, for every kind.

pub(crate) mod apply;
pub(crate) mod create;
pub mod delete;
pub(crate) mod delete_collection;
pub(crate) mod get;
pub(crate) mod list;
pub(crate) mod options;
pub(crate) mod patch;
pub(crate) mod read;
pub(crate) mod selection;
pub(crate) mod update;
mod walk;
pub mod watch;
pub(crate) mod write;

use quorate_api::status::Status;

/// 405, in upstream's words.
pub fn not_allowed() -> Status {
    Status::failure(
        quorate_api::status::Reason::MethodNotAllowed,
        "the server does not allow this method on the requested resource",
    )
    .with_details(quorate_api::status::Details::default())
}
