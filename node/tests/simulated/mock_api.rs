//! What the other tests assume of the mock API.

use std::time::Duration;

use http::Request;
use quorate_env::Scope;
use serde_json::json;

use crate::api::Api;

/// A lost deletion looks like a container that does not stop.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_status_patch_does_not_overwrite_a_concurrent_deletion() {
    let api = Api::new();
    let client = api.client();
    api.put("pods", json!({"metadata": {"namespace": "default", "name": "p"}}));

    let scope = Scope::root("test");
    scope.spawn_until_cancelled("patches", async move {
        for number in 0..u64::MAX {
            let patch = json!({"status": {"message": number.to_string()}}).to_string().into_bytes();
            let request = Request::patch("/api/v1/namespaces/default/pods/p/status").body(patch).unwrap();
            client.request_text(request).await.unwrap();
        }
    });

    for grace in 1..200 {
        api.delete_pod("p", grace);
        let deleted = api.get("pods", "default", "p").unwrap();

        let patched = api.until("p", "patched", |pod| pod["status"] != deleted["status"]).await;
        assert_eq!(patched["metadata"]["deletionGracePeriodSeconds"], grace);
    }
    scope.close(Duration::from_secs(60)).await;
}
