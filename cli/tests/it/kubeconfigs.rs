//! Several clusters on one machine, and how a command finds the one to ask.

use std::path::Path;
use std::process::Command;

use quorate_api::kubeconfig::{Kubeconfig, Section};
use serde_json::json;

use crate::process::{Running, quorate, refusal, said};
use crate::rootless::unprivileged;

const OTHER_CLUSTER: &str = "current-context: c\ncontexts: [{name: c, context: {cluster: k}}]\n\
                             clusters: [{name: k, cluster: {server: 'https://127.0.0.1:1'}}]";

fn within(home: &Path, words: &str) -> Command {
    let mut command = quorate(words);
    command.current_dir(home).env("HOME", home);
    command
}

fn up(home: &Path, name: &str, flags: &str) -> Running {
    let words = format!(
        "up --runtime none --listen localhost:0 --data-dir {name} --zone {name}-1 --kubeconfig {name}.kc{flags}"
    );
    let running = Running::start(within(home, &words));

    running.says("ready: ");
    running
}

#[test]
fn the_kubeconfigs_of_two_clusters_merge() {
    let home = tempfile::tempdir().unwrap();
    let _clusters = ["eu", "us"].map(|name| up(home.path(), name, &format!(" --name {name}")));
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
fn a_command_that_writes_names_its_cluster_and_refuses_to_differ_from_kubectl() {
    let home = tempfile::tempdir().unwrap();
    let _cluster = up(home.path(), "eu", " --name eu");
    let file = Kubeconfig::parse(&std::fs::read(home.path().join("eu.kc")).unwrap()).unwrap();
    let server = file.current(Section::Cluster)["server"].as_str().unwrap();

    let named = format!("using cluster {server} (context eu of eu.kc)\n");
    for (words, expected) in [("token create", named.as_str()), ("token list", "")] {
        let output = within(home.path(), &format!("{words} --kubeconfig eu.kc --context eu")).output().unwrap();
        assert_eq!((output.status.code(), String::from_utf8_lossy(&output.stderr)), (Some(0), expected.into()));
    }

    // Only a user other than root has a default data directory that a test can choose.
    for (folder, name) in [(".local/share/quorate", "kubeconfig"), (".kube", "config")] {
        std::fs::create_dir_all(home.path().join(folder)).unwrap();
        let text = if name == "config" { OTHER_CLUSTER.to_owned() } else { file.to_yaml() };
        std::fs::write(home.path().join(folder).join(name), text).unwrap();
    }
    for words in ["token create", "restore -n shop --to-time 1m --yes", "member remove eu", "federation drain eu"] {
        let refused = refusal(unprivileged(home.path(), words));
        assert!(
            refused.starts_with("kubectl uses the cluster https://127.0.0.1:1 (context c of "),
            "{words}: {refused}"
        );
    }
    assert_eq!(said(unprivileged(home.path(), "token list")).lines().count(), 2, "the head and the first token");
}

#[test]
fn only_tokens_need_a_ca_in_the_kubeconfig() {
    let home = tempfile::tempdir().unwrap();
    let _cluster = up(home.path(), "eu", " --name eu");
    let file = Kubeconfig::parse(&std::fs::read(home.path().join("eu.kc")).unwrap()).unwrap();
    let cluster = json!({"server": file.current(Section::Cluster)["server"], "insecure-skip-tls-verify": true});
    let unverified = Kubeconfig::single(("k", cluster), ("u", file.current(Section::User).clone()));
    std::fs::write(home.path().join("kc"), unverified.to_yaml()).unwrap();

    assert!(said(within(home.path(), "member list --kubeconfig kc")).contains("eu-1"));

    let refused = refusal(within(home.path(), "token list --kubeconfig kc"));
    assert_eq!(refused, "kc: no certificate authority, which a token must name; use a --kubeconfig that has one");
}

/// The names of the clusters, users and contexts.
fn names(path: &Path) -> String {
    let file = Kubeconfig::parse(&std::fs::read(path).unwrap()).unwrap();
    let of = |section| file.entries(section).map(|(name, _)| name).collect::<Vec<_>>().join(" ");

    [Section::Cluster, Section::User, Section::Context].map(of).join("; ")
}

#[test]
fn a_named_file_still_serves_scripts_and_survives_a_restart() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("eu.kc");

    for _start in 0..2 {
        let _cluster = up(home.path(), "eu", " --name eu");
        let text = std::fs::read_to_string(&path).unwrap();
        let file = Kubeconfig::parse(text.as_bytes()).unwrap();

        let expected = "quorate/eu; kubernetes-admin/eu; kubernetes-admin@quorate eu";
        assert_eq!(names(&path), expected);
        assert_eq!(*file.current(Section::Context), json!({"cluster": "quorate/eu", "user": "kubernetes-admin/eu"}));
        for key in ["server:", "certificate-authority-data:", "client-certificate-data:", "client-key-data:"] {
            assert_eq!(text.matches(key).count(), 1, "{key}");
        }
    }
}

#[test]
fn an_existing_file_keeps_its_names_and_an_unnamed_cluster_gets_none() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("eu.kc");
    let unnamed = "quorate; kubernetes-admin; kubernetes-admin@quorate";

    for (held, flags, expected) in [
        ("", "", unnamed),
        ("{name: quorate}", " --name eu", unnamed),
        ("{name: quorate/west}", " --name eu", "quorate/west; kubernetes-admin/west; kubernetes-admin@quorate west"),
    ] {
        let _gone_already = std::fs::remove_dir_all(home.path().join("eu"));
        std::fs::write(&path, format!("clusters: [{held}]")).unwrap();

        let _cluster = up(home.path(), "eu", flags);
        assert_eq!(names(&path), expected);
    }
}

/// Release 0.3.0 listed a named cluster and its user twice, by YAML aliases.
#[test]
fn a_file_with_two_names_keeps_both_and_gets_new_credentials_under_each() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("eu.kc");
    let held = "clusters: [{name: quorate, cluster: &cluster {server: 'https://localhost:1'}}, \
                {name: quorate/eu, cluster: *cluster}]";
    std::fs::write(&path, held).unwrap();

    for _start in 0..2 {
        let _cluster = up(home.path(), "eu", " --name eu");

        let expected = "quorate quorate/eu; kubernetes-admin kubernetes-admin/eu; kubernetes-admin@quorate eu";
        assert_eq!(names(&path), expected);
        for context in ["kubernetes-admin@quorate", "eu"] {
            let status = within(home.path(), &format!("status --kubeconfig eu.kc --context {context}"));
            assert!(said(status).contains("eu-1"), "{context}");
        }
    }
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
