//! Users' text in what commands print and save.

use serde_json::json;

use crate::api;
use crate::process::{Running, free_address, quorate, refusal, said};

#[tokio::test]
async fn output_errors_and_bundles_hold_no_control_character_or_password() {
    let home = tempfile::tempdir().unwrap();
    let run = |words: &str| {
        let mut command = quorate(words);
        command.current_dir(home.path()).env("KUBECONFIG", "data/kubeconfig");
        command
    };
    let words = "up --runtime simulated --name a --data-dir data --log-level error,quorate::command=info --listen";
    let member = Running::start(run(&format!("{words} {}", free_address())));
    member.says(": ready");

    let client = api::client(&home.path().join("data/kubeconfig")).await;
    api::create(&client, "/api/v1/namespaces/default/serviceaccounts", &json!({"metadata": {"name": "a"}})).await;
    let spec = json!({
        "serviceAccountName": "a",
        "containers": [{"name": "a", "image": "a"}],
        "volumes": [{"name": "a", "persistentVolumeClaim": {"claimName": "x\u{1b}[2J"}}],
    });
    api::create(&client, "/api/v1/namespaces/default/pods", &json!({"metadata": {"name": "a"}, "spec": spec})).await;

    let why = said(run("why a"));
    assert!(why.contains(r"x\u001b[2J") && !why.contains('\u{1b}'), "{why:?}");
    assert_eq!(refusal(run("support-bundle --log x\u{9b}")), r"--log x\u009b: No such file or directory (os error 2)");

    std::fs::write(home.path().join("log"), "\u{1b}[2J password: hunter2\n").unwrap();
    said(run("support-bundle --log log --out bundle"));
    let bundle = std::fs::read_to_string(home.path().join("bundle")).unwrap();
    assert!(bundle.contains("==== log\n\\u001b[2J password: [redacted]\n"), "{bundle}");
}
