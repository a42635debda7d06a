//! What holds in every encoding alike.

use serde_json::{Value, json};

use super::kind;
use crate::codec::{FieldValidation, MAX_DEPTH, MAX_OBJECTS, canonicalize, cbor, json, protobuf, yaml};
use crate::name::Gvk;
use crate::resource;
use crate::schema::{self, sample};

/// The object written and read again as JSON, YAML, CBOR and protobuf.
fn round_trips(gvk: &Gvk, object: &Value) -> [Result<Value, String>; 4] {
    let (of, strict) = (schema::for_gvk(gvk).unwrap(), FieldValidation::Strict);
    let [json, yaml, cbor] = [
        json::decode(&json::encode_canonical(object), Some(of), strict),
        yaml::decode(&yaml::encode(object), Some(of), strict),
        cbor::decode(&cbor::encode(object), Some(of), strict),
    ]
    .map(|read| read.map(|decoded| decoded.value).map_err(|error| error.to_string()));
    let protobuf = protobuf::decode(&protobuf::encode(gvk, of, object).unwrap(), None);
    [json, yaml, cbor, protobuf.map(|(_, value)| value).map_err(|error| error.to_string())]
}

#[test]
fn every_kind_comes_back() {
    for row in resource::table().rows().iter().filter(|row| !row.legacy) {
        let gvk = row.gvk(&row.versions[0].name);
        let of = schema::for_gvk(&gvk).unwrap();
        for seed in 0..8 {
            let mut object = sample::object(of, seed);
            (object["apiVersion"], object["kind"]) = (json!(gvk.api_version()), json!(gvk.kind));
            canonicalize(of, &mut object).unwrap();
            for again in round_trips(&gvk, &object) {
                let mut again = again.unwrap();
                canonicalize(of, &mut again).unwrap();
                assert_eq!(again, object, "{gvk}, seed {seed}");
            }
        }
    }
}

#[test]
fn depth_is_that_of_the_whole_value() {
    let nested = |levels| (0..levels).fold(json!(1), |inner, _| json!({"data": inner}));
    let revision = Gvk::new("apps", "v1", "ControllerRevision");
    assert_eq!(round_trips(&revision, &nested(MAX_DEPTH)).map(Result::err), [None, None, None, None]);
    assert_eq!(round_trips(&revision, &nested(MAX_DEPTH + 1)).map(Result::unwrap_err), ["exceeded max depth"; 4]);
}

#[test]
fn empty_messages_count_for_they_grow_by_their_defaults() {
    let endpoints = json!({"subsets": vec![json!({}); MAX_OBJECTS]});
    let refusals = round_trips(&Gvk::new("", "v1", "Endpoints"), &endpoints).map(Result::unwrap_err);
    assert_eq!(refusals, ["the body holds more than 131072 objects"; 4]);
}

#[test]
fn stray_bytes_are_replaced() {
    let text = b"{\"data\":{\"a\":\"\xe2\x82\",\"b\":\"\\ud83d\\ude00\\ud83d\\\\ud83d\"}}";
    let read = json::decode(text, Some(kind("v1", "ConfigMap")), FieldValidation::Strict).unwrap().value;
    assert_eq!(read["data"], json!({"a": "\u{fffd}\u{fffd}", "b": "😀\u{fffd}\\ud83d"}));
    let body = b"k8s\0\n\x0f\n\x02v1\x12\tConfigMap\x12\x09\x12\x07\n\x01a\x12\x02\xe2\x82";
    assert_eq!(protobuf::decode(body, None).unwrap().1["data"], json!({"a": "\u{fffd}\u{fffd}"}));
}

#[test]
fn the_zero_time_is_no_time() {
    let lease = json!({"spec": {"renewTime": "0001-01-01T00:00:00.000000Z"}});
    for again in round_trips(&Gvk::new("coordination.k8s.io", "v1", "Lease"), &lease) {
        assert_eq!(again.unwrap()["spec"], json!({}));
    }
}
