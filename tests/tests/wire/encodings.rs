//! Answers and bodies in every encoding.

use anyhow::{Context, Result, ensure};
use quorate_api::codec::protobuf::{Reader, WireValue};
use quorate_api::codec::{FieldValidation, cbor, protobuf, yaml};
use quorate_api::name::Gvk;
use quorate_api::schema;
use serde_json::{Value, json};

use crate::pair::{Answer, CBOR, JSON, PROTOBUF, Pair, Side, YAML, byte_difference, differences, each, header, none};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const REVISIONS: &str = "/apis/apps/v1/namespaces/default/controllerrevisions";
/// Differ from server to server, or are texts of our own.
const OPAQUE: [&str; 7] =
    ["uid", "resourceVersion", "creationTimestamp", "time", "serverAddress", "cells", "description"];

/// An answer of any encoding as JSON.
pub(crate) fn seen(answer: &Answer) -> Value {
    let content_type = header(answer, "content-type");
    let mut body =
        decoded(&content_type, answer.body()).unwrap_or_else(|_| json!(answer.body().escape_ascii().to_string()));
    each(&mut body, &|value| {
        for name in OPAQUE {
            if let Some(opaque) = value.get_mut(name) {
                *opaque = json!(name);
            }
        }
    });
    json!({"code": answer.status().as_u16(), "type": content_type, "warnings": header(answer, "warning"), "body": body})
}

/// Of a watch, it must hold one event.
fn decoded(content_type: &str, body: &[u8]) -> Result<Value> {
    Ok(match content_type.split_once(';').unwrap_or((content_type, "")) {
        (PROTOBUF, "stream=watch") => {
            let (length, event) = body.split_first_chunk().context("no frame")?;
            ensure!(u32::from_be_bytes(*length) as usize == event.len());
            let object = protobuf::decode(field(field(event, 2)?, 1)?, None)?.1;
            json!({"type": String::from_utf8_lossy(field(event, 1)?), "object": object})
        }
        (PROTOBUF, _) => protobuf::decode(body, Some(&Gvk::new("", "v1", "Status")))?.1,
        (YAML, _) => yaml::decode(body, None, FieldValidation::Strict)?.value,
        (CBOR | "application/cbor-seq", _) => {
            ensure!(body.starts_with(&cbor::SELF_DESCRIBED));
            cbor::decode(body, None, FieldValidation::Strict)?.value
        }
        _ => serde_json::from_slice(body)?,
    })
}

fn field(message: &[u8], wanted: u32) -> Result<&[u8]> {
    let mut reader = Reader::new(message);
    loop {
        match reader.next_field()?.context("a field is missing")? {
            (number, WireValue::Bytes(bytes)) if number == wanted => return Ok(bytes),
            _ => {}
        }
    }
}

fn create(side: &Side, path: &str, object: &Value) -> Result<()> {
    let answer = side.send("POST", path, &[("content-type", JSON)], object.to_string().as_bytes())?;
    ensure!(answer.status() == 201, "{}", answer.body().escape_ascii());
    Ok(())
}

fn as_protobuf(object: &Value) -> Result<Vec<u8>> {
    let text = |name| object[name].as_str().unwrap_or_default();
    let gvk = Gvk::from_type_fields(text("apiVersion"), text("kind"))?;
    Ok(protobuf::encode(&gvk, schema::for_gvk(&gvk).context("no schema")?, object)?)
}

/// Every three of these pieces in a row: all styles of scalars, and all ways to fold them.
fn awkward_texts() -> Vec<String> {
    let long = "several words  in a row ".repeat(4);
    let pieces = [
        "", " ", "\n", "\t", "-", ":", "#", "'", "\"", "é😀", "1", "0", ".", "e", "_", "no", "2026-1-2", "T3:4:5Z",
        &long,
    ];
    pieces
        .iter()
        .flat_map(|one| pieces.iter().flat_map(move |two| pieces.map(|three| [*one, two, three].concat())))
        .collect()
}

pub(crate) fn same_bytes(pair: &Pair) -> Result<()> {
    let keys = ["a10", "a9", "a09", "aB", "a_", "a-b", "a.1", "Z", "1", "true", "", "a\nb", &"key ".repeat(40)];
    let keys: Value = keys.into_iter().map(|key| (key, json!([{"a": [[]]}]))).collect();
    let data = json!({"texts": awkward_texts(), "keys": keys, "numbers": [0.1, -1e-7, 1_234_567.1, i64::MIN]});
    create(&pair.theirs, REVISIONS, &json!({"metadata": {"name": "awkward"}, "revision": 1, "data": data}))?;
    let mut found = Vec::new();
    for path in [
        &format!("{REVISIONS}/awkward"),
        "/api/v1/namespaces/default/services/kubernetes",
        "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication",
        "/api/v1/nodes/absent",
        "/apis/rbac.authorization.k8s.io/v1/clusterroles/system:node",
        "/apis/flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations/catch-all",
        "/apis/apps/v1",
    ] {
        let get = |accept| pair.theirs.get(path, accept).map(Answer::into_body);
        let object: Value = serde_json::from_slice(&get(JSON)?)?;
        found.extend(byte_difference(path, &get(YAML)?, &yaml::encode(&object)));
        found.extend(byte_difference(path, &get(PROTOBUF)?, &as_protobuf(&object)?));
        // Upstream shuffles the keys of maps.
        found.extend(differences(path, &decoded(CBOR, &get(CBOR)?)?, &decoded(CBOR, &cbor::encode(&object))?));
        found.extend(differences(path, &object, &decoded(YAML, &get(YAML)?)?));
    }
    none(&found)
}

pub(crate) fn negotiation(pair: &Pair) -> Result<()> {
    for side in [&pair.theirs, &pair.ours] {
        create(side, SECRETS, &json!({"metadata": {"name": "a"}, "data": {"k": "/wA="}}))?;
    }
    let mut accepts = Vec::new();
    for media_type in [JSON, YAML, PROTOBUF, CBOR] {
        let forms = [
            "Table;v=v1",
            "PartialObjectMetadata;v=v1",
            "PartialObjectMetadataList;v=v1",
            "PartialObjectMetadataList;v=v1beta1",
        ];
        accepts.extend(forms.map(|form| format!("{media_type};g=meta.k8s.io;as={form}")));
        accepts.extend(
            ["", ";q=0", ";stream=watch", ";v=v1", ", application/json"].map(|more| format!("{media_type}{more}")),
        );
    }
    accepts
        .extend(["", "*/*, application/yaml", "application/*", "text/html", "application/cbor-seq"].map(str::to_owned));
    let mut found = Vec::new();
    for accept in &accepts {
        let mut requests = vec![("GET", ""), ("GET", "/a"), ("GET", "/absent"), ("DELETE", "/a?dryRun=All")];
        // Each takes a second.
        if accept.contains("stream=") || accept.contains("Metadata;") {
            requests.push(("GET", "?watch=1&timeoutSeconds=1"));
        }
        for (method, rest) in requests {
            let look =
                |side: &Side| Ok(seen(&side.send(method, &format!("{SECRETS}{rest}"), &[("accept", accept)], b"")?));
            found.extend(pair.compare(&format!("{method} {rest} as {accept}"), look)?);
        }
    }
    none(&found)
}

fn secrets() -> Result<Vec<(&'static str, Vec<u8>)>> {
    let secret = |field: &str, value: Value| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "b"}, field: value});
    let plain = secret("data", json!({"k": "/wA="}));
    let head = "apiVersion: v1\nkind: Secret\nmetadata: {name: b}\n";
    let mut bodies = vec![
        (PROTOBUF, as_protobuf(&plain)?),
        (CBOR, cbor::encode(&plain)),
        (CBOR, cbor::encode(&secret("other", json!(1)))),
        (CBOR, cbor::encode(&secret("stringData", json!({"k": 1})))),
        (CBOR, cbor::encode(&secret("immutable", json!("yes")))),
        ("Application/JSON; charset=utf-8", plain.to_string().into()),
        ("text/yaml", head.into()),
    ];
    let broken: [&[u8]; 6] =
        [b"\xa1", b"\xa0\x01", b"\xff", b"\x1c", b"\xa1\x41a\xf9\x7e\x00", b"\xa1\x44data\xa2\x41a\x40\x41a\x40"];
    bodies.extend(broken.map(|body| (CBOR, body.to_vec())));
    let rests = [
        "type: a\nstringData:\n  k: a\n  k: b\ntype:\n  b\n",
        "z: 1\nz: 2\n",
        "stringData: {a: &x tRue, b: *x, 1: !!str 1, y: 2026-01-02, c: !!binary aGk=, <<: {d: e}}\nimmutable: on",
        "stringData:\n  k: |\n    no end",
        "type: !!int x",
        "type: *x",
    ];
    bodies.extend(rests.map(|rest| (YAML, format!("{head}{rest}").into_bytes())));
    Ok(bodies)
}

pub(crate) fn bodies(pair: &Pair) -> Result<()> {
    let mut found = Vec::new();
    let mut compare = |method, path: String, media_type: &str, body: &[u8]| {
        let look = |side: &Side| Ok(seen(&side.send(method, &path, &[("content-type", media_type)], body)?));
        pair.compare(&format!("{method} {path} {}", body.escape_ascii()), look).map(|lines| found.extend(lines))
    };
    for (media_type, body) in secrets()? {
        for validation in ["Warn", "Strict"] {
            let query = format!("?dryRun=All&fieldManager=m&fieldValidation={validation}");
            compare("POST", format!("{SECRETS}{query}"), media_type, &body)?;
            compare("PATCH", format!("{SECRETS}/b{query}"), &media_type.replace('/', "/apply-patch+"), &body)?;
        }
    }
    let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Sideways"});
    for (media_type, body) in
        [(PROTOBUF, as_protobuf(&options)?), (CBOR, cbor::encode(&options)), (YAML, yaml::encode(&options))]
    {
        compare("DELETE", format!("{SECRETS}/b"), media_type, &body)?;
    }
    none(&found)
}
