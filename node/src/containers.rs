//! What a container needs beside the runtime: its image, its probes and its logs.

pub mod images;
pub mod logs;
pub mod probes;
