//! The media types of the streams between nodes and members.

/// A stream of a node's Lease renewals, and the stream of their answers.
pub const RENEWALS: &str = "application/vnd.quorate.renewals";
/// A member's stream of the objects that a node's network needs.
pub const FEED: &str = "application/vnd.quorate.feed";
