//! Everything that Quorate's programs write to standard output and standard error.
//!
//! Knows text and file descriptors, and nothing of Kubernetes or of log formats. Start at [`escape`].
//!
//! Flow: a command prints through [`answer`], which waits for the reader. A server logs through [`log_queue`], which does not.
//!
//! Invariants: no control character but newline and tab is written. No command writes in another way
//! (`tests/lint/test_terminal.py`). A log line is either written or counted as dropped.
//!
//! Bounds: the log queue holds 4 MiB and has one thread. A flush waits for 2 seconds at most.

pub mod answer;
pub mod escape;
pub mod log_queue;
