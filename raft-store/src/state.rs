//! The replicated state: what an entry does to it, how it is read and watched, its hash, and its encryption at rest.

pub(crate) mod apply;
pub(crate) mod encryption;
pub(crate) mod engine;
pub(crate) mod entry;
pub(crate) mod etcd;
pub(crate) mod fence;
pub(crate) mod hash;
pub(crate) mod mvcc;
pub(crate) mod read;
pub(crate) mod watch;
