//! The node agent: runs the pods bound to one machine and gives them volumes, network, names and service addresses.
//!
//! Knows nothing of the scheduler, of controllers or of how the API server stores objects: it reads and writes through
//! a [`kube::Client`] only, and reaches containers through the CRI only. The pod network, Service proxy, NetworkPolicy, DNS
//! and tunnels are the crate in `node/network/`.
//!
//! Start at [`run_agent`] (what is started, in which order), then `pod::step` (the pure heart: what a pod needs
//! next), then `pod::worker` (who carries it out).
//!
//! Flow: watch of pods with `spec.nodeName` = this node → one worker per pod uid → `pod::step` (desired, observed,
//! probe results, time) → actions → [`runtime`] → observed again → status through the API.
//!
//! Invariants:
//! - a pod never has two live sandboxes, and a `restartPolicy: Never` container starts once (`pod::step` property tests);
//! - what runs is rebuilt from the runtime's labels after a restart of the agent; no container is restarted for it;
//! - a pod object is removed only once its containers are gone and its volumes are unmounted.
//!
//! Tasks: in a scope for each part, all of them ended, one part after the other, before [`run_agent`] returns. A part
//! that fails ends the agent (`tests/simulated.rs`: `a_part_that_panics_ends_the_agent_and_is_named`); a pod's worker and
//! a connection fail alone (`a_panic_over_one_pod_leaves_the_others_alone_and_its_worker_begins_again`). Files are read
//! and written off the runtime's workers. Bounds: named constants beside each queue.
//!
//! # Module order
//! A module imports only from the lines above its own.
//! 1. `instruments`, `proto`, `thresholds`, `pod_spec`, `balancer`, `kubelet_paths`, `huge_pages`, `seats`
//! 2. `trust`, `objects`, `cgroup`, `plugins`, `own_node`, `uplink`
//! 3. `runtime`, `join`, `csi`
//! 4. `machine`, `logs`, `images`, `probes`, `devices`, `reverse_tunnel`
//! 5. `config`
//! 6. `volumes`, `containerd`, `footprint`, `doctor`
//! 7. `claim`, `fencing`, `volume_backup`
//! 8. `pod`, `registration`
//! 9. `stats`, `static_pods`
//! 10. `eviction`, `server`, `pod_resources`
//! 11. `agent`
//! 12. `fleet`, `reset`

pub mod agent;
pub mod balancer;
pub mod cgroup;
mod claim;
pub mod config;
pub mod containerd;
mod csi;
mod devices;
pub mod doctor;
mod eviction;
pub mod fencing;
pub mod fleet;
mod footprint;
mod huge_pages;
pub mod images;
mod instruments;
pub mod join;
mod kubelet_paths;
pub mod logs;
pub mod machine;
pub mod objects;
mod own_node;
mod plugins;
pub mod pod;
mod pod_resources;
pub mod pod_spec;
pub mod probes;
pub mod proto;
pub mod registration;
pub mod reset;
pub mod reverse_tunnel;
pub mod runtime;
mod seats;
pub mod server;
mod static_pods;
mod stats;
pub mod thresholds;
mod trust;
mod uplink;
mod volume_backup;
pub mod volumes;

pub use agent::run_agent;
pub use config::Config;
