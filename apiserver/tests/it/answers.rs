//! What kube-apiserver 1.37 answers to probes of the seeds in `tests/seeds`, kept so that no peer is needed to hold us to it.
//!
//! A file of `answers/` has a paragraph for each seed. Its first line is `FILE NAME COLLECTION`. Then come dry runs, each
//! `create`, `update` or `status` and a merge patch on the seed, with the answer indented below: the causes of a refusal,
//! or the warnings and what the server changed beyond the patch. Creates are sent before the seed exists.

use quorate_api::codec::{self, FieldValidation};
use quorate_api::patch::merge;
use serde_json::{Value, json};

use crate::world::{Answer, World};

fn seed(file: &str, name: &str) -> Value {
    let text = std::fs::read_to_string(format!("../tests/seeds/{file}.yaml")).unwrap();
    let decode =
        |document: &str| codec::yaml::decode(document.as_bytes(), None, FieldValidation::Ignore).unwrap().value;
    let found = text.split("\n---\n").map(decode).find(|seed| seed["metadata"]["name"] == name).unwrap();
    merge::apply(&found, &json!({"probes": null, "mutate": null}))
}

/// The object without what differs from run to run.
fn stable(answer: &Answer) -> Value {
    let text = answer.json().to_string().replace(answer.field("/metadata/uid").as_str().unwrap(), "UID");
    let volatile = json!({"metadata": {"creationTimestamp": null, "managedFields": null}});
    merge::apply(&serde_json::from_str(&text).unwrap(), &volatile)
}

fn told(answer: &Answer, base: &Value, patch: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    if answer.code == 422 {
        for cause in answer.field("/details/causes").as_array().unwrap() {
            let line = ["field", "message"].map(|part| cause[part].as_str().unwrap()).join(": ");
            if !lines.contains(&line) {
                lines.push(line);
            }
        }
    } else if answer.code >= 400 {
        lines.push(format!("{} {}", answer.code, answer.message()));
    } else {
        lines.extend(answer.headers.get_all("warning").iter().map(|warning| warning.to_str().unwrap().to_owned()));
        lines.push(merge::diff(&merge::apply(base, patch), &stable(answer)).to_string());
    }
    lines
}

/// The probes of one paragraph that are answered otherwise.
async fn replay(paragraph: &str) -> Vec<String> {
    let mut lines = paragraph.lines().peekable();
    let head: Vec<&str> = lines.next().unwrap().split(' ').collect();
    let [file, name, collection] = head[..] else { panic!("{head:?}") };
    let (world, seed) = (World::new().await, seed(file, name));
    let (dry_create, path) = (format!("{collection}?dryRun=All"), format!("{collection}/{name}"));
    let mut base = stable(&world.post(&dry_create, &seed).await.expect(201));
    let (mut exists, mut wrong) = (false, Vec::new());
    while let Some(line) = lines.next() {
        let (verb, patch) = line.split_once(' ').unwrap();
        let patch: Value = serde_json::from_str(patch).unwrap();
        if verb != "create" && !exists {
            world.post(collection, &seed).await.expect(201);
            if let Some(status) = seed.get("status") {
                world.merge(&format!("{path}/status"), &json!({"status": status})).await.expect(200);
            }
            (exists, base) = (true, stable(&world.get(&path).await));
        }
        let answer = match verb {
            "create" => world.post(&dry_create, &merge::apply(&seed, &patch)).await,
            "update" => world.merge(&format!("{path}?dryRun=All"), &patch).await,
            part => world.merge(&format!("{path}/{part}?dryRun=All"), &patch).await,
        };
        let expected: Vec<&str> =
            std::iter::from_fn(|| lines.next_if(|line| line.starts_with(' '))).map(str::trim_start).collect();
        let found = told(&answer, &base, &patch);
        if found != expected {
            wrong.push(format!("{file} {name}: {line}\n- {}\n+ {}", expected.join("\n- "), found.join("\n+ ")));
        }
    }
    wrong
}

#[tokio::test(start_paused = true)]
async fn probes_are_answered_as_by_upstream() {
    let mut wrong = Vec::new();
    for entry in std::fs::read_dir("tests/it/answers").unwrap() {
        for paragraph in std::fs::read_to_string(entry.unwrap().path()).unwrap().split("\n\n") {
            wrong.extend(replay(paragraph).await);
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
