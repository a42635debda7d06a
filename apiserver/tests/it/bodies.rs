//! Bodies in other encodings.

use http::Method;
use quorate_api::codec::protobuf;
use quorate_api::name::Gvk;
use quorate_api::schema;
use serde_json::json;

use crate::world::{CONFIG_MAPS, World};

#[tokio::test(start_paused = true)]
async fn protobuf_goes_in_and_out() {
    let world = World::new().await;
    let gvk = Gvk::new("", "v1", "ConfigMap");
    let schema = schema::for_gvk(&gvk).unwrap();
    let body = protobuf::encode(&gvk, schema, &json!({"metadata": {"name": "c"}, "data": {"k": "v"}})).unwrap();
    let headers =
        [("content-type", protobuf_type()), ("accept", "application/vnd.kubernetes.protobuf,application/json")];
    let created = world.call(Method::POST, CONFIG_MAPS, &headers, body).await.expect(201);
    assert_eq!(created.headers["content-type"], protobuf_type());
    assert_eq!(protobuf::decode(&created.body, None).unwrap().1["data"]["k"], "v");
    let only =
        world.call(Method::GET, &format!("{CONFIG_MAPS}/c"), &[("accept", protobuf_type())], "").await.expect(200);
    assert_eq!(only.headers["content-type"], protobuf_type());
    let (read, value) = protobuf::decode(&only.body, None).unwrap();
    assert_eq!((read, &value["data"]["k"]), (gvk, &json!("v")));
    let broken = world.call(Method::POST, CONFIG_MAPS, &headers, &b"k8s\0\xff\xff"[..]).await;
    assert_eq!(broken.code, 400, "{}", broken.message());
}

fn protobuf_type() -> &'static str {
    "application/vnd.kubernetes.protobuf"
}

#[tokio::test(start_paused = true)]
async fn yaml_goes_in_and_out() {
    let world = World::new().await;
    let body = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: c\ndata:\n  k: v\n";
    let headers = [("content-type", "application/yaml"), ("accept", "application/yaml")];
    let created = world.call(Method::POST, CONFIG_MAPS, &headers, body).await.expect(201);
    assert_eq!(created.headers["content-type"], "application/yaml");
    let text = String::from_utf8(created.body.to_vec()).unwrap();
    assert!(text.contains("k: v") && text.contains("kind: ConfigMap"), "{text}");
}

/// The kind and object of a frame at the front of `stream`, which is taken off.
fn frame(stream: &mut Vec<u8>) -> (String, serde_json::Value) {
    let length = u32::from_be_bytes(stream[..4].try_into().unwrap()) as usize;
    let frame: Vec<u8> = stream.drain(..4 + length).skip(4).collect();
    // Both fields are length-delimited: the type, then the object around its raw bytes.
    let field = |bytes: &[u8], tag: u8| {
        assert_eq!(bytes[0], tag);
        let mut length = 0;
        let mut at = 1;
        loop {
            length |= usize::from(bytes[at] & 0x7f) << (7 * (at - 1));
            at += 1;
            if bytes[at - 1] & 0x80 == 0 {
                break;
            }
        }
        (bytes[at..at + length].to_vec(), bytes[at + length..].to_vec())
    };
    let (kind, rest) = field(&frame, 0x0a);
    let (object, rest) = field(&rest, 0x12);
    assert!(rest.is_empty());
    let (raw, _rest) = field(&object, 0x0a);
    (String::from_utf8(kind).unwrap(), protobuf::decode(&raw, None).unwrap().1)
}

#[tokio::test(start_paused = true)]
async fn a_watch_speaks_protobuf_to_those_who_want_nothing_else() {
    let world = World::new().await;
    let made = world.config_map("c", &json!({"k": "v"})).await.version();
    let path = format!("{CONFIG_MAPS}?watch=1&timeoutSeconds=5&allowWatchBookmarks=true");
    let answer = world.call(Method::GET, &path, &[("accept", protobuf_type())], "").await.expect(200);
    assert_eq!(answer.headers["content-type"], "application/vnd.kubernetes.protobuf;stream=watch");
    let mut stream = answer.body.to_vec();
    let (kind, object) = frame(&mut stream);
    assert_eq!((kind.as_str(), &object["data"]["k"]), ("ADDED", &json!("v")));
    assert_eq!(object["metadata"]["resourceVersion"], made);
    let (kind, object) = frame(&mut stream);
    assert_eq!((kind.as_str(), &object["metadata"]["resourceVersion"]), ("BOOKMARK", &json!(made)));
    assert_eq!(object["metadata"]["annotations"], json!({"k8s.io/initial-events-end": "true"}));
    assert_eq!(frame(&mut stream).0, "BOOKMARK");
    assert!(stream.is_empty());

    let store = world.server.storage().store();
    world.config_map("d", &json!({})).await.expect(201);
    store.compact(store.head()).await.unwrap();
    let path = format!("{CONFIG_MAPS}?watch=1&resourceVersion=1");
    let mut stream = world.call(Method::GET, &path, &[("accept", protobuf_type())], "").await.expect(200).body.to_vec();
    let (kind, object) = frame(&mut stream);
    assert_eq!((kind.as_str(), &object["reason"]), ("ERROR", &json!("Expired")));
    world.call(Method::GET, &path, &[("accept", "application/yaml")], "").await.expect(406);
}

/// Each answer as kube-apiserver 1.37 gives it.
#[tokio::test(start_paused = true)]
async fn what_cannot_be_read_is_told_in_upstreams_words() {
    let world = World::new().await;
    let nameless = r#"ConfigMap "" is invalid: metadata.name: Required value: name or generateName is required"#;
    let unrecognized = |why: &str| format!("the object provided is unrecognized (must be of type ConfigMap): {why}");
    let json = "application/json";
    let yaml = "application/yaml";
    for (content_type, body, code, message) in [
        (json, "null", 422, nameless.to_owned()),
        (yaml, "", 422, nameless.to_owned()),
        (
            json,
            "",
            400,
            unrecognized("couldn't get version/kind; json parse error: unexpected end of JSON input (<empty>)"),
        ),
        (
            json,
            "{\"kind\":\"ConfigMap\",}",
            400,
            unrecognized(
                "couldn't get version/kind; json parse error: invalid character '}' looking for beginning of object key \
                 string ({\"kind\":\"ConfigMap\",})",
            ),
        ),
        (
            yaml,
            "kind: ConfigMap\nmetadata:\n name: x\n  labels: {}",
            400,
            unrecognized(
                "yaml: line 4: mapping values are not allowed in this context \
                 (6b696e643a20436f6e6669674d61700a6d657461646174613a0a206e616d ...)",
            ),
        ),
        (
            protobuf_type(),
            "{}",
            400,
            unrecognized(
                "provided data does not appear to be a protobuf message, expected prefix [107 56 115 0] ({})",
            ),
        ),
        (
            json,
            "{\"data\":[]}",
            400,
            "ConfigMap in version \"v1\" cannot be handled as a ConfigMap: json: cannot unmarshal array into Go struct field \
             ConfigMap.data of type map[string]string"
                .to_owned(),
        ),
    ] {
        let answer = world.call(Method::POST, CONFIG_MAPS, &[("content-type", content_type)], body).await;
        assert_eq!((answer.code, answer.message()), (code, message), "{body}");
    }
}

#[tokio::test(start_paused = true)]
async fn options_and_patches_that_cannot_be_read_are_refused_without_a_change() {
    let world = World::new().await;
    world.config_map("c", &json!({"k": "v"})).await.expect(201);
    let path = format!("{CONFIG_MAPS}/c");
    let merge = "application/merge-patch+json";
    for (method, content_type, body, message) in [
        (Method::PATCH, merge, "{", "invalid JSON patch"),
        (
            Method::PATCH,
            "application/apply-patch+yaml",
            "a: b: c",
            "error encoding patch: yaml: mapping values are not allowed in this context",
        ),
        (
            Method::DELETE,
            "application/json",
            "{",
            "couldn't get version/kind; json parse error: unexpected end of JSON input",
        ),
        (
            Method::DELETE,
            "application/json",
            "{\"gracePeriodSeconds\":\"1\"}",
            "json: cannot unmarshal string into Go struct field DeleteOptions.gracePeriodSeconds of type int64",
        ),
    ] {
        let url = if method == Method::PATCH { format!("{path}?fieldManager=m") } else { path.clone() };
        let answer = world.call(method, &url, &[("content-type", content_type)], body).await.expect(400);
        assert_eq!(answer.message(), message, "{body}");
    }
    assert_eq!(world.get(&path).await.expect(200).field("/data/k"), "v");
    world.call(Method::DELETE, &path, &[("content-type", "application/json")], "null").await.expect(200);
}

#[tokio::test(start_paused = true)]
async fn no_key_has_a_meaning_to_the_json_library() {
    let (world, path) = (World::new().await, "/apis/apps/v1/namespaces/a/controllerrevisions");
    // With the features of these names it reads the text as JSON, and counts its depth from nothing again.
    for (name, key) in [("raw", "$serde_json::private::RawValue"), ("number", "$serde_json::private::Number")] {
        let data = json!({"a": [{key: "1"}, {key: 1}]});
        world.post(path, &json!({"metadata": {"name": name}, "revision": 1, "data": data})).await.expect(201);
        let patched = world.merge(&format!("{path}/{name}"), &json!({"revision": 2})).await.expect(200);
        assert_eq!(patched.json()["data"], data);
    }
}
