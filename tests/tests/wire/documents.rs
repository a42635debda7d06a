//! Discovery and OpenAPI: equal to upstream's in everything but the wording of descriptions.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_api::codec::protobuf::{Reader, WireValue};
use quorate_lab::await_until::await_until;
use serde_json::{Value, json};

use crate::encodings::seen;
use crate::pair::{CBOR, JSON, PROTOBUF, Pair, Side, YAML, each, header, none};

const AGGREGATED: &str = ";g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
/// Upstream still stores these in a beta version and we in v1, which is what `storageVersionHash` tells.
const STORED_AS_BETA: [&str; 5] = [
    "clustertrustbundles",
    "customresourcedefinitions",
    "devicetaintrules",
    "podcertificaterequests",
    "storageversionmigrations",
];

/// `api/v1`, `apis/apps`, `version` and so on.
fn sections(side: &Side) -> Result<Vec<String>> {
    Ok(side.json("/openapi/v3")?["paths"].as_object().context("no index")?.keys().cloned().collect())
}

pub(crate) fn discovery(pair: &Pair) -> Result<()> {
    let mut found = pair.compare("/version", |side| {
        let mut version = side.json("/version")?;
        for own in ["gitVersion", "gitCommit", "gitTreeState", "buildDate", "goVersion", "compiler"] {
            version[own] = version[own].is_string().into();
        }
        Ok(version)
    })?;
    let mut requests = vec![("api".to_owned(), AGGREGATED), ("apis".to_owned(), AGGREGATED)];
    let served = sections(&pair.theirs)?.into_iter().filter(|path| path.starts_with("api"));
    requests.extend(served.chain(["apis/apps/v9", "apis/example.com/v1"].map(str::to_owned)).map(|path| (path, "")));
    for (path, form) in requests {
        for accept in [JSON, YAML, PROTOBUF, CBOR, "text/html"].map(|media_type| format!("{media_type}{form}")) {
            found.extend(pair.compare(&format!("/{path} as {accept}"), |side| {
                let answer = side.get(&format!("/{path}"), &accept)?;
                let mut body = seen(&answer);
                each(&mut body, &|resource| {
                    if STORED_AS_BETA.iter().any(|name| resource["name"] == *name) {
                        resource["storageVersionHash"] = resource["storageVersionHash"].is_string().into();
                    }
                });
                Ok(json!([body, header(&answer, "etag"), header(&answer, "cache-control")]))
            })?);
        }
    }
    none(&found)
}

pub(crate) fn openapi(pair: &Pair) -> Result<()> {
    let mut found =
        pair.compare("the index", |side| Ok(sections(side)?.into_iter().map(|path| (path, true)).collect()))?;
    let v3 = sections(&pair.ours)?.into_iter().map(|path| format!("/openapi/v3/{path}"));
    for path in v3.chain(["/openapi/v2".to_owned()]) {
        found.extend(pair.compare(&path, |side| side.json(&path).map(structure))?);
    }
    none(&found)
}

/// It leaves its definition, so it comes last.
pub(crate) fn custom(pair: &Pair) -> Result<()> {
    const V3: &str = "/openapi/v3/apis/my-shop.test/v1";
    let definition = quorate_demo::tools::repository().join("tests/peers/operators/published.yaml");
    none(&pair.compare("published", |side| {
        side.kubectl.run(&["create", "-f", &definition.to_string_lossy()])?;
        let [v2, mut v3] = await_until("the documents", Duration::from_secs(60), || {
            let both = [side.json("/openapi/v2")?, side.json(V3)?];
            Ok(both.iter().all(|it| it["paths"]["/apis/my-shop.test/v1/wares"].is_object()).then_some(both))
        })?;
        // Upstream's are made without what it knows of built-in kinds.
        let schemas = v3["components"]["schemas"].as_object_mut().context("no schemas")?;
        schemas
            .iter_mut()
            .filter(|(name, _)| name.starts_with("io.k8s."))
            .for_each(|(_, schema)| *schema = json!(true));
        let mut numbered = BTreeSet::new();
        for (version, path, schemas) in [("v2", "/openapi/v2", ".9."), ("v3", V3, ".5.1.")] {
            let (accept, mut all) =
                (format!("application/com.github.proto-openapi.spec.{version}@v1.0+protobuf"), BTreeSet::new());
            words("", side.get(path, &accept)?.body(), &mut all)?;
            numbered.extend(all.into_iter().filter(|word| word.starts_with(schemas)));
        }
        let numbered: Value = numbered.into_iter().map(|word| (word, true)).collect();
        let v3 = structure(v3);
        Ok(json!({"v2": structure(v2), "v3": [v3["paths"], v3["components"]["schemas"]], "protobuf": numbered}))
    })?)
}

/// Without descriptions, and with the parameters that upstream's v2 has in one place where they are used.
fn structure(mut document: Value) -> Value {
    let shared = document["parameters"].take();
    each(&mut document, &|value| {
        if let Some(name) = value["$ref"].as_str().and_then(|target| target.strip_prefix("#/parameters/")) {
            *value = shared[name].clone();
        }
        if let Some(members) = value.as_object_mut() {
            members.retain(|name, member| name != "description" || !member.is_string());
        }
    });
    document
}

/// Without knowing gnostic's messages: the same words stand under the same numbers.
pub(crate) fn openapi_protobuf(pair: &Pair) -> Result<()> {
    let mut found = Vec::new();
    for (version, path) in [("v2", ""), ("v3", "/api/v1"), ("v3", "/apis/apps/v1")] {
        let accept = format!("application/com.github.proto-openapi.spec.{version}@v1.0+protobuf");
        found.extend(pair.compare(&format!("{version}{path}"), |side| {
            let answer = side.get(&format!("/openapi/{version}{path}"), &accept)?;
            let mut all = BTreeSet::from([header(&answer, "content-type")]);
            words("", answer.body(), &mut all)?;
            ensure!(all.len() > 1000, "only {} words", all.len());
            // Upstream's v2 shares all parameters but those that clients look for.
            let is_parameter = |word: &str| {
                [".10.", ".8.2.2.9."].iter().any(|at| word.starts_with(at))
                    || word.starts_with(".8.2.2.") && word[8..].starts_with(".8.")
            };
            all.retain(|word| version == "v3" || !is_parameter(word) || word.ends_with(" fieldValidation"));
            Ok(all.into_iter().map(|word| (word, true)).collect())
        })?);
    }
    none(&found)
}

fn words(at: &str, message: &[u8], all: &mut BTreeSet<String>) -> Result<()> {
    let is_text = |text: &&str| {
        !text.starts_with('\n') && !text.contains(|letter: char| letter.is_control() && !matches!(letter, '\n' | '\t'))
    };
    let mut reader = Reader::new(message);
    while let Some((number, value)) = reader.next_field()? {
        let at = format!("{at}.{number}");
        let WireValue::Bytes(bytes) = value else {
            all.insert(format!("{at} {value:?}"));
            continue;
        };
        match std::str::from_utf8(bytes).ok().filter(is_text) {
            Some(text) => all.extend((!text.contains(' ')).then(|| format!("{at} {text}"))),
            None => words(&at, bytes, all)?,
        }
    }
    Ok(())
}

pub(crate) fn caching(pair: &Pair) -> Result<()> {
    const APPS: &str = "/openapi/v3/apis/apps/v1";
    none(&pair.compare("caching", |side| {
        let index = side.json("/openapi/v3")?;
        let hashed = index["paths"]["apis/apps/v1"]["serverRelativeURL"].as_str().context("no URL")?;
        let mut all = json!({});
        for (name, path, accept) in [
            ("aggregated", "/apis", &*format!("{JSON}{AGGREGATED}")),
            ("v2", "/openapi/v2", JSON),
            ("v3", APPS, JSON),
            ("hashed", hashed, JSON),
            ("stale", &format!("{APPS}?hash=0"), JSON),
            ("unacceptable", APPS, YAML),
            ("absent", "/openapi/v3/apis/apps/v9", JSON),
        ] {
            let first = side.get(path, accept)?;
            let tag = header(&first, "etag");
            let again = side.send("GET", path, &[("accept", accept), ("if-none-match", &tag)], b"")?;
            all[name] = json!({
                "codes": [first.status().as_u16(), again.status().as_u16()],
                "cache-control": header(&first, "cache-control"),
                "expires": first.headers().contains_key("expires"),
                "tag is the hash": hashed.ends_with(tag.trim_matches('"')),
                "leads to the hash": header(&first, "location") == hashed,
            });
        }
        Ok(all)
    })?)
}

pub(crate) fn explain(pair: &Pair) -> Result<()> {
    let mut found = Vec::new();
    for words in [
        ["explain", "pods", "--recursive", "--output=plaintext"],
        ["explain", "cronjobs", "--recursive", "--output=plaintext-openapiv2"],
        ["explain", "deployments.spec", "--recursive=false", "--output=plaintext"],
    ] {
        found.extend(pair.compare(&words.join(" "), |side| Ok(side.kubectl.run(&words)?.lines().collect()))?);
    }
    none(&found)
}
