//! What must hold of the documents by themselves, old APIs included; `make test-peers` compares them with upstream's.

use std::collections::BTreeSet;

use super::*;

fn all() -> Sections {
    sections(&Registry::built_in(quorate_api::resource::table(), true))
}

fn v3(path: &str) -> Value {
    document(Dialect::V3, &all().into_iter().filter(|(name, _)| name == path).collect(), Vec::new())
}

/// Every text under a member of this name, anywhere.
fn texts<'a>(value: &'a Value, name: &str) -> Vec<&'a str> {
    let below =
        value.as_object().into_iter().flat_map(|map| map.values()).chain(value.as_array().into_iter().flatten());
    below.flat_map(|inner| texts(inner, name)).chain(value[name].as_str()).collect()
}

#[test]
fn references_lead_somewhere_and_operations_have_names_of_their_own() {
    for document in [document(Dialect::V2, &all(), Vec::new()), v3("api/v1"), v3("apis/extensions/v1beta1")] {
        let references = texts(&document, "$ref");
        assert!(references.len() > 100);
        let dangling: Vec<_> = references.iter().filter(|target| document.pointer(&target[1..]).is_none()).collect();
        assert_eq!(dangling, Vec::<&&str>::new());
        let ids = texts(&document, "operationId");
        assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), ids.len());
        assert!(!texts(&document, "description").contains(&""));
    }
}

#[test]
fn every_kind_is_marked_and_described() {
    let sections = all();
    let document = document(Dialect::V2, &sections, Vec::new());
    for row in sections.values().flatten() {
        let schema = &document["definitions"][&row.message];
        let kinds = schema["x-kubernetes-group-version-kind"].as_array();
        assert!(kinds.is_some_and(|kinds| kinds.contains(&schemas::kind_mark(&row.gvk()))), "{}", row.gvk());
        assert!(schema["description"].is_string(), "{} is missing in descriptions.rs", row.message);
    }
}

#[test]
fn a_field_tells_its_values_and_its_default() {
    let mut port = v3("api/v1")["components"]["schemas"]["io.k8s.api.core.v1.ContainerPort"].take();
    assert!(port["properties"]["protocol"].as_object_mut().unwrap().remove("description").is_some());
    assert_eq!(
        port["properties"]["protocol"],
        json!({"type": "string", "default": "TCP", "enum": ["SCTP", "TCP", "UDP"]})
    );
    assert_eq!(port["required"], json!(["containerPort"]));
}

#[test]
fn protobuf_is_answered_by_the_name_that_clients_can_read() {
    let negotiate = |accept| Dialect::V2.negotiate(Some(&HeaderValue::from_static(accept)));
    let answer = negotiate("application/com.github.proto-openapi.spec.v2@v1.0+protobuf, application/json");
    assert_eq!(answer, Some("application/com.github.proto-openapi.spec.v2.v1.0+protobuf"));
    assert_eq!([negotiate("*/*"), negotiate("text/html")], [Some(JSON), None]);
}

#[test]
fn the_protobuf_form_has_the_numbers_of_openapi_v2() {
    let document = json!({"definitions": {"D": {"type": "object", "properties": {"e": {"$ref": "#/definitions/D"}}}}});
    let expected = b"\x4a\x2d\x0a\x2b\x0a\x01D\x12\x26\xb2\x01\x08\x0a\x06object\
        \xca\x01\x18\x0a\x16\x0a\x01e\x12\x11\x0a\x0f#/definitions/D";
    assert_eq!(gnostic::encode(Dialect::V2, &document), expected);
}

#[test]
fn the_protobuf_form_has_members_that_only_aggregated_servers_use() {
    let paths = json!({"paths": {"/": {"get": {"summary": "s", "deprecated": true}}}});
    assert_eq!(gnostic::encode(Dialect::V2, &paths), b"\x42\x0e\x12\x0c\x0a\x01/\x12\x07\x12\x05\x12\x01s\x58\x01");
    assert_eq!(gnostic::encode(Dialect::V3, &paths), b"\x22\x0e\x0a\x0c\x0a\x01/\x12\x07\x22\x05\x12\x01s\x50\x01");
    let schemas = json!({"D": {"readOnly": true}});
    let both = json!({"definitions": schemas, "components": {"schemas": schemas}});
    assert_eq!(gnostic::encode(Dialect::V2, &both), b"\x4a\x0a\x0a\x08\x0a\x01D\x12\x03\xd8\x01\x01");
    assert_eq!(gnostic::encode(Dialect::V3, &both), b"\x2a\x0d\x0a\x0b\x0a\x09\x0a\x01D\x12\x04\x0a\x02\x18\x01");
}

#[tokio::test]
async fn a_document_is_made_once_and_named_by_its_build() {
    let documents = Documents::default();
    let sections = Sections::from([("version".to_owned(), Vec::new())]);
    let get = || documents.get(Dialect::V3, JSON, sections.clone(), Vec::new());
    let (first, second) = (get().await, get().await);
    assert_eq!(first[0].as_ptr(), second[0].as_ptr());
    assert_eq!(serde_json::from_slice::<Value>(&first.concat()).unwrap(), v3("version"));
    assert_eq!(index("c1", &all()), index("c1", &all()));
    assert_ne!(index("c1", &all()), index("c2", &all()), "another build may have other schemas");
}
