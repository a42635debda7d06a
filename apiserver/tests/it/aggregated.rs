//! Groups that another server serves.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use http::{Method, Response};
use http_body_util::BodyExt;
use quorate_api::codec::{FieldValidation, yaml};
use quorate_apiserver_admission::Plugins;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_pki::identity::Identity;
use serde_json::{Value, json};

use crate::remote::{Asked, Remote, json_response};
use crate::requests::{await_metric, metric};
use crate::rights;
use crate::world::{CONFIG_MAPS, World, configured};

pub(crate) const THINGS: &str = "/apis/example.com/v1/things";
const API_SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const API_SERVICE: &str = "/apis/apiregistration.k8s.io/v1/apiservices/v1.example.com";
const UNAVAILABLE: &str = r#"aggregator_unavailable_apiservice{name="v1.example.com"}"#;
const REASON: &str = "/status/conditions/0/reason";

pub(crate) fn things(asked: &Asked) -> Response<Body> {
    match asked.uri.as_str() {
        "/apis/example.com/v1" => json_response(&json!({"resources": [
            {"name": "things/status", "kind": "Thing", "verbs": ["get"]},
            {"name": "things", "singularName": "thing", "kind": "Thing", "verbs": ["list"], "shortNames": ["th"]},
        ]})),
        "/openapi/v2" => {
            json_response(&json!({"paths": {THINGS: {}, "/other": {}}, "definitions": {"Thing": {"type": "object"}}}))
        }
        "/openapi/v3" => {
            json_response(&json!({"paths": {"apis/example.com/v1": {"serverRelativeURL": "//evil?hash=1"}}}))
        }
        moved if moved.ends_with("/moved") => {
            Response::builder().status(302).header("location", "https://evil").body(Body::empty()).unwrap()
        }
        watch if watch.ends_with("?watch=1") => {
            let first = futures::stream::iter([std::io::Result::Ok(http_body::Frame::data("event".into()))]);
            let endless = futures::StreamExt::chain(first, futures::stream::pending());
            Response::new(Body::boxed(http_body_util::StreamBody::new(endless)))
        }
        other => json_response(&json!([asked.method.as_str(), other, String::from_utf8_lossy(&asked.body)])),
    }
}

pub(crate) async fn register(world: &World, remote: &Remote) {
    let mut spec = remote.as_service(world).await;
    let place = json!({"group": "example.com", "version": "v1", "groupPriorityMinimum": 17_900, "versionPriority": 1});
    spec.as_object_mut().unwrap().extend(place.as_object().unwrap().clone());
    world.post(API_SERVICES, &json!({"metadata": {"name": "v1.example.com"}, "spec": spec})).await.expect(201);
    world.await_field(API_SERVICE, REASON, |reason| reason == "Passed").await;
}

async fn start() -> (World, Remote) {
    let (world, remote) = (World::with_authority().await, Remote::start(|asked| async move { things(&asked) }).await);
    register(&world, &remote).await;
    (world, remote)
}

/// By its priority it is the second group.
async fn discovered(world: &World) -> Value {
    let accept = [("accept", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList")];
    world.call(Method::GET, "/apis", &accept, "").await.field("/items/1/versions")
}

#[tokio::test]
async fn requests_are_handed_on_in_the_name_of_their_user() {
    let (world, remote) = start().await;
    let last = || {
        let asked = remote.asked().into_iter().rfind(|asked| asked.uri.starts_with(THINGS)).unwrap();
        let own =
            asked.headers.iter().filter(|(name, _)| name.as_str().starts_with("x-remote") || *name == "authorization");
        let lines = own.map(|(name, value)| format!("{name}={}", value.to_str().unwrap()));
        asked.client.clone().into_iter().chain(lines).collect::<Vec<_>>().join(" ")
    };
    let extra = [("a.io/b".to_owned(), vec!["c".to_owned()])].into();
    let ann = Identity { uid: "7".to_owned(), extra, ..Identity::new("ann", &["system:masters"]) };
    let path = format!("{THINGS}?dryRun=All");
    assert_eq!(world.by(ann, Method::POST, &path, &json!([1])).await.json(), json!(["POST", path, "[1]"]));
    assert_eq!(
        last(),
        "front-proxy-client x-remote-user=ann x-remote-uid=7 x-remote-group=system:masters x-remote-extra-a.io%2fb=c"
    );
    let forged = [("x-remote-extra-x", "y"), ("authorization", "Bearer t"), ("connection", "x-remote-user")];
    world.call(Method::GET, THINGS, &forged, "").await.expect(200);
    assert_eq!(
        last(),
        "front-proxy-client x-remote-user=system:apiserver x-remote-group=system:masters x-remote-group=system:authenticated"
    );
    world.by(Identity::new("bob", &[]), Method::GET, THINGS, &Value::Null).await.expect(403);
    world.by(Identity::new("root ", &["system:masters"]), Method::GET, THINGS, &Value::Null).await.expect(503);
    world.get(&format!("{THINGS}/moved")).await.expect(502);

    let mut events = world.open(&format!("{THINGS}?watch=1"), &[]).await.into_body();
    assert_eq!(events.frame().await.unwrap().unwrap().into_data().unwrap(), "event");
    world.server.close();
    assert!(events.frame().await.is_none());
}

#[tokio::test]
async fn a_server_is_published_while_it_answers_and_stale_when_not() {
    let (world, _remote) = start().await;
    let kind = json!({"group": "", "version": "", "kind": "Thing"});
    let resource = json!({
        "resource": "things", "singularResource": "thing", "scope": "Cluster", "responseKind": kind, "shortNames": ["th"],
        "verbs": ["list"], "subresources": [{"subresource": "status", "responseKind": kind, "verbs": ["get"]}],
    });
    assert_eq!(discovered(&world).await, json!([{"version": "v1", "freshness": "Current", "resources": [resource]}]));
    assert_eq!(world.get("/apis/example.com").await.field("/preferredVersion/groupVersion"), "example.com/v1");
    let url = "/openapi/v3/apis/example.com/v1?hash=1";
    assert_eq!(world.get("/openapi/v3").await.field("/paths/apis~1example.com~1v1/serverRelativeURL"), url);
    assert_eq!(world.get(url).await.json(), json!(["GET", url, ""]));
    let v2 = world.get("/openapi/v2").await.json();
    let merged = json!([v2["paths"][THINGS], v2["paths"]["/other"], v2["definitions"]["Thing"]]);
    assert_eq!(merged, json!([{}, null, {"type": "object"}]));

    await_metric(&world, UNAVAILABLE, "0").await;
    for (service, wanted) in [(json!({"port": 1}), "FailedDiscoveryCheck"), (json!({"name": "x"}), "ServiceNotFound")] {
        world.merge(API_SERVICE, &json!({"spec": {"service": service}})).await.expect(200);
        world.await_field(API_SERVICE, REASON, |reason| reason == wanted).await;
        assert_eq!(world.get(THINGS).await.expect(503).body, "service unavailable\n");
        assert_eq!(discovered(&world).await, json!([{"version": "v1", "freshness": "Stale"}]));
    }
    await_metric(&world, UNAVAILABLE, "1").await;
    let losses = r#"aggregator_unavailable_apiservice_total{name="v1.example.com",reason="FailedDiscoveryCheck"}"#;
    await_metric(&world, losses, "1").await;
    world.delete(API_SERVICE, &Value::Null).await.expect(200);
    world.await_field("/apis", "/groups/1/name", |name| name == "apps").await;
    assert_eq!(metric(&world, UNAVAILABLE).await, None);
}

#[tokio::test]
async fn that_a_server_stores_nothing_is_recorded_until_it_says_otherwise() {
    let stores = Arc::new(AtomicBool::new(false));
    let remote = Remote::json({
        let stores = Arc::clone(&stores);
        move |_| {
            let verbs = if stores.load(Ordering::Relaxed) { ["list", "delete"] } else { ["list", "get"] };
            json!({"resources": [{"name": "things", "kind": "Thing", "namespaced": true, "verbs": verbs}]})
        }
    });
    let (world, remote) = (World::with_authority().await, remote.await);
    let mark_with_service = async |name: &str, reason: &str| {
        world.merge(API_SERVICE, &json!({"spec": {"service": {"name": name}}})).await.expect(200);
        world.await_field(API_SERVICE, REASON, |found| found == reason).await;
        world.get(API_SERVICE).await.field("/status/conditions/1/type")
    };

    register(&world, &remote).await;
    assert_eq!(mark_with_service("absent", "ServiceNotFound").await, "quorate.io/NoNamespacedObjects");

    stores.store(true, Ordering::Relaxed);
    assert_eq!(mark_with_service("remote", "Passed").await, Value::Null);
    assert_eq!(mark_with_service("absent", "ServiceNotFound").await, Value::Null);
}

#[tokio::test]
async fn a_server_with_openapi_v2_only_is_described_in_v3_too() {
    fn document(dialect: &str) -> Value {
        yaml::decode(include_bytes!("aggregated/converted.yaml"), None, FieldValidation::Strict).unwrap().value[dialect]
            .take()
    }
    let remote = Remote::start(|asked| async move {
        match asked.uri.as_str() {
            "/openapi/v2" => json_response(&document("v2")),
            "/openapi/v3" => Response::builder().status(404).body(Body::empty()).unwrap(),
            _ => things(&asked),
        }
    });
    let (world, remote) = (World::with_authority().await, remote.await);
    register(&world, &remote).await;
    let url = world.get("/openapi/v3").await.field("/paths/apis~1example.com~1v1/serverRelativeURL");
    let url = url.as_str().unwrap();
    assert_eq!(world.get(url).await.json(), document("v3"));
    assert_eq!(world.get(&format!("{url}0")).await.expect(301).headers["location"], url);
    let protobuf = [("accept", "application/com.github.proto-openapi.spec.v3.v1.0+protobuf")];
    let encoded = world.call(Method::GET, url, &protobuf, "").await.expect(200);
    assert!(encoded.body.starts_with(b"\x0a\x053.0.0\x12\x0b\x0a\x06Things"));
    let below = "/openapi/v3/apis/example.com/v1/x";
    assert_eq!(world.get(below).await.json(), json!(["GET", below, ""]));
    assert_eq!(world.get("/openapi/v2").await.field("/parameters/strict"), document("v2")["parameters"]["strict"]);
}

#[tokio::test]
async fn documents_stay_while_their_server_fails_to_give_them() {
    let given = AtomicUsize::new(0);
    let remote = Remote::start(move |asked| {
        let fails = asked.uri.starts_with("/openapi/") && given.fetch_add(1, Ordering::Relaxed) >= 2;
        std::future::ready(if fails {
            Response::builder().status(500).body(Body::empty()).unwrap()
        } else {
            things(&asked)
        })
    });
    let (world, remote) = (World::with_authority().await, remote.await);
    register(&world, &remote).await;
    let looks = || remote.asked().iter().filter(|asked| asked.uri == "/openapi/v2").count();
    // A server that has moved is asked at once; by the second time, what came of the first is published.
    for name in ["127.0.0.1", "localhost"] {
        let before = looks();
        world.merge("/api/v1/namespaces/a/services/remote", &json!({"spec": {"externalName": name}})).await.expect(200);
        world.await_field("/version", "", |_| looks() > before).await;
    }
    let url = world.get("/openapi/v3").await.field("/paths/apis~1example.com~1v1/serverRelativeURL");
    assert_eq!(url, "/openapi/v3/apis/example.com/v1?hash=1");
    assert_eq!(world.get("/openapi/v2").await.field("/definitions/Thing"), json!({"type": "object"}));
}

#[tokio::test]
async fn an_aggregated_owner_is_held_back_only_by_who_may_set_its_finalizers() {
    let plugins = Plugins::choose(&["OwnerReferencesPermissionEnforcement".to_owned()], &[]).unwrap();
    let world = World::bootstrapped(configured(|config| config.plugins = plugins)).await;
    let remote = Remote::start(|asked| async move { things(&asked) }).await;
    register(&world, &remote).await;
    rights::grant(&world, "create", "configmaps", &[]).await;
    rights::grant(&world, "update", "things/finalizers", &["hers"]).await;
    let [his, hers] = ["his", "hers"].map(|name| {
        let owner = json!({"apiVersion": "example.com/v1", "kind": "Thing", "name": name, "uid": "1", "blockOwnerDeletion": true});
        json!({"metadata": {"name": name, "ownerReferences": [owner]}})
    });
    rights::ann(&world, Method::POST, CONFIG_MAPS, &hers).await.expect(201);
    assert_eq!(
        rights::ann(&world, Method::POST, CONFIG_MAPS, &his).await.expect(403).message(),
        "configmaps \"his\" is forbidden: cannot set blockOwnerDeletion if an ownerReference refers to a resource you \
         can't set finalizers on: , <nil>"
    );
}
