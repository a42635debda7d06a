//! What is tested on a running cluster after the demo's steps; each scenario leaves the cluster fit for the next.

pub mod all_in_one;
pub mod containers;
pub mod ending;
pub mod manifests;
pub mod membership;
pub mod network;
pub mod small_node;
pub mod unprivileged;
pub mod volumes;
pub mod workload_scripts;
pub mod zone;

use quorate_demo::cluster::Runtime;
use quorate_demo::scenario::Scenario;

/// What is not part of the main job's story, and of the demo.
pub fn further(runtime: Runtime) -> Vec<(&'static str, Scenario)> {
    let mut all: Vec<(&'static str, Scenario)> = vec![
        ("the leader ends in order and hands over", ending::stop_leader),
        ("a member and a witness join, and are removed", membership::come_and_go),
    ];
    if std::env::args().any(|word| word == "--long") {
        all.push(("settings: all members are replaced in turn", membership::replace_all));
    }
    if runtime == Runtime::Containerd {
        all.extend(network::SCENARIOS);
        // `make test` loses a zone in tests/zone_loss.py; this form waits as long again, and checks watches too.
        if std::env::args().any(|word| word == "--long") {
            all.push(("a member and all nodes of its zone are lost at once", zone::lose));
        }
        all.extend([
            ("probes, hooks, grace, back-off, attach and rotated logs", containers::lives as Scenario),
            ("resize, image volumes, RuntimeClass and eviction on a small node", small_node::resources),
            ("up with a containerd of its own", all_in_one::with_own_containerd),
            ("up with a containerd that runs already", all_in_one::with_a_running_containerd),
            ("demo and data directory without root", unprivileged::demo_and_data),
        ]);
    }
    all
}
