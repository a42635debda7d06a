//! An image that a secret has pulled is not available to pods without that secret.

use base64::Engine;
use quorate_env::{Env, Scope};
use quorate_node::run_agent;
use serde_json::{Value, json};

use super::{Api, config, phase, pod};

fn secret(name: &str, password: &str) -> Value {
    let logins = json!({"auths": {"r.example": {"username": "ann", "password": password}}});
    let data = json!({".dockerconfigjson": base64::engine::general_purpose::STANDARD.encode(logins.to_string())});
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": "default"}, "data": data})
}

#[tokio::test]
async fn an_image_on_the_node_needs_credentials_that_have_pulled_it() {
    let root = tempfile::tempdir().unwrap();
    let (api, scope) = (Api::new(), Scope::root("test"));
    let agent = run_agent(config(root.path()), Env::real(), scope.clone(), api.client());
    let story = async {
        for (name, password) in [("own", "right"), ("copy", "right"), ("guess", "wrong")] {
            api.put("secrets", secret(name, password));
        }
        // The simulated registry lets every pull succeed, so the last two show that a pull opens the image.
        for (name, secrets, policy, runs) in [
            ("owner", json!([{"name": "own"}]), "IfNotPresent", true),
            ("same", json!([{"name": "copy"}]), "Never", true),
            ("wrong", json!([{"name": "guess"}]), "Never", false),
            ("none", json!([]), "Never", false),
            ("anonymous", json!([]), "IfNotPresent", true),
            ("later", json!([]), "Never", true),
        ] {
            let containers = json!([{"name": "c", "image": "r.example/a:1", "imagePullPolicy": policy}]);
            api.put("pods", pod(name, json!({"containers": containers, "imagePullSecrets": secrets})));
            let is_refused = |pod: &Value| {
                pod["status"]["containerStatuses"][0]["state"]["waiting"]["reason"] == "ErrImageNeverPull"
            };
            let decided = api.until(name, "started or refused", |pod| phase(pod) == "Running" || is_refused(pod)).await;
            assert_eq!(!is_refused(&decided), runs, "{name}");
        }
        scope.cancel();
    };
    let (ended, ()) = tokio::join!(agent, story);
    ended.unwrap();
}
