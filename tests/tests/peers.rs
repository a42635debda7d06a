//! Upstream's own kubectl, kube-apiserver, etcdctl and etcd, built by `tests/peers/build`: kubectl drives `quorate up`,
//! etcdctl `quorate store`, and kube-apiserver runs on our store.
//!
//! `cargo test --workspace --test peers -- NAME` runs the tests whose name contains NAME.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Result;
use quorate_tests::cluster::Runtime;
use quorate_tests::etcd;
use quorate_tests::peer::{self, Server};
use quorate_tests::runner::Runner;
use quorate_tests::scenario::verbs;

const KUBECTL: [&str; 1] = ["kubectl"];
const ETCD: [&str; 2] = ["etcd", "etcdctl"];
const ON_STORE: [&str; 3] = ["kubectl", "kube-apiserver", "etcdctl"];

fn main() -> ExitCode {
    let mut runner = Runner::new("peers");
    if let Err(error) = kubectl_on_quorate(&mut runner) {
        runner.fail("kubectl on quorate", &error);
    }
    etcdctl_on_quorate(&mut runner);
    test(&mut runner, "kube-apiserver on quorate store", &ON_STORE, etcd::apiserver::runs);
    runner.conclude()
}

/// `needs` are upstream's programs that must be there, built where they are not.
fn test(runner: &mut Runner, name: &str, needs: &[&str], test: impl FnOnce(&Path, &Path) -> Result<()>) {
    runner.test(name, |directory| test(&peer::programs(needs)?, directory));
}

fn kubectl_on_quorate(runner: &mut Runner) -> Result<()> {
    let steps = verbs::steps();
    if !steps.iter().any(|(name, _)| runner.wants(name)) {
        return Ok(());
    }
    let directory = runner.directory.join("verbs");
    let mut server = Server::quorate(&directory, Some(Runtime::Simulated), &[])?;
    let kubectl = server.kubectl(&peer::programs(&KUBECTL)?);
    server.await_ready(&kubectl)?;
    kubectl.run(&["wait", "node/alone", "--for=condition=Ready", "--timeout=60s"])?;
    for (name, step) in steps {
        runner.test(name, |_| step(&kubectl, &directory));
    }
    server.process.stop_well()
}

fn etcdctl_on_quorate(runner: &mut Runner) {
    for (name, list) in etcd::cases::lists() {
        test(runner, &format!("etcdctl {name}"), &ETCD, |programs, directory| {
            etcd::cases::compare(programs, directory, &list)
        });
    }
    for (name, scenario) in etcd::group::SCENARIOS {
        test(runner, &format!("etcdctl {name}"), &ETCD, scenario);
    }
}
