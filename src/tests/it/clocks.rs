//! Processes whose clocks are wrong, or that were off for a long time.

use std::path::Path;
use std::process::Command;

use quorate_lab::clock::ProcessClock;

use crate::process::{Running, free_address, quorate, refusal, said};

const YEAR: i64 = 365 * 24 * 3600;

fn at(home: &Path, clock: &ProcessClock, words: &str) -> Command {
    let mut command = quorate(words);
    command.current_dir(home).envs(clock.environment());
    command
}

#[test]
fn a_cluster_that_was_off_until_its_cas_expired_returns_with_its_node() {
    let home = tempfile::tempdir().unwrap();
    let (clock, api) = (ProcessClock::new(&home.path().join("clock")).unwrap(), free_address());
    let run = |words: &str| at(home.path(), &clock, words);
    let server = format!("server --name m1 --data-dir m1 --listen {api} --kubeconfig kc");
    let node = |more: &str| {
        let flags = "--name n1 --data-dir n1 --runtime simulated --node-address 127.0.0.1";
        run(&format!("node {flags} --join {api} --balancer-listen {}{more}", free_address()))
    };
    let member = Running::start(run(&server));
    member.says("ready");
    let token = said(run("token create --kubeconfig kc"));
    Running::start(node(&format!(" --token {}", token.trim()))).says("node agent started");
    drop(member);

    clock.set(11 * YEAR).unwrap();
    let refused = refusal(run(&server));
    let command = refused.split('`').nth(1).and_then(|command| command.strip_prefix("quorate ")).unwrap();
    said(run(command));
    let member = Running::start(run(&server));
    member.says("ready");
    Running::start(node("")).says("node agent started");
    said(run("token list --kubeconfig kc"));
}
