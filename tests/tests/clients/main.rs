//! `quorate store` in the place of etcd, for clients as their users have them: the distribution's etcdctl and that of etcd 3.5,
//! two Python packages, and the Rust crate. What one member tells them is compared with what etcd tells them; three go on
//! serving them without their leader.
//!
//! `make cluster-tests FILTER=NAME` runs the tests whose name contains NAME.

mod by_rust;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::LazyLock;

use anyhow::{Result, anyhow};
use quorate_tests::etcd::{Entrance, cases, failover, group, python, transcript};
use quorate_tests::runner::Runner;

/// The scripts of `tests/clients`, and the client that each leads.
const SCRIPTS: [(&str, &str); 2] = [("etcd-sdk-python", "over_grpc.py"), ("etcd3gw", "over_json.py")];

fn main() -> ExitCode {
    let mut runner = Runner::new("clients");
    runner.set_ignore_reason(Some("needs a peer: etcd and its clients"));
    test_all(&mut runner);
    runner.conclude()
}

/// Fetched by the first test that runs.
fn clients() -> Result<&'static Path> {
    static CLIENTS: LazyLock<Result<PathBuf>> = LazyLock::new(python::clients);

    CLIENTS.as_deref().map_err(|error| anyhow!("the clients of etcd cannot be fetched: {error:#}"))
}

fn test_all(runner: &mut Runner) {
    for (name, folder) in [("Debian's etcdctl", "debian"), ("etcdctl 3.5", "etcd")] {
        for (about, list) in cases::lists() {
            runner.test(&format!("{name} {about}"), |directory| {
                cases::compare(&clients()?.join(folder), directory, &list)
            });
        }
        for (about, scenario) in group::SCENARIOS {
            runner.test(&format!("{name} {about}"), |directory| scenario(&clients()?.join(folder), directory));
        }
    }
    for (name, script) in SCRIPTS {
        let ask = |to: &Entrance, parts: &[&str]| python::ask(clients()?, script, to, parts);
        let through = |to: &Entrance| ask(to, &["through_the_leaders_death"]).map(drop);
        test_client(runner, name, |to| ask(to, &[]), |to| ask(to, &["keys"]), through);
    }
    test_client(runner, "etcd-client", by_rust::ask, by_rust::ask_for_keys, by_rust::write_until_told_to_stop);
}

fn test_client(
    runner: &mut Runner,
    name: &str,
    ask: impl Fn(&Entrance) -> Result<String>,
    ask_for_keys: impl Fn(&Entrance) -> Result<String>,
    write: impl FnOnce(&Entrance) -> Result<()> + Send,
) {
    runner.test(&format!("{name} is told what etcd tells it"), |directory| {
        transcript::compare(&clients()?.join("etcd"), directory, ask)
    });
    runner.test(&format!("{name} shows a certificate"), |directory| {
        transcript::compare_secured(&clients()?.join("etcd"), directory, ask_for_keys)
    });
    runner.test(&format!("{name} goes on without the leader"), |directory| {
        failover::survived(&clients()?.join("etcd"), directory, write)
    });
}
