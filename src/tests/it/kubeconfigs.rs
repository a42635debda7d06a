//! Several clusters on one machine, and how a command finds the one to ask.

use std::path::Path;
use std::process::Command;

use quorate_api::kubeconfig::{Kubeconfig, Section};

use crate::process::{Running, quorate, refusal, said};

fn within(home: &Path, words: &str) -> Command {
    let mut command = quorate(words);
    command.current_dir(home).env("HOME", home);
    command
}

fn up(home: &Path, name: &str) -> Running {
    let words =
        format!("up --runtime none --listen localhost:0 --data-dir {name} --zone {name}-1 --kubeconfig {name}.kc");
    let running = Running::start(within(home, &words));

    running.says("ready: ");
    running
}

#[test]
fn the_kubeconfigs_of_two_clusters_merge() {
    let home = tempfile::tempdir().unwrap();
    let _clusters = ["eu", "us"].map(|name| {
        let named = format!("clusters: [{{name: quorate/{name}, cluster: {{}}}}]");
        std::fs::write(home.path().join(format!("{name}.kc")), named).unwrap();
        up(home.path(), name)
    });
    let status = |flags: &str| {
        let mut command = within(home.path(), &format!("status{flags}"));
        command.env("KUBECONFIG", "missing.kc:eu.kc::us.kc");
        command
    };

    for (flags, zone) in [
        ("", "eu-1"),
        (" --context us", "us-1"),
        (" --context eu", "eu-1"),
        (" --kubeconfig us.kc --context kubernetes-admin@quorate", "us-1"),
    ] {
        assert!(said(status(flags)).contains(zone), "{flags}");
    }

    let expected = "eu.kc:us.kc has no context \"asia\"; use one of: kubernetes-admin@quorate, eu, us";
    assert_eq!(refusal(status(" --context asia")), expected);
}

#[test]
fn a_new_file_has_the_released_names() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("eu.kc");
    let _cluster = up(home.path(), "eu");

    let file = Kubeconfig::parse(&std::fs::read(path).unwrap()).unwrap();
    let names = |section| file.entries(section).map(|(name, _)| name).collect::<Vec<_>>();
    assert_eq!([names(Section::Cluster), names(Section::User)], [["quorate"], ["kubernetes-admin"]]);
}

#[test]
fn kubectls_own_file_comes_last() {
    use quorate_operations::kubeconfig::search::Files;

    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join(".kube")).unwrap();

    for name in [".kube/config", "kubeconfig"] {
        let path = home.path().join(name);
        std::fs::write(&path, "").unwrap();
        assert_eq!(Files::by_default(home.path(), Some(home.path())).to_string(), path.display().to_string());
    }
}

#[test]
fn damage_is_named_by_its_field_or_line() {
    let home = tempfile::tempdir().unwrap();
    let refused = |words: &str, bytes: &[u8]| {
        std::fs::write(home.path().join("f"), bytes).unwrap();
        refusal(within(home.path(), words))
    };

    let join = "federation join eu --kubeconfig none --member-kubeconfig f";
    let text = "\u{feff}current-context: a\ncontexts: [{name: a, context: {user: u}}]\n\
                users: [{name: u, user: {client-key-data: LS\u{f6}t}}]";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let expected = "--member-kubeconfig f: client-key-data is not valid base64; copy the kubeconfig again";
    assert_eq!(refused(join, &utf16), expected);
    assert!(refused(join, b"kind: Config\nusers: a: b\n").contains("line 2"));

    let expected = "--config f: line 2: there is a non-breaking space; replace it with a plain one";
    assert_eq!(refused("up --config f", "name: a\nzone:\u{a0}b\nhub: true\n".as_bytes()), expected);
}
