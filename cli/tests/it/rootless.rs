//! Without root, a node is simulated only on request, or in a cluster that has nothing real.

use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::json;

use crate::api;
use crate::process::{QUORATE, Running, refusal};

const NOBODY: u32 = 65534;

/// As root, the command drops to another user. It starts by a descriptor, since that user may not reach the build.
pub(crate) fn unprivileged(home: &Path, words: &str) -> Command {
    let mut command = Command::new("/proc/self/fd/0");
    command.stdin(Stdio::from(std::fs::File::open(QUORATE).unwrap()));
    command.args(words.split(' ')).env_clear().env("HOME", home).current_dir(home);

    if nix::unistd::geteuid().is_root() {
        chown(home, Some(NOBODY), Some(NOBODY)).unwrap();
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

fn refused_because(conflict: &str) -> String {
    format!(
        "without root the node would only simulate its pods, but {conflict}; start quorate as root, or ask for a \
         simulation with --runtime simulated"
    )
}

#[test]
fn a_forgotten_sudo_is_refused_before_anything_is_written() {
    let home = tempfile::tempdir().unwrap();
    let used = home.path().join("used");
    std::fs::create_dir_all(used.join("node")).unwrap();
    std::fs::write(used.join("node/footprint.json"), "{}").unwrap();

    for (words, conflict) in [
        ("node --join 127.0.0.1:1", "it joins a cluster".to_owned()),
        ("up --listen 0.0.0.0:1", "other machines can join at --listen 0.0.0.0:1".to_owned()),
        ("up --listen 127.0.0.1:1 --data-dir used", format!("{} has run real containers", used.display())),
    ] {
        assert_eq!(refusal(unprivileged(home.path(), words)), refused_because(&conflict));
    }
    assert_eq!([home.path(), &used].map(|folder| std::fs::read_dir(folder).unwrap().count()), [1, 1]);
}

#[tokio::test]
async fn up_stops_simulating_when_a_real_node_joins_unless_it_was_asked_to() {
    let home = tempfile::tempdir().unwrap();
    let up = |flags: &str| {
        unprivileged(
            home.path(),
            &format!("up --name a --data-dir a --listen 127.0.0.1:0 --node-address 127.0.0.1{flags}"),
        )
    };
    let expected = refused_because("node real runs containerd");

    let running = Running::start(up(""));
    running.says("ready: ");
    let client = api::client(&home.path().join("a/kubeconfig")).await;
    let status = json!({"nodeInfo": {"containerRuntimeVersion": "containerd://1.7.0"}});
    api::create(&client, "/api/v1/nodes", &json!({"metadata": {"name": "real"}, "status": status})).await;
    running.says(&expected);
    drop(running);

    assert_eq!(refusal(up("")), expected);
    Running::start(up(" --runtime simulated")).says("ready: ");
}
