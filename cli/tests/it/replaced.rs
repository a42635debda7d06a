//! A member without its store, and the nodes of a cluster that was replaced.

use std::fs;

use nix::sys::signal::Signal;

use crate::process::{Running, free_address, quorate, refusal, said};
use crate::stalled_log::until;

const READY: &str = "command::server: ready";

fn stop(running: Running) {
    running.signal(Signal::SIGTERM);
    running.rest();
}

#[tokio::test]
async fn neither_an_empty_nor_a_replaced_store_is_taken_for_the_cluster() {
    let (home, address) = (tempfile::tempdir().unwrap(), free_address());
    let at = |name: &str| home.path().join(name);
    let run = |words: &str| {
        let mut command = quorate(words);
        command.current_dir(home.path());
        command
    };
    let server = |more: &str| run(&format!("server --name m1 --data-dir m1 --listen {address} --kubeconfig kc{more}"));
    let node = |more: &str| {
        let flags = "--name n1 --data-dir n1 --runtime simulated --node-address 127.0.0.1";
        Running::start(run(&format!("node {flags} --join {address} --balancer-listen {}{more}", free_address())))
    };
    let start = |more: &str| {
        let member = Running::start(server(more));
        member.says(READY);
        member
    };
    let cluster = || fs::read_to_string(at("m1/cluster-id")).unwrap().trim().to_owned();

    let member = start("");
    let token = format!(" --token {}", said(run("token create --kubeconfig kc")).trim());
    said(run("snapshot save saved --kubeconfig kc"));
    stop(member);
    let original = cluster();

    fs::rename(at("m1/store"), at("original")).unwrap();
    let refused = refusal(server(""));
    assert!(refused.ends_with(&format!("start with --ignore-cluster {original}")), "{refused}");
    let peer = free_address();
    assert_eq!(refusal(server(&format!(" --listen-peer {peer} --initial-members m1={peer}"))), refused);
    assert!(!at("m1/store").exists());

    said(run("snapshot restore saved --data-dir m1 --name m1"));
    let member = start("");
    let agent = node(&token);
    agent.says("node agent started");
    until("the node stores it", || fs::read_to_string(at("n1/membership.json")).unwrap().contains(&original)).await;
    drop(agent);
    stop(member);
    let successor = cluster();

    fs::rename(at("m1/store"), at("successor")).unwrap();
    fs::rename(at("original"), at("m1/store")).unwrap();
    let member = start("");
    let agent = node("");
    agent.says(&format!("is not used; to go back to it, start it with --ignore-cluster {successor}"));
    agent.says("no member can be reached or is ready");
    drop(member);
    let member = start(&format!(" --ignore-cluster {successor}"));
    agent.says("a member is reached again");
    drop((agent, member));

    fs::remove_dir_all(at("m1/store")).unwrap();
    start(&format!(" --ignore-cluster {original}"));
}
