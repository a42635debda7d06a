//! What the owner of the rules publishes to those who wait for them.

/// How far the kernel is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    /// Transactions that took effect. 0: nothing was loaded yet.
    pub generation: u64,
}
