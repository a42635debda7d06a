//! What decisions start from: the templates, deletions and restores on the hub, and the claims, marks and own objects
//! in the members. These modules watch, read and parse. They change no copy.

pub(super) mod claims;
pub(super) mod defaults;
pub mod deletion;
pub(super) mod kinds;
pub(super) mod lookup;
pub(super) mod marks;
pub(super) mod outline;
pub(super) mod ownership;
pub mod restore;
mod selections;
pub(super) mod served;
pub(super) mod skip_mark;
pub(super) mod store;
pub(super) mod survey;
pub(super) mod template;
pub(super) mod webhook;
