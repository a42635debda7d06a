//! Upstream's own kube-apiserver, etcdctl and etcd, built by `tests/peers/build`: etcdctl drives `quorate store`,
//! and kube-apiserver runs on our store.
//!
//! `cargo test --workspace --test peers -- NAME` runs the tests whose name contains NAME.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Result;
use quorate_tests::etcd;
use quorate_tests::peer;
use quorate_tests::runner::Runner;

const ETCD: [&str; 2] = ["etcd", "etcdctl"];
const ON_STORE: [&str; 3] = ["kubectl", "kube-apiserver", "etcdctl"];

fn main() -> ExitCode {
    let mut runner = Runner::new("peers");
    runner.set_ignore_reason(Some("needs a peer: make peer-servers"));
    etcdctl_on_quorate(&mut runner);
    test(&mut runner, "kube-apiserver on quorate store", &ON_STORE, etcd::apiserver::runs);
    runner.conclude()
}

/// `needs` are upstream's programs that must be there, built where they are not.
fn test(runner: &mut Runner, name: &str, needs: &[&str], test: impl FnOnce(&Path, &Path) -> Result<()>) {
    runner.test(name, |directory| test(&peer::programs(needs)?, directory));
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
