//! StatefulSets whose pods fail at once.

use serde_json::json;

use super::leader::Leader;

#[tokio::test(start_paused = true)]
async fn a_pod_that_is_always_rejected_is_replaced_ever_more_slowly() {
    let (leader, labels) = (Leader::start("2026-01-01T00:00:00Z"), json!({"app": "db"}));
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let spec = json!({"replicas": 1, "selector": {"matchLabels": labels}, "template": template});
    leader.create(
        "apps",
        "statefulsets",
        json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": spec}),
    );
    for _ in 0..60 {
        leader.wait(1).await;
        for pod in leader.running() {
            leader.exit(&pod, 1);
        }
    }
    assert_eq!(leader.created("pods").len(), 7, "at once, twice, and then after 1, 2, 4, 8 and 16 s");
}
