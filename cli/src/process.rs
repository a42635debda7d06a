//! What every command has as a process: logs, memory, file descriptors, an async runtime, its version, and the order of shutdown.

mod hangup;
pub(crate) mod huge_pages;
pub(crate) mod logging;
pub(crate) mod memory;
pub(crate) mod memory_limit;
pub(crate) mod open_files;
pub(crate) mod replace;
pub(crate) mod runtime;
pub(crate) mod shutdown;
pub(crate) mod stderr;
pub(crate) mod version;
