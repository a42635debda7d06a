//! Processes that were off while time passed or the members changed.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate_lab::await_until::await_true;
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

#[test]
fn a_balancer_remembers_the_members_beside_those_that_it_was_given() {
    let (home, api, relay, listen) = (tempfile::tempdir().unwrap(), free_address(), free_address(), free_address());
    let run = |words: &str| {
        let mut command = quorate(words);
        command.current_dir(&home).env("XDG_CACHE_HOME", home.path());
        command
    };
    let start = |words: &str, line: &str| {
        let running = Running::start(run(words));
        running.says(line);
        running
    };
    let _member = start(&format!("server --name m1 --data-dir m1 --listen {api} --kubeconfig kc"), "ready");
    // It stands in for a member that is removed later.
    let first = start(&format!("balancer --listen {relay} --members {api}"), "balancing");
    let words = format!("balancer --listen {listen} --members {relay} --kubeconfig kc");
    let balancer = start(&words, "balancing");
    await_true("the member is remembered", Duration::from_secs(60), || {
        let mut files = std::fs::read_dir(home.path().join("quorate/members")).into_iter().flatten().flatten();
        Ok(files.any(|file| file.path().extension().is_none()))
    })
    .unwrap();
    drop((first, balancer));

    let _balancer = start(&words, "balancing");
    said(run(&format!("kubeconfig --pki-dir m1/pki --server {listen} --out balanced")));
    said(run("token list --kubeconfig balanced"));
}
