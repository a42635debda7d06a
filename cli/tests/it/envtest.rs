//! The directory of `quorate envtest`, used as envtest uses it. `tests/peers/operators/stand-in/run` runs envtest itself.

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate_lab::await_until::await_true;
use serde_json::json;

use crate::api;
use crate::process::{Running, free_address, quorate, refusal, said};

const DEADLINE: Duration = Duration::from_secs(60);

fn install(home: &Path, flags: &str) -> Command {
    let mut command = quorate(&format!("envtest it's{flags}"));
    command.current_dir(home);
    command
}

fn program(home: &Path, name: &str, words: &str) -> Command {
    let mut command = Command::new(home.join("it's").join(name));
    command.args(words.split(' ')).current_dir(home);
    command
}

#[test]
fn only_the_chosen_controllers_run() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    said(install(home, " --controllers garbage-collector"));

    let pair = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let address = free_address();
    let cluster = json!({"server": format!("https://{address}"), "certificate-authority": "apiserver.crt"});
    let kubeconfig = quorate_api::kubeconfig::Kubeconfig::single(("c", cluster), ("u", json!({"token": "secret"})));
    for (name, text) in [
        ("apiserver.crt", pair.cert.pem()),
        ("apiserver.key", pair.signing_key.serialize_pem()),
        ("tokens", "secret,ann,1,system:masters".to_owned()),
        ("kubeconfig", kubeconfig.to_yaml()),
    ] {
        std::fs::write(home.join(name), text).unwrap();
    }

    let etcd = free_address();
    let _etcd = Running::start(program(home, "etcd", &format!("--data-dir=data --listen-client-urls=http://{etcd}")));
    await_true("etcd", DEADLINE, || Ok(TcpStream::connect(&etcd).is_ok())).unwrap();

    let port = address.rsplit(':').next().unwrap();
    let words = format!(
        "--etcd-servers=http://{etcd} --cert-dir=. --secure-port {port} --token_auth_file=tokens --anonymous-auth=F \
         --feature-gates=WatchList=true"
    );
    let server = Running::start(program(home, "kube-apiserver", &words));
    server.says("member started");

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = runtime.block_on(api::client(&home.join("kubeconfig")));
    let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "1"});
    let orphan = json!({"metadata": {"name": "orphan", "ownerReferences": [owner]}});
    runtime.block_on(api::create(&client, "/api/v1/namespaces/default/configmaps", &orphan));

    let is_empty = |plural: &str| {
        let list = runtime.block_on(api::get(&client, &format!("/api/v1/namespaces/default/{plural}")))?;
        anyhow::Ok(list["items"] == json!([]))
    };
    await_true("the orphan to be collected", DEADLINE, || is_empty("configmaps")).unwrap();
    assert!(is_empty("serviceaccounts").unwrap());

    let services = runtime.block_on(api::get(&client, "/api/v1/services")).unwrap();
    assert_eq!(services["items"].as_array().unwrap().len(), 1, "{services}");
}

#[test]
fn what_is_not_supported_is_refused_by_name() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    assert!(refusal(install(home, " --controllers gc")).starts_with("--controllers: unknown controller \"gc\""));
    said(install(home, ""));

    for (name, words, flag) in [
        ("kube-apiserver", "--etcd-servers=unused --watch_cache=false", "--watch-cache=false"),
        ("etcd", "--quota-backend-bytes=1", "--quota-backend-bytes"),
    ] {
        let expected = format!("{flag} is not supported by the stand-in for {name}; remove it from the suite");
        assert_eq!(refusal(program(home, name, words)), expected);

        let dated = std::fs::read_to_string(home.join("it's/last-error.txt")).unwrap();
        assert_eq!(dated.trim_end().split_once("Z ").unwrap().1, expected);
    }

    std::fs::write(home.join("it's/etcd"), "the real one").unwrap();
    assert!(refusal(install(home, "")).ends_with("etcd is another program, and would be lost; name a new directory"));
}

#[test]
fn a_stand_in_exits_if_its_parent_was_gone_at_its_start() {
    let home = tempfile::tempdir().unwrap();
    said(install(home.path(), ""));

    let etcd = format!(r#"exec "./it's/etcd" --data-dir=data --listen-client-urls=http://{}"#, free_address());
    let orphan = format!("(while kill -0 $$ 2>/dev/null; do :; done; {etcd}) &");
    // The pipe stays open for as long as the stand-in runs.
    let script = r#"sh -c "$0" | timeout 60 cat"#;
    let status = Command::new("setsid").args(["-w", "sh", "-c", script, &orphan]).current_dir(&home).status().unwrap();

    assert!(status.success());
    assert!(!home.path().join("it's/last-error.txt").exists());
}
