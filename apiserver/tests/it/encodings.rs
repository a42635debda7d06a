//! Whatever the encoding, the same is said as in JSON.

use http::Method;
use quorate_api::codec::{FieldValidation, cbor, protobuf, yaml};
use quorate_apiserver_server::negotiate::Encoding;
use serde_json::{Value, json};

use crate::world::{Answer, World};

const SECRETS: &str = "/api/v1/namespaces/a/secrets";

fn secret() -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "data": {"k": "/wA="}})
}

fn read(encoding: Encoding, answer: &Answer) -> Value {
    assert_eq!(answer.headers["content-type"], encoding.media_type());
    match encoding {
        Encoding::Json => answer.json(),
        Encoding::Yaml => yaml::decode(&answer.body, None, FieldValidation::Strict).unwrap().value,
        Encoding::Cbor => cbor::decode(&answer.body, None, FieldValidation::Strict).unwrap().value,
        Encoding::Protobuf => protobuf::decode(&answer.body, None).unwrap().1,
    }
}

#[tokio::test(start_paused = true)]
async fn objects_lists_refusals_options_and_discovery() {
    let (world, path) = (World::new().await, format!("{SECRETS}/s"));
    for encoding in Encoding::ALL {
        let headers = [("content-type", encoding.media_type()), ("accept", encoding.media_type())];
        let created = world.call(Method::POST, SECRETS, &headers, encoding.encode(&secret()).unwrap()).await;
        assert_eq!(read(encoding, &created.expect(201))["data"], secret()["data"]);
        for path in [&path, SECRETS, "/api/v1/nodes/absent", "/apis/apps/v1"] {
            let answer = world.call(Method::GET, path, &headers, "").await;
            assert_eq!(read(encoding, &answer), world.get(path).await.json(), "{path} as {encoding:?}");
        }
        let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "dryRun": ["All"]});
        let tried = world.call(Method::DELETE, &path, &headers, encoding.encode(&options).unwrap()).await;
        assert_eq!(read(encoding, &tried), world.delete(&path, &Value::Null).await.expect(200).json());
    }
}

#[tokio::test(start_paused = true)]
async fn an_apply_in_cbor_is_the_same_apply() {
    let (world, path) = (World::new().await, format!("{SECRETS}/s?fieldManager=m"));
    let headers = [("content-type", "application/apply-patch+cbor")];
    let first = world.call(Method::PATCH, &path, &headers, cbor::encode(&secret())).await.expect(201);
    assert_eq!(world.patch(&path, "application/apply-patch+yaml", &secret()).await.expect(200).json(), first.json());
}

#[tokio::test(start_paused = true)]
async fn the_data_of_a_revision_comes_back_as_go_wrote_it() {
    const REVISIONS: &str = "/apis/apps/v1/namespaces/a/controllerrevisions";
    const DATA: &str = r#"{"args":["a \u0026\u0026 b \u003cc \u003ed \u2028\u2029"]}"#;
    let world = World::new().await;
    world
        .call(Method::POST, REVISIONS, &[], format!(r#"{{"metadata":{{"name":"r"}},"data":{DATA}}}"#))
        .await
        .expect(201);
    for encoding in [Encoding::Json, Encoding::Protobuf] {
        let answer = world.call(Method::GET, REVISIONS, &[("accept", encoding.media_type())], "").await;
        assert!(String::from_utf8_lossy(&answer.body).contains(DATA), "{:?}", answer.body);
    }
}
