//! The machine that the node runs on: what it has, its cgroups and paths, and whether it can run containers.

pub mod cgroup;
pub mod doctor;
pub(crate) mod huge_pages;
pub(crate) mod kubelet_paths;
pub mod machine;
pub mod thresholds;
