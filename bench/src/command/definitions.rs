//! `definitions`: CustomResourceDefinitions of the size that operators have, applied on the server and then used.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method};
use serde_json::{Value, json};

use super::ServerFlags;
use super::memory::megabytes;
use crate::connection::{ANSWER_DEADLINE, Call, Pool};
use crate::latency::milliseconds;
use crate::load::{Source, count, drive};
use crate::process;
use crate::report::Report;

const CLIENTS: usize = 8;
const KINDS_PER_GROUP: usize = 10;
/// Of ten fields each: 30 kB of JSON in all, about what a provider of Crossplane has for a kind.
const SECTIONS: usize = 12;
/// kube-apiserver delays creates by two seconds for so long after a definition is established. That is not its speed.
const GRACE: Duration = Duration::from_secs(6);

#[derive(Debug, clap::Args)]
pub(super) struct Flags {
    #[command(flatten)]
    server: ServerFlags,
    #[arg(long, value_name = "N", default_value_t = 500)]
    definitions: usize,
    /// How long to wait before memory is measured.
    #[arg(long, value_name = "SECONDS", default_value_t = 12)]
    settle: u64,
}

#[expect(clippy::disallowed_methods, reason = "it lets a real process settle")]
pub(super) async fn run(flags: &Flags) -> Result<Report> {
    let (pool, all) = (flags.server.open().await?, 0..flags.definitions);
    let resident = || megabytes(process::memory(&flags.server.pid)?.resident);
    let settle = Duration::from_secs(flags.settle);
    tokio::time::sleep(settle).await;
    let (empty, before) = (resident()?, flags.server.meter()?);

    let mut served = send_all(&pool, all.clone().map(|number| apply(&pool, number)).collect::<Result<_>>()?).await?;
    for number in all.clone() {
        served += await_text(&pool, &collection(number), "items").await?;
    }
    tokio::time::sleep(settle.max(GRACE)).await;
    let idle = resident()?;
    // kube-apiserver may have closed those that were idle meanwhile.
    let pool = flags.server.open().await?;
    let create = |number| pool.prepare(Method::POST, &collection(number), Some(&object(number)));
    let used = send_all(&pool, all.clone().map(create).collect::<Result<_>>()?).await?;
    let published = await_published(&pool, all.last().context("there are no definitions")?).await?;
    let one_more = send_all(&pool, vec![apply(&pool, flags.definitions)?]).await?;
    let one_more = one_more + await_published(&pool, flags.definitions).await?;

    let mut report = Report::new(format!("{} CRDs", flags.definitions));
    report.add("applied and served", milliseconds(served), "ms");
    report.add("an object of each created", milliseconds(used), "ms");
    report.add("first read of OpenAPI", milliseconds(published), "ms");
    report.add("one more, applied and read in OpenAPI", milliseconds(one_more), "ms");
    flags.server.add_cpu(&mut report, &before, flags.definitions)?;
    report.add("RSS", idle, "MB");
    report.add("memory for each, idle", (idle - empty) * 1000.0 / count(flags.definitions), "kB");
    tokio::time::sleep(settle).await;
    report.add("RSS after use and OpenAPI", resident()?, "MB");
    Ok(report)
}

async fn send_all(pool: &Pool, calls: Vec<Call>) -> Result<Duration> {
    let source = |share: &[Call]| -> Source {
        let mut share = share.to_vec();
        Box::new(move || share.pop())
    };
    let outcome =
        drive(pool, calls.chunks(calls.len().div_ceil(CLIENTS).max(1)).map(source).collect(), Duration::MAX).await?;
    match outcome.first_error {
        Some(error) => bail!("{error}"),
        None => Ok(outcome.elapsed),
    }
}

/// How long it took until the answer had `text` in it.
async fn await_text(pool: &Pool, path: &str, text: &str) -> Result<Duration> {
    let mut waited = Duration::ZERO;
    loop {
        let answer = pool.client(0).send(pool.prepare(Method::GET, path, None)?).await?;
        waited += answer.elapsed;
        if answer.status.is_success() && String::from_utf8_lossy(&answer.body.concat()).contains(text) {
            return Ok(waited);
        }
        ensure!(waited < 5 * ANSWER_DEADLINE, "{path} still answers {} without {text}", answer.status);
    }
}

async fn await_published(pool: &Pool, number: usize) -> Result<Duration> {
    let (v3, name) = (format!("/openapi/v3/apis/{}/v1", group(number)), format!("Kind{number}List"));
    Ok(await_text(pool, &v3, &name).await? + await_text(pool, "/openapi/v2", &name).await?)
}

fn group(number: usize) -> String {
    format!("group{}.bench.test", number / KINDS_PER_GROUP)
}

fn collection(number: usize) -> String {
    format!("/apis/{}/v1/namespaces/default/kind{number}s", group(number))
}

fn object(number: usize) -> Value {
    json!({
        "apiVersion": format!("{}/v1", group(number)),
        "kind": format!("Kind{number}"),
        "metadata": {"name": "one"},
        "spec": {"section0": {"name": "one", "zones": ["a", "b"]}},
    })
}

fn section(number: usize) -> Value {
    let text = json!({"type": "string"});
    let mut fields = json!({
        "name": {"type": "string", "maxLength": 63, "pattern": "^[a-z][-a-z0-9]*$"},
        "policy": {"type": "string", "enum": ["Always", "Never"], "default": "Always"},
        "size": {"type": "integer", "format": "int32", "minimum": 0},
        "since": {"type": "string", "format": "date-time"},
        "enabled": {"type": "boolean"},
        "zones": {"type": "array", "items": text, "x-kubernetes-list-type": "set"},
        "tags": {"type": "object", "additionalProperties": text},
        "region": text, "account": text, "role": text,
    });
    for (name, field) in fields.as_object_mut().into_iter().flatten() {
        field["description"] = format!("The {name} of a Kind{number}, as its manual has it. ").repeat(4).into();
    }
    json!({"type": "object", "required": ["name"], "properties": fields})
}

fn apply(pool: &Pool, number: usize) -> Result<Call> {
    let name = format!("kind{number}s.{}", group(number));
    let sections: Value = (0..SECTIONS).map(|index| (format!("section{index}"), section(number))).collect();
    let rules = json!([{"rule": "!has(self.section1) || has(self.section0)"}]);
    let spec = json!({"type": "object", "properties": sections, "x-kubernetes-validations": rules});
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": name},
        "spec": {
            "group": group(number),
            "scope": "Namespaced",
            "names": {"plural": format!("kind{number}s"), "kind": format!("Kind{number}")},
            "versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"status": {}}, "schema": schema}],
        },
    });
    let path = format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{name}?fieldManager=bench");
    let mut request = pool.prepare(Method::PATCH, &path, Some(&definition))?;
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/apply-patch+yaml"));
    Ok(request)
}
