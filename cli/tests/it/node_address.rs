//! A node whose requests come from another address than its own, as with several interfaces or behind NAT.

use std::path::Path;
use std::process::Command;

use crate::process::{Running, quorate, said};

/// Runs its arguments in a network with three addresses, and names its process in the file `pid`.
const IN_NETWORK: &str =
    r#"ip link set lo up; for n in 1 2 3; do ip address add 10.9.0.$n/32 dev lo; done; echo $$ >pid; exec "$@""#;

/// `quorate WORDS`, started by the command `wrapper`.
fn wrapped(home: &Path, wrapper: &[&str], words: &str) -> Command {
    let (inner, mut command) = (quorate(words), Command::new(wrapper[0]));
    command.args(&wrapper[1..]).arg(inner.get_program()).args(inner.get_args()).current_dir(home);
    command
}

fn has_address(home: &Path, node: &str, last: u8) -> bool {
    let file = std::fs::read(home.join(node).join("membership.json")).unwrap();
    let membership: serde_json::Value = serde_json::from_slice(&file).unwrap();
    let lines = membership["servingCert"].as_str().unwrap().lines().filter(|line| !line.starts_with('-'));
    let der = base64::Engine::decode(&base64::engine::general_purpose::STANDARD, lines.collect::<String>()).unwrap();
    der.windows(6).any(|name| name == [0x87, 4, 10, 9, 0, last])
}

#[test]
fn a_node_gets_its_address_signed_once_it_answers_there() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();
    let up = "up --runtime none --listen 10.9.0.1:6443 --data-dir member --kubeconfig kc --unverified-node-addresses 10.9.0.3/32";
    let member = Running::start(wrapped(home, &["unshare", "-rn", "sh", "-ec", IN_NETWORK, "sh"], up));
    member.says("ready: ");
    let pid = std::fs::read_to_string(home.join("pid")).unwrap();
    let beside =
        |words: &str| wrapped(home, &["nsenter", "--preserve-credentials", "-U", "-n", "-t", pid.trim()], words);
    let token = said(beside("token create --kubeconfig kc"));
    let start = |name: &str, last: u8| {
        let place = format!("--name {name} --data-dir {name} --node-address 10.9.0.{last}");
        let place = format!("{place} --balancer-listen 127.0.0.1:700{last}");
        Running::start(beside(&format!(
            "node --runtime simulated --join 10.9.0.1:6443 --token {} {place}",
            token.trim()
        )))
    };
    let (proving, exempt) = (start("proving", 2), start("exempt", 3));
    assert!(member.says("left out of a node's certificate").contains("10.9.0.2"));
    exempt.says("node agent started");
    assert!(has_address(home, "exempt", 3));
    // The first attempts may come before the node's server has started.
    let is_signed = (0..5).any(|_| {
        proving.says("the node has new certificates");
        has_address(home, "proving", 2)
    });
    assert!(is_signed);
}
