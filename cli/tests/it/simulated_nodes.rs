//! `quorate node --simulated-nodes`, and the size of each node's range.

use std::time::Duration;

use serde_json::{Value, json};

use crate::api::{client, create, get};
use crate::process::{Running, free_address, quorate, refusal, said};

const POLL: Duration = Duration::from_millis(100);
const POLLS: usize = 900;

/// The items of a list, once `done` accepts them.
pub(crate) async fn await_items(client: &kube::Client, path: &str, done: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    let mut items = Vec::new();
    for _ in 0..POLLS {
        items.clone_from(get(client, path).await.unwrap()["items"].as_array().unwrap());
        if done(&items) {
            return items;
        }
        quorate_env::Clock::real().sleep(POLL).await;
    }
    panic!("{path} stays {items:#?}");
}

fn ready(node: &Value) -> Option<&Value> {
    node["status"]["conditions"].as_array()?.iter().find(|condition| condition["type"] == "Ready")
}

#[tokio::test]
async fn simulated_nodes_run_a_job_and_one_without_a_range_says_so() {
    let home = tempfile::tempdir().unwrap();
    let (data, kubeconfig) = (home.path().join("data"), home.path().join("kubeconfig"));
    let up = |mask: u8| {
        let mut up = quorate("up --runtime none --cluster-cidr 10.244.0.0/26 --name a --listen");
        up.arg(free_address()).arg("--data-dir").arg(&data).arg("--kubeconfig").arg(&kubeconfig);
        up.args(["--node-cidr-mask-size", &mask.to_string()]);
        up
    };
    let server = Running::start(up(28));
    server.says(": ready");
    let mut nodes = quorate("node --simulated-nodes 5 --name sim --zone a,b --kubeconfig");
    nodes.arg(&kubeconfig);
    let nodes = Running::start(nodes);
    nodes.says("1 of 5 simulated nodes stay NotReady");

    let client = client(&kubeconfig).await;
    let all = await_items(&client, "/api/v1/nodes", |all| all.iter().filter_map(ready).count() == 5).await;
    for (node, zone) in all.iter().zip(["a", "b", "a", "b", "a"]) {
        assert_eq!(node["metadata"]["labels"]["topology.kubernetes.io/zone"], zone);
        let ready = ready(node).unwrap();
        match node["spec"]["podCIDR"].as_str() {
            Some(range) => assert!(
                range.ends_with("/28") && ready["status"] == "True" && node["status"]["capacity"]["pods"] == "13",
                "{node}"
            ),
            None => assert!(ready["message"].as_str().unwrap().contains("no range left"), "{node}"),
        }
    }
    await_items(&client, "/api/v1/events?fieldSelector=reason=CIDRNotAvailable", |events| events.len() == 1).await;
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
    await_items(&client, leases, |leases| leases.len() == 5).await;

    let work = json!({"name": "work", "image": "busybox:1", "command": ["sleep", "1"]});
    let template = json!({"spec": {"restartPolicy": "Never", "containers": [work]}});
    let spec = json!({"completions": 8, "parallelism": 8, "template": template});
    let jobs = "/apis/batch/v1/namespaces/default/jobs";
    create(&client, jobs, &json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j"}, "spec": spec}))
        .await;
    await_items(&client, jobs, |jobs| jobs[0]["status"]["succeeded"] == 8).await;

    let add = |range: &str| {
        let mut add = quorate(&format!("pod-ranges add {range} --kubeconfig"));
        add.arg(&kubeconfig);
        add
    };
    for (range, why) in [
        ("10.244.0.0/16", "overlaps the pod range, 10.244.0.0/26"),
        ("10.96.0.0/24", "overlaps the ServiceCIDR kubernetes"),
        ("127.1.0.0/16", "overlaps the reserved range"),
        ("10.245.0.1/24", "did you mean 10.245.0.0/24?"),
        ("10.245.0.0/29", "each node gets a /28"),
    ] {
        assert!(refusal(add(range)).contains(why), "{}", refusal(add(range)));
    }
    said(add("10.245.0.0/28"));
    let later = create(&client, "/api/v1/nodes", &json!({"metadata": {"name": "later"}})).await;
    assert_eq!(later["spec"]["podCIDR"], "10.245.0.0/28");
    assert_eq!(
        said(add("10.245.0.0/28")).split_whitespace().skip(3).collect::<Vec<_>>().join(" "),
        "10.244.0.0/26 4 4 10.245.0.0/28 1 1"
    );
    drop((nodes, server));

    let refused = refusal(up(27));
    assert!(refused.starts_with("--node-cidr-mask-size 27: this cluster was created with 28"), "{refused}");
}

#[tokio::test]
async fn a_node_registers_with_the_settings_of_its_flag_file() {
    let home = tempfile::tempdir().unwrap();
    let (kubeconfig, file) = (home.path().join("kubeconfig"), home.path().join("flags.yaml"));
    let up = |settings: &str| {
        std::fs::write(&file, settings).unwrap();
        let mut up = quorate("up --runtime simulated --name a --eviction-hard memory.available<1Gi --listen");
        up.arg(free_address()).arg("--data-dir").arg(home.path().join("data"));
        up.arg("--kubeconfig").arg(&kubeconfig).arg("--config").arg(&file);
        up
    };
    let node_with = async |settings: &str, pods: &str| {
        let server = Running::start(up(settings));
        server.says(": ready");
        let client = client(&kubeconfig).await;
        let is_reported = |all: &[Value]| all.iter().any(|node| node["status"]["allocatable"]["pods"] == pods);
        await_items(&client, "/api/v1/nodes", is_reported).await.remove(0)
    };
    let has_taint = |node: &Value, key: &str| {
        node["spec"]["taints"].as_array().into_iter().flatten().any(|taint| taint["key"] == key)
    };

    let settings = "max-pods: 250\nsystem-reserved: [cpu=500m, memory=2Gi]\nkube-reserved: cpu=1,memory=1Gi\n\
                    register-with-taints: ['pool=gpu:NoSchedule', 'new:NoExecute']\n";
    let node = node_with(settings, "250").await;
    let (capacity, allocatable) = (&node["status"]["capacity"], &node["status"]["allocatable"]);
    assert_eq!([&capacity["cpu"], &allocatable["cpu"], &allocatable["memory"]], ["64", "62500m", "252Gi"]);
    assert!(has_taint(&node, "pool") && has_taint(&node, "new"), "{node}");

    // An existing Node gets a provider id, but keeps its taints.
    let node = node_with("provider-id: aws:///z/i-1\nregister-with-taints: later:NoSchedule\n", "110").await;
    assert_eq!([&node["spec"]["providerID"], &node["status"]["allocatable"]["cpu"]], ["aws:///z/i-1", "64"]);
    assert!(has_taint(&node, "pool") && !has_taint(&node, "later"), "{node}");

    for (settings, refused) in [
        ("kube-reserved: memory=1Ti", "add up to memory=1048576Mi, but this node has only 261120Mi to allocate"),
        ("cluster-domain: corp.example", "this cluster was created with cluster.local"),
        ("cluster-domain: a_b", "a lowercase RFC 1123 subdomain"),
        ("max-pods: 254", "has addresses for 253 pods"),
    ] {
        let said = refusal(up(settings));
        assert!(said.contains(refused), "{said}");
    }
}

#[test]
fn flags_of_a_real_node_are_refused() {
    for (words, refused) in [
        ("--runtime containerd", "--runtime: --simulated-nodes have no containers"),
        ("--node-port 1", "--node-port: --simulated-nodes have no containers"),
        ("--zone a,b!", "--zone \"b!\": a valid label must be"),
    ] {
        let said = refusal(quorate(&format!("node --simulated-nodes 2 --kubeconfig /nonex --name sim {words}")));
        assert!(said.starts_with(refused), "{words}: {said}");
    }
}
