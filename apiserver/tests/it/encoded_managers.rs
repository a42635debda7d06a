//! Writes that carry their managers as JSON give the answers of those that carry them in the tree.

use std::time::Duration;

use http::Method;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

use crate::world::World;

const PODS: &str = "/api/v1/namespaces/a/pods";
const MERGE: &str = "application/merge-patch+json";
const STRATEGIC: &str = "application/strategic-merge-patch+json";
const JSON_PATCH: &str = "application/json-patch+json";
/// Stands for a PUT of the stored object with the body merged in.
const WHOLE: &str = "application/json";

/// Subresource, media type and body; accepted or refused.
fn writes() -> Vec<(&'static str, &'static str, Value)> {
    let ready = |status| json!({"status": {"conditions": [{"type": "Ready", "status": status}]}});
    let own = json!([{"manager": "x", "operation": "Apply", "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {}}}]);
    vec![
        ("", MERGE, json!({"metadata": {"labels": {"a": "2", "b": "1"}}})),
        ("", MERGE, json!({"metadata": {"labels": null}})),
        ("", MERGE, json!({"metadata": {"labels": {"a": 1}}})),
        ("", MERGE, json!({"metadata": {"managedFields": own}})),
        ("", MERGE, json!({"metadata": {"managedFields": [{}]}})),
        ("", MERGE, json!({"metadata": {"managedFields": [{"fieldsV1": "{}"}]}, "unknown": 1})),
        ("", STRATEGIC, json!({"spec": {"containers": [{"name": "c", "image": "j"}]}})),
        ("", STRATEGIC, json!({"spec": {"hostname": "h"}})),
        ("", JSON_PATCH, json!([{"op": "remove", "path": "/metadata/managedFields/0"}])),
        ("", WHOLE, json!({})),
        ("", WHOLE, json!({"metadata": {"annotations": {"n": "1"}}})),
        ("/status", STRATEGIC, ready("True")),
        ("/status", STRATEGIC, ready("False")),
        ("/status", MERGE, json!({"status": {"podIP": "no address"}})),
        ("/status", WHOLE, json!({"spec": {"hostname": "h"}, "status": {"phase": "Running"}})),
        ("/ephemeralcontainers", STRATEGIC, json!({"spec": {"ephemeralContainers": [{"name": "e", "image": "i"}]}})),
    ]
}

/// Every answer, with `mark` taken out of the managers' names.
async fn answers(steps: &[((&str, &str, Value), &str)], mark: &str, escaped: &str) -> Vec<String> {
    let world = World::new().await;
    world.default_account("a").await;
    let spec = json!({"automountServiceAccountToken": false, "containers": [{"name": "c", "image": "i"}]});
    let pod = json!({"metadata": {"name": "p", "labels": {"a": "1"}}, "spec": spec});
    let mut answers = vec![world.post(&format!("{PODS}?fieldManager=creator{escaped}"), &pod).await.expect(201)];

    for ((subresource, media, body), manager) in steps {
        world.server.env().clock.sleep(Duration::from_secs(1)).await;
        let path = format!("{PODS}/p{subresource}?fieldManager={manager}{escaped}");
        let (method, body) = match *media {
            WHOLE => {
                (Method::PUT, quorate_api::patch::merge::apply(&world.get(&format!("{PODS}/p")).await.json(), body))
            }
            _ => (Method::PATCH, body.clone()),
        };
        answers.push(world.call(method, &path, &[("content-type", media)], body.to_string()).await);
    }

    let uid = answers[0].field("/metadata/uid");
    let shown = |answer: &crate::world::Answer| {
        let text =
            format!("{} {:?} {}", answer.code, answer.headers.get("warning"), String::from_utf8_lossy(&answer.body));
        text.replace(mark, "").replace(uid.as_str().unwrap(), "UID")
    };
    answers.iter().map(shown).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    /// A manager whose name is not ASCII keeps the managers in the tree.
    #[test]
    fn both_forms_give_the_same_bytes_and_refusals(
        steps in prop::collection::vec((select(writes()), select(&["creator", "one", "other"][..])), 12),
    ) {
        let [encoded, decoded] = [("QQ", "QQ"), ("é", "%C3%A9")].map(|(mark, escaped)| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
            runtime.block_on(answers(&steps, mark, escaped))
        });
        prop_assert_eq!(encoded, decoded);
    }
}
