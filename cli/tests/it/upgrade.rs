//! `quorate upgrade` of one machine. `tests/upgrade/command.py` has a cluster under load.

use std::fs::Permissions;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use crate::process::{QUORATE, Running, free_address, quorate, refusal, said};

fn digest(file: &Path) -> String {
    quorate_apiserver_pki::digest(&std::fs::read(file).unwrap())
}

#[test]
fn a_bad_binary_changes_nothing_and_a_good_one_is_installed() {
    let home = tempfile::tempdir().unwrap();
    let (installed, new) = (home.path().join("quorate"), home.path().join("new"));
    assert!(Command::new("strip").arg("-o").arg(&installed).arg(QUORATE).status().unwrap().success());
    std::fs::set_permissions(&installed, Permissions::from_mode(0o750)).unwrap();
    let run = |words: &str| {
        let mut command = quorate(words);
        command.current_dir(home.path()).env("KUBECONFIG", "data/kubeconfig");
        command
    };
    let up = |more: &str| {
        let words = format!("up --runtime simulated --name a --data-dir data --listen {}{more}", free_address());
        let mut command = Command::new(&installed);
        command.args(words.split(' ')).args(["--log-level", "error,quorate::command=info"]).current_dir(home.path());
        let running = Running::start(command);
        running.says(": ready");
        running
    };
    let upgrade = |more: &str| run(&format!("upgrade --to new --sha256 {} --snapshot before{more}", digest(&new)));
    let (old, without_consent) = (digest(&installed), up(""));
    std::fs::write(&new, "#!/bin/sh\nexit 3\n").unwrap();
    assert!(refusal(upgrade("")).contains("member a was not started with --allow-upgrades"));
    drop(without_consent);

    let flags = |text: &str| std::fs::write(home.path().join("flags.yaml"), text).unwrap();
    flags("allow-upgrades: true");
    let member = up(" --config flags.yaml");
    flags("flag-of-the-next-release: true");
    assert!(refusal(upgrade("")).contains("its present binary would not start again"));
    flags("allow-upgrades: true");
    assert!(refusal(run(&format!("upgrade --to new --sha256 {old}"))).contains("nothing was changed"));
    assert!(refusal(upgrade(" --machines b")).contains("no member or node is called \"b\""));
    assert!(refusal(upgrade("")).contains("does not start as quorate"));
    let script = |version: &str, rest: &str| {
        std::fs::write(&new, format!("#!/bin/sh\n[ \"$1\" = version ] && exec {version}\n{rest}\n")).unwrap();
    };
    script("echo feature level: 1", "");
    assert!(refusal(upgrade("")).contains("has feature level 1, and the cluster needs"));
    assert!(!home.path().join("before").exists());
    script("./quorate version", "exit 4");
    assert!(refusal(upgrade("")).contains("runs its old binary again: the new binary ended with exit status: 4"));
    member.says(": ready");
    script("./quorate version", "exec sleep 600");
    assert!(refusal(upgrade(" --timeout 1s")).contains("runs its old binary again: the new binary was not healthy"));
    member.says(": ready");
    assert_eq!(digest(&installed), old);

    std::fs::copy(&installed, &new).unwrap();
    std::fs::File::options().append(true).open(&new).unwrap().write_all(b"newer").unwrap();
    assert!(said(upgrade("")).contains("member a is upgraded"));
    assert_eq!([digest(&installed), digest(&home.path().join("quorate.previous"))], [digest(&new), old]);
    assert_eq!(installed.metadata().unwrap().permissions().mode() & 0o777, 0o750);
    assert!(!said(upgrade("")).contains("is upgraded"));
    assert!(said(run("upgrade --finish")).starts_with("the upgrade is finished"));
}
