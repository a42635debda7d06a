//! The role of a cluster: a federation hub or an ordinary cluster, for life.

use std::path::Path;
use std::process::Command;

use crate::process::{Running, free_address, quorate, refusal, said};

fn server(data: &Path, flags: &str) -> Command {
    let mut command = quorate("server --listen");
    command.arg(free_address()).arg("--data-dir").arg(data).args(flags.split_whitespace());
    command
}

#[test]
fn a_data_directory_keeps_its_role() {
    for (first, second, refused) in [
        ("--name a --hub", "--name a", "this cluster is a federation hub: start it with --hub"),
        ("--name a", "--name a --hub", "--hub: this cluster is not a federation hub"),
    ] {
        let home = tempfile::tempdir().unwrap();
        let data = home.path().join("data");
        Running::start(server(&data, first)).says(": ready");
        let said = refusal(server(&data, second));
        assert!(said.starts_with(refused), "{said}");
    }
}

#[test]
fn a_member_that_cannot_read_its_role_waits_for_a_quorum() {
    let home = tempfile::tempdir().unwrap();
    let pki = home.path().join("pki").display().to_string();
    said(quorate(&format!("pki create --dir {pki}")));
    let (a, b) = (free_address(), free_address());
    let start = |name: &str, peer: &str| {
        let flags = format!("--hub --name {name} --listen-peer {peer} --initial-members a={a},b={b} --pki-dir {pki}");
        Running::start(server(&home.path().join(name), &flags))
    };
    for member in &[start("a", &a), start("b", &b)] {
        member.says(": ready");
    }
    let alone = start("a", &a);
    alone.says("member started");
    let _other = start("b", &b);
    alone.says(": ready");
}

#[test]
fn a_command_waits_for_a_hub_that_is_starting() {
    let home = tempfile::tempdir().unwrap();
    let kubeconfig = home.path().join("kubeconfig").display().to_string();
    let hub = Running::start(server(&home.path().join("data"), &format!("--name a --hub --kubeconfig {kubeconfig}")));
    hub.says("member started");
    // Refused for as long as the file is missing, and never by the hub.
    let succeeds = (0..1000).any(|_| {
        let output = quorate(&format!("federation token eu --kubeconfig {kubeconfig}")).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() || said.contains("No such file"), "{said}");
        output.status.success()
    });
    assert!(succeeds, "the kubeconfig was not written");
}

#[tokio::test]
async fn only_a_table_of_pods_on_a_hub_says_where_they_run() {
    const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
    const HINT: &str = "299 - \"a hub runs no pods; `quorate federation kubeconfig` writes a kubeconfig that lists \
                        those of its member clusters\"";

    for (flag, hint) in [("--hub", Some(HINT)), ("", None)] {
        let home = tempfile::tempdir().unwrap();
        let kubeconfig = home.path().join("kubeconfig");
        let flags = format!("--name a {flag} --kubeconfig {}", kubeconfig.display());
        let member = Running::start(server(&home.path().join("data"), &flags));
        member.says("command::server: ready");
        let client = crate::api::client(&kubeconfig).await;

        for (resource, accept, expected) in
            [("pods", TABLE, hint), ("pods", "application/json", None), ("services", TABLE, None)]
        {
            let request = http::Request::get(format!("/api/v1/{resource}")).header("accept", accept);
            let response = client.send(request.body(kube::client::Body::empty()).unwrap()).await.unwrap();

            let warning = response.headers().get("warning").map(|value| value.to_str().unwrap());
            assert_eq!((response.status().as_u16(), warning), (200, expected), "{flag} {resource} {accept}");
        }
    }
}
