//! `quorate up` grows to three members by tokens, and the commands that say how such a cluster is.

use std::process::Command;
use std::time::Duration;

use quorate_lab::await_until::await_true;
use serde_json::{Value, json};

use crate::api;
use crate::process::{Running, free_address, quorate, refusal, said};

const DEADLINE: Duration = Duration::from_secs(60);
const QUIET: &str = "--log-level warn,quorate::command=info";

/// The working directory of all commands.
struct Place(tempfile::TempDir);

impl Place {
    fn run(&self, words: &str) -> Command {
        let mut command = quorate(words);
        command.current_dir(self.0.path()).env("KUBECONFIG", "a/kubeconfig");
        command
    }

    fn start(&self, words: &str) -> Running {
        let running = Running::start(self.run(&format!("{words} {QUIET}")));
        running.says("ready");
        running
    }

    /// All that a command prints, whatever its exit status.
    fn output(&self, words: &str) -> String {
        let output = self.run(words).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    fn await_output(&self, words: &str, wanted: &str) {
        let found = await_true(wanted, DEADLINE, || Ok(self.output(words).contains(wanted)));
        assert!(found.is_ok(), "{wanted}: {}", self.output(words));
    }
}

#[test]
fn one_member_grows_to_three_by_tokens() {
    let (place, api, peer) = (Place(tempfile::tempdir().unwrap()), free_address(), free_address());
    let own =
        format!("--name a --data-dir a --listen {api} --service-cidr 10.97.0.0/16 --without scheduler,controllers");
    let up = place.start(&format!("up --runtime simulated {own}"));
    place.await_output("status", "local   Ready");
    drop(up);
    let _a = place.start(&format!("server {own} --listen-peer {peer} --initial-members a={peer}"));
    said(place.run(&format!("member update a --peer {peer}")));
    let node = Running::start(
        place
            .run(&format!("node --runtime simulated --name a --data-dir a --join {api} --balancer-listen 127.0.0.1:0")),
    );
    node.says("node agent started");

    let join = |name: &str, token: &str| {
        let addresses = format!("--peer {} --listen {}", free_address(), free_address());
        place.run(&format!(
            "member join --server https://{api} --token {token} --name {name} --data-dir {name}-dir {addresses}"
        ))
    };
    let revoked = said(place.run("member token"));
    let revoked = revoked.trim();
    let next = said(place.run("token create --ttl-hours 1"));
    assert_eq!(place.output("token list").matches("adds a member").count(), 1);
    said(place.run(&format!("token delete {revoked}")));
    for token in [revoked, &format!("{}.{}", next.trim(), revoked.rsplit('.').next().unwrap())] {
        assert!(refusal(join("b", token)).contains("used up, deleted or expired"));
    }

    let (token, of_node) = (said(place.run("member token")), said(place.run("token create")));
    let (token, of_node, other_ca) = (token.trim(), of_node.trim(), "0".repeat(64));
    assert!(refusal(join("b", of_node)).contains("a node's token cannot join a member"));
    assert!(refusal(join("b", &format!("{of_node}.00"))).contains("or is a node's"));
    assert!(
        refusal(join("b", &token.replace(token.split('.').nth(2).unwrap(), &other_ca))).contains("another cluster")
    );
    assert!(refusal(join("a", token)).contains("another member has this name; choose another, or free it"));
    let mistyped =
        format!("member join --server {api} --token {token} --name b --data-dir b-dir --peer 203.0.113.7:2380");
    assert!(refusal(place.run(&mistyped)).contains("--peer 203.0.113.7:2380: this machine does not have that address"));
    assert!(said(join("b", token)).starts_with("member b is added; start it with"));
    let invitation = token.rsplit('.').next().unwrap();
    assert!(refusal(join("c", &format!("{of_node}.{invitation}"))).contains("used up"));

    let _b = place.start("server --config b-dir/server.yaml");
    let voters = |count: usize| {
        let members = || serde_json::from_str::<Vec<Value>>(&place.output("member list -o json")).unwrap_or_default();
        await_true(
            "the votes",
            DEADLINE,
            || Ok(members().iter().filter(|own| own["role"] == "voter").count() == count),
        )
        .unwrap();
    };
    voters(2);
    place.await_output("status --can-lose b", "1 of 2 voting members would be left, which is no quorum");
    said(join("c", said(place.run("member token")).trim()));
    let other = "server --config c-dir/server.yaml --zone-failover";
    let withheld = Running::start(place.run(other));
    withheld.says("withholds its API: --zone-failover differs between members");
    voters(3);
    drop(withheld);
    drop(place.start("server --config c-dir/server.yaml"));
    // A member that has served once does so with any settings.
    let c = place.start(other);
    place.await_output("status --can-lose member/b", "yes: the cluster can lose member/b");
    place.await_output("status", r#"warning: --zone-failover differs between members: "false" on a, b; "true" on c"#);
    assert!(place.output("status").contains("\nnearest expiry: the CA "));
    drop(c);
    place.await_output("status --can-lose b", "no: the cluster cannot lose b");
}

#[tokio::test(flavor = "multi_thread")]
async fn budgets_and_capacity_decide_what_can_be_lost_and_a_bundle_has_no_secret() {
    let place = Place(tempfile::tempdir().unwrap());
    let up = place.start(&format!("up --runtime none --name a --data-dir a --listen {}", free_address()));
    let _nodes = Running::start(
        place.run("node --simulated-nodes 3 --name n --zone x,y --kubeconfig a/kubeconfig --log-level error"),
    );
    let client = api::client(&place.0.path().join("a/kubeconfig")).await;
    let (labels, env) = (json!({"app": "web"}), json!([{"name": "KEY", "value": "hunter2"}]));
    let container = json!({"name": "c", "image": "web", "env": env, "resources": {"requests": {"cpu": "25"}}});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
    let selector = json!({"matchLabels": labels});
    let create = async |collection: &str, spec: Value| {
        api::create(&client, collection, &json!({"metadata": {"name": "web"}, "spec": spec})).await
    };
    create(
        "/apis/apps/v1/namespaces/default/deployments",
        json!({"replicas": 3, "selector": selector, "template": template}),
    )
    .await;
    place.await_output(
        "status --can-lose zone/x",
        "would find no capacity: 0/1 nodes are available: 1 Insufficient cpu",
    );
    place.await_output("status --can-lose n-0", "yes: the cluster can lose n-0");
    let bare = json!({"nodeName": "n-0", "containers": [{"name": "c", "image": "web"}]});
    create("/api/v1/namespaces/default/pods", bare).await;
    place
        .await_output("status --can-lose n-0", "Pod default/web would have no pod left; --allow-downtime accepts that");
    let pinned = json!({
        "metadata": {"annotations": {"simulated.quorate.io/run-seconds": "forever"}},
        "spec": {"nodeName": "n-0", "restartPolicy": "Never", "containers": [{"name": "c", "image": "web"}]},
    });
    create("/apis/batch/v1/namespaces/default/jobs", json!({"template": pinned})).await;
    place.await_output("status --can-lose n-0", "Job default/web would have no pod left");
    place.await_output("status --can-lose n-0 --allow-downtime", "yes: the cluster can lose n-0");
    create("/apis/policy/v1/namespaces/default/poddisruptionbudgets", json!({"minAvailable": 3, "selector": selector}))
        .await;
    place.await_output("status --can-lose n-0,n-1", "the disruption budget default/web allows 0 of");
    assert!(refusal(place.run("status --can-lose node/a")).contains("no member, node or zone has that name"));

    let token = said(place.run("token create"));
    std::fs::write(place.0.path().join("node.log"), format!("joined with {token}")).unwrap();
    said(place.run("support-bundle --log node.log"));
    let bundle = std::fs::read_to_string(place.0.path().join("quorate-support.txt")).unwrap();
    assert!(
        ["joined with", "\"n-2\"", "quorate_member_alive", "\"leader\":\"a\""].iter().all(|part| bundle.contains(part))
    );
    assert!(!bundle.contains("hunter2") && !bundle.contains(token.split('.').nth(1).unwrap()));
    drop(up);
    assert!(said(place.run("support-bundle --out down.txt")).contains("parts are not available"));
}
