//! A pod's certificate through its life, with the test as the signer.

use quorate_env::{Clock, Env, Scope};
use quorate_node::objects::Objects;
use quorate_node::pod_spec::fields::{Addresses, Allocatable};
use quorate_node::volumes::Volumes;
use serde_json::{Value, json};

use crate::api::Api;

const REQUESTS: &str = "podcertificaterequests";
const HOUR_MS: i64 = 3_600_000;

/// Answers the one request that is open.
fn answer(api: &Api, status: Value) {
    let open: Vec<Value> = api.all(REQUESTS).into_iter().filter(|request| request["status"].is_null()).collect();
    let [mut request] = <[Value; 1]>::try_from(open).unwrap();
    request["metadata"]["namespace"] = json!("default");
    request["status"] = status;
    api.put(REQUESTS, request);
}

#[tokio::test(start_paused = true)]
async fn a_certificate_is_awaited_renewed_with_a_new_key_and_kept_when_the_next_is_denied() {
    let (api, home, scope) = (Api::new(), tempfile::tempdir().unwrap(), Scope::root("test"));
    api.put("nodes", json!({"metadata": {"name": "n"}}));
    api.put("serviceaccounts", json!({"metadata": {"name": "default", "namespace": "default"}}));
    let clock = Clock::simulated("2030-01-01T00:00:00Z".parse().unwrap());
    let env = Env { clock: clock.clone(), ..Env::real() };
    let node = Allocatable { cpu_milli: 1, memory_bytes: 1 };
    let volumes = Volumes::new(home.path().to_owned(), Objects::start(api.client(), &env, &scope), env, node);
    let source = json!({"signerName": "s/s", "keyType": "ED25519", "keyPath": "key", "certificateChainPath": "chain"});
    let pod = serde_json::from_value(json!({
        "metadata": {"name": "p", "namespace": "default", "uid": "u"},
        "spec": {"nodeName": "n", "volumes": [{"name": "v", "projected": {"sources": [{"podCertificate": source}]}}]},
    }))
    .unwrap();
    let directory = volumes.volume_dir("u", "v");
    std::fs::create_dir_all(&directory).unwrap();
    let files = async || {
        let filled = volumes.refresh(&pod, &Addresses::default()).await.map_err(|error| error.source.to_string());
        filled.map(|()| ["chain", "key"].map(|name| std::fs::read_to_string(directory.join(name)).unwrap()))
    };

    for _attempt in 0..2 {
        assert_eq!(files().await.unwrap_err(), "credential bundle is not issued yet");
    }
    answer(&api, json!({"certificateChain": "first", "beginRefreshAt": "2030-01-01T01:00:00Z"}));
    let first = files().await.unwrap();
    assert_eq!((first[0].as_str(), volumes.renew_at("u")), ("first", "2030-01-01T01:00:00Z".parse().ok()));

    clock.set_offset(HOUR_MS);
    assert_eq!(files().await.unwrap(), first);
    answer(&api, json!({"certificateChain": "second", "beginRefreshAt": "2030-01-01T03:00:00Z"}));
    clock.set_offset(2 * HOUR_MS);
    let second = files().await.unwrap();
    assert!(second[0] == "second" && second[1] != first[1]);

    clock.set_offset(3 * HOUR_MS);
    files().await.unwrap();
    answer(&api, json!({"conditions": [{"type": "Denied", "lastTransitionTime": "2030-01-01T03:00:00Z"}]}));
    for hours in [4, 5] {
        clock.set_offset(hours * HOUR_MS);
        assert_eq!((files().await.unwrap(), api.all(REQUESTS).len()), (second.clone(), 3));
    }
}
