//! `--scheduler-config`: several scheduler names, each with its own scoring.

use std::collections::BTreeSet;

use serde_json::json;

use crate::api::{client, create};
use crate::process::{Running, free_address, quorate, refusal, said};
use crate::simulated_nodes::await_items;

const CONFIG: &str = "\u{feff}apiVersion: kubescheduler.config.k8s.io/v1\r
kind: KubeSchedulerConfiguration
profiles:
- schedulerName: spread
- schedulerName: pack
  pluginConfig:
  - {name: NodeResourcesFit, args: {scoringStrategy: {type: MostAllocated}}}
";

#[tokio::test]
async fn each_profile_places_its_own_pods() {
    let home = tempfile::tempdir().unwrap();
    let [data, kubeconfig, config] = ["data", "kubeconfig", "config"].map(|name| home.path().join(name));
    let up = |text: &str| {
        std::fs::write(&config, text).unwrap();
        let mut up = quorate("up --runtime none --name a --listen");
        up.arg(free_address()).arg("--data-dir").arg(&data).arg("--kubeconfig").arg(&kubeconfig);
        up.arg("--scheduler-config").arg(&config);
        up
    };
    let refused = refusal(up(&format!("{CONFIG}extenders: []\n")));
    assert!(refused.contains("extenders: not supported"), "{refused}");
    let server = Running::start(up(CONFIG));
    server.says(": ready");
    let with_kubeconfig = |words: &str| quorate(&format!("{words} --kubeconfig {}", kubeconfig.display()));
    let nodes = Running::start(with_kubeconfig("node --simulated-nodes 3 --name sim"));
    nodes.says("3 simulated nodes started");
    let client = client(&kubeconfig).await;
    await_items(&client, "/api/v1/nodes", |nodes| nodes.iter().all(|node| node["spec"]["taints"].is_null())).await;
    await_items(&client, "/api/v1/namespaces/default/serviceaccounts", |accounts| !accounts.is_empty()).await;

    let pods = "/api/v1/namespaces/default/pods";
    let place = async |name: &str, scheduler: &str, node: Option<String>| {
        let work = json!({"name": "work", "image": "busybox:1", "resources": {"requests": {"cpu": "8"}}});
        let selector = node.map(|node| json!({"kubernetes.io/hostname": node}));
        let spec = json!({"schedulerName": scheduler, "nodeSelector": selector, "containers": [work]});
        create(&client, pods, &json!({"metadata": {"name": name}, "spec": spec})).await;
        let path = format!("{pods}?fieldSelector=metadata.name={name}");
        let found = await_items(&client, &path, |found| found[0]["spec"]["nodeName"].is_string()).await;
        found[0]["spec"]["nodeName"].as_str().unwrap().to_owned()
    };
    // These show that the scheduler has seen all nodes, and load them alike.
    for number in 0..3 {
        place(&format!("pinned-{number}"), "spread", Some(format!("sim-{number}"))).await;
    }
    for (scheduler, used) in [("spread", 3), ("pack", 1)] {
        let mut chosen = BTreeSet::new();
        for number in 0..3 {
            chosen.insert(place(&format!("{scheduler}-{number}"), scheduler, None).await);
        }
        assert_eq!(chosen.len(), used, "{scheduler}: {chosen:?}");
    }
    assert_eq!(said(with_kubeconfig("why pinned-1 --nodes")), "sim-1\n");
}
