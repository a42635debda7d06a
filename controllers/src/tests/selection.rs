//! Controllers are chosen by name, and by the settings.

use std::time::Duration;

use super::{Cluster, Env, Fake, deployment, settings};
use crate::{Selection, Settings, builtin};

fn loops(list: &str) -> Vec<&'static str> {
    let selection = Selection::parse(list).unwrap();
    let mut settings = settings(Fake::default().client());
    settings.load_balancer_nodes = true;

    let all = builtin::all(&settings, &Env::real());
    all.iter().map(|controller| controller.name()).filter(|name| selection.includes_loop(name)).collect()
}

#[tokio::test]
async fn only_the_named_loops_run() {
    assert_eq!(loops("garbagecollector, namespace-controller"), ["namespace"]);
    assert_eq!(loops("job"), ["job", "job_orphan_pod"]);

    let mut others = loops("*");
    others.retain(|name| *name != "deployment");
    assert_eq!(loops("*,-deployment"), others);
}

#[test]
fn a_list_that_cannot_be_meant_is_refused() {
    let error = |list| Selection::parse(list).unwrap_err();

    assert_eq!(error("job,-job"), "job is both enabled and disabled; name it once");
    assert_eq!(error("-job"), "no controller would run; write '*,-job' for all others");
    assert!(error("jobs").starts_with("unknown controller \"jobs\"; use one of: "));
}

/// How many ServiceAccounts, pods and storage classes exist a simulated minute after a Deployment of two replicas.
async fn created(configure: fn(&mut Settings)) -> [usize; 3] {
    let cluster = Cluster::configured(configure);
    cluster.create("apps", "deployments", deployment(2, "web:1"));
    cluster.env.clock.sleep(Duration::from_secs(60)).await;

    let counts = ["serviceaccounts", "pods", "storageclasses"].map(|plural| cluster.fake.world().list(plural).len());
    cluster.stop().await;
    counts
}

#[tokio::test(start_paused = true)]
async fn a_hub_creates_no_pods_and_local_storage_can_be_left_out() {
    assert_eq!(created(|_| {}).await, [1, 2, 1]);
    assert_eq!(created(|settings| settings.without_local_storage = true).await, [1, 2, 0]);
    assert_eq!(created(|settings| settings.is_hub = true).await, [1, 0, 0]);
}
