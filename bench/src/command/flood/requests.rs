//! The requests that cost a server most memory for their size: beyond its limits, and just within them.

use anyhow::{Result, bail};
use bytes::Bytes;
use http::{Method, StatusCode};
use prost::encoding::bytes::encode as encode_field;
use serde_json::{Value, json};

use crate::connection::Pool;

pub(super) const NAMESPACE: &str = "flood";
pub(super) const THINGS: &str = "/apis/bench.example.com/v1/namespaces/flood/things";
pub(super) const CONFIG_MAPS: &str = "/api/v1/namespaces/flood/configmaps";
const PODS: &str = "/api/v1/namespaces/flood/pods";
const JSON: &str = "application/json";
const YAML: &str = "application/yaml";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const TABLE: &str = "application/json;as=Table;g=meta.k8s.io;v=v1";
/// Replaced in a body by a number that differs each time, so that each write changes something.
pub(super) const COUNTER: &str = "COUNTER";

#[derive(Clone, Debug)]
pub(super) struct Kind {
    pub(super) name: &'static str,
    pub(super) method: Method,
    pub(super) path: String,
    /// Of the body, or of the answer if there is none.
    pub(super) media: &'static str,
    pub(super) body: Bytes,
}

/// The largest that the server took.
pub(super) struct Seeds {
    pod: Value,
    wide: Value,
}

fn thing(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "bench.example.com/v1", "kind": "Thing", "metadata": {"name": name}, "spec": spec})
}

/// Each of the terms copies a hundred labels into its selector.
fn pod(name: &str, terms: usize) -> Value {
    let keys: Vec<String> = (0..100).map(|index| format!("k{index}")).collect();
    let term = json!({"topologyKey": "z", "labelSelector": {}, "matchLabelKeys": keys});
    let affinity = json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": vec![term; terms]}});
    let labels: Value = keys.iter().map(|key| (key.as_str(), "v")).collect();
    let spec = json!({"containers": [{"name": "c", "image": "i"}], "affinity": affinity, "serviceAccountName": "user"});
    json!({"metadata": {"name": name, "labels": labels}, "spec": spec})
}

/// Stores the largest object of a shape that the server takes, to within a fifth.
async fn largest(pool: &Pool, path: &str, mut size: usize, make: impl Fn(usize) -> Value) -> Result<Value> {
    loop {
        let object = make(size);
        let answer = pool.client(0).send(pool.prepare(Method::POST, path, Some(&object))?).await?;
        match answer.status {
            StatusCode::CREATED => return Ok(object),
            StatusCode::PAYLOAD_TOO_LARGE if size > 1 => size = size * 4 / 5,
            other => bail!("create in {path}: {other}: {}", answer.text()),
        }
    }
}

pub(super) async fn seed(user: &Pool) -> Result<Seeds> {
    super::await_served(user, THINGS).await?;
    for index in 0..16 {
        let data = json!({"k": "x".repeat(1_000_000)});
        user.ensure(CONFIG_MAPS, &json!({"metadata": {"name": format!("c{index}")}, "data": data})).await?;
    }
    let deep = |size| thing("deep", (0..100).fold(json!(vec![0; size]), |inner, _| json!({"a": inner})));
    largest(user, THINGS, 1_500_000, deep).await?;
    let wide = largest(user, THINGS, 130_000, |size| thing("wide", json!({"a": vec![json!({"a": 0}); size]}))).await?;
    Ok(Seeds { wide, pod: largest(user, PODS, 700, |terms| pod("stored", terms)).await? })
}

/// A pod of empty containers: two bytes each.
fn protobuf_pod(containers: usize) -> Vec<u8> {
    let field = |number, content: Vec<u8>| {
        let mut out = Vec::new();
        encode_field(number, &content, &mut out);
        out
    };
    let kind = [field(1, b"v1".to_vec()), field(2, b"Pod".to_vec())].concat();
    [b"k8s\0".to_vec(), field(1, kind), field(2, field(2, field(2, Vec::new()).repeat(containers)))].concat()
}

pub(super) fn all(seeds: &Seeds) -> Vec<Kind> {
    let kind = |name, method, path: String, media, body: Vec<u8>| Kind { name, method, path, media, body: body.into() };
    let post = |name, path, media, body| kind(name, Method::POST, format!("{path}?dryRun=All"), media, body);
    let get = |name, path: String, media| kind(name, Method::GET, path, media, Vec::new());
    let text = |value: &Value| value.to_string().into_bytes();
    let label = |name, path: String| {
        let patch = json!({"metadata": {"annotations": {"n": COUNTER}}});
        kind(name, Method::PATCH, path, "application/merge-patch+json", text(&patch))
    };
    let empty = json!({"metadata": {"name": "p"}, "spec": {"containers": vec![json!({}); 1_000_000]}});
    let nested = thing("nested", json!(vec![(0..100).fold(json!(0), |inner, _| json!([inner])); 15_000]));
    let head = "apiVersion: bench.example.com/v1\nkind: Thing\nmetadata: {name: t}\n";
    let aliases = format!("{head}a: &a [{}]\nspec: [{}]\n", "[[0]],".repeat(1000), "*a,".repeat(450));
    let (wide, deep, apply) = (format!("{THINGS}/wide"), format!("{THINGS}/deep"), "application/apply-patch+yaml");
    vec![
        post("create a pod that defaulting makes too large", PODS, JSON, text(&pod("p", 1250))),
        post("create the largest pod", PODS, JSON, text(&seeds.pod)),
        post("create a pod of empty containers", PODS, JSON, text(&empty)),
        post("create a pod as protobuf", PODS, PROTOBUF, protobuf_pod(130_000)),
        post("create nested lists as YAML", THINGS, YAML, text(&nested)),
        post("create YAML with aliases", THINGS, YAML, aliases.into_bytes()),
        kind(
            "apply the widest object",
            Method::PATCH,
            format!("{wide}?fieldManager=m&force=true"),
            apply,
            text(&seeds.wide),
        ),
        label("patch the widest object", wide),
        label("patch the deepest object", deep.clone()),
        label("patch the largest pod", format!("{PODS}/stored")),
        label("patch a ConfigMap", format!("{CONFIG_MAPS}/c0")),
        get("get as YAML", deep.clone(), YAML),
        get("get as indented JSON", format!("{deep}?pretty=true"), JSON),
        get("list as YAML", THINGS.to_owned(), YAML),
        get("list as a table", format!("{THINGS}?includeObject=Object"), TABLE),
        get("list as protobuf", PODS.to_owned(), PROTOBUF),
        get("list a page", format!("{CONFIG_MAPS}?limit=500"), JSON),
        get("watch as CBOR", format!("{THINGS}?watch=true&timeoutSeconds=5"), "application/cbor"),
    ]
}
