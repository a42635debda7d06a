//! Moving between etcd and Quorate. Start at `import`, which reads a snapshot (`etcd_snapshot`, `bolt`) and converts
//! kube-apiserver's keys (`registry`, `decrypt`, `definition`); `export` is the way back.

mod bolt;
mod decrypt;
mod definition;
pub mod etcd_snapshot;
pub mod export;
pub mod first_start;
pub mod import;
mod registry;
