//! Controllers are chosen by name.

use super::{Env, Fake, settings};
use crate::{Selection, builtin};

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
