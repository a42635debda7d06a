//! NetworkPolicies and the ways into Services, on real containers. The steps are scripts.

use std::path::PathBuf;

use anyhow::Result;

use crate::script::{Script, shell};
use quorate_demo::cluster::Cluster;
use quorate_demo::scenario::Scenario;

pub const SCENARIOS: [(&str, Scenario); 3] = [
    ("network: network-policy.yaml, first packets and DNS", |cluster| play(cluster, "policy")),
    ("network: service-nodeport.yaml and load balancers", |cluster| play(cluster, "services")),
    ("network: a policy holds while the agents restart", |cluster| {
        super::volumes::play(cluster, "policy-restart", &[])
    }),
];

fn play(cluster: &mut Cluster, name: &str) -> Result<()> {
    let programs: Vec<PathBuf> = cluster.tools.kubectl.parent().map(PathBuf::from).into_iter().collect();
    let directory = cluster.lab.dir.join(format!("network-{name}"));
    shell::play(&Script::read(&format!("network/{name}"))?, cluster, &programs, &directory)
}
