//! Objects drawn from the schema of every kind, alone and laid over valid ones: they may be refused, but nothing panics
//! or fails, and what is accepted can be shown in every form.

use http::Method;
use quorate_api::codec::{self, FieldValidation};
use quorate_api::object::Object;
use quorate_api::resource::Verb;
use quorate_api::schema::{self, sample};
use quorate_apiserver_registry::{Registry, Row};
use quorate_apiserver_server::negotiate::{CBOR, JSON, PROTOBUF, YAML};
use serde_json::{Value, json};

use crate::world::World;

const FORMS: [&str; 4] = ["application/json;as=Table;v=v1;g=meta.k8s.io", PROTOBUF, CBOR, YAML];

/// Objects of each kind; `QUORATE_DRAWS` asks for another number.
fn draws() -> u64 {
    std::env::var("QUORATE_DRAWS").map_or(40, |number| number.parse().unwrap())
}

/// The reason of panics and of our own failures. A 500 without a reason is how upstream refuses some input: a bad binding,
/// a resourceVersion that is no number.
const FAILURE: &str = "InternalError";

/// The first of the differential tester's seeds of this kind, which is valid.
fn valid(row: &Row) -> Option<Value> {
    let group = row.resource.group.split('.').next().filter(|label| !label.is_empty()).unwrap_or("core");
    let text = std::fs::read_to_string(format!("../tests/seeds/{group}/{}.yaml", row.resource.plural)).ok()?;
    let read = |text: &str| codec::yaml::decode(text.as_bytes(), None, FieldValidation::Ignore).unwrap().value;
    text.split("\n---").map(read).find(|seed| seed["apiVersion"] == row.api_version)
}

fn drawn(message: &str, name: &str, seed: u64) -> Value {
    let mut object = sample::object(schema::named(message).unwrap(), seed);
    // Mostly sound, or few would get beyond the checks of metadata.
    if !seed.is_multiple_of(5) {
        object["metadata"] = json!({});
    }
    object["metadata"]["name"] = name.into();
    object
}

/// Returns whether there was an object to change.
async fn try_row(world: &World, row: &Row, failures: &mut Vec<String>) -> bool {
    let root = if row.resource.group.is_empty() { "api" } else { "apis" };
    let namespace = if row.namespaced() { "/namespaces/a" } else { "" };
    let collection = format!("/{root}/{}{namespace}/{}", row.api_version, row.resource.plural);
    let valid = valid(row).unwrap_or_default();
    let exists = world.post(&collection, &valid).await.code == 201;
    let name = valid["metadata"]["name"].as_str().unwrap_or("a");
    for (seed, accept) in (0..draws()).zip(FORMS.into_iter().cycle()) {
        let object = drawn(&row.message, name, seed);
        let mut requests = vec![
            (Method::POST, String::new(), JSON, drawn(&row.message, "new", seed)),
            (Method::PUT, format!("/{name}"), JSON, object.clone()),
            (Method::PATCH, format!("/{name}"), "application/merge-patch+json", object.clone()),
            (Method::PATCH, format!("/{name}"), "application/strategic-merge-patch+json", object),
        ];
        for part in
            row.resource.subresources.iter().filter(|part| part.verbs.contains(&Verb::Patch) && !part.takes_path)
        {
            let patch = drawn(if part.message.is_empty() { &row.message } else { &part.message }, name, seed);
            requests.push((Method::PATCH, format!("/{name}/{}", part.name), "application/merge-patch+json", patch));
        }
        for (method, below, content_type, body) in requests {
            let (path, headers) =
                (format!("{collection}{below}?dryRun=All"), [("content-type", content_type), ("accept", accept)]);
            let answer = world.call(method.clone(), &path, &headers, body.to_string()).await;
            let text = String::from_utf8_lossy(&answer.body);
            if answer.code > 500 || (answer.code == 500 && text.contains(FAILURE)) {
                failures.push(format!("{method} {path}, seed {seed}: {text:?}"));
            }
        }
    }
    exists
}

#[tokio::test(start_paused = true)]
async fn no_object_makes_a_write_fail() {
    let world = World::new().await;
    world.default_account("a").await;
    let (mut failures, mut changed) = (Vec::new(), 0);
    for row in Registry::built_in(quorate_api::resource::table(), true).rows() {
        changed += usize::from(try_row(&world, row, &mut failures).await);
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(changed >= 50, "only {changed} kinds had a valid object to change");
}

/// Also of objects that today's rules refuse: older ones may have let them in.
#[test]
fn every_object_has_a_cell_for_each_column() {
    for row in Registry::built_in(quorate_api::resource::table(), false).rows() {
        for seed in 0..draws() {
            let object = Object::from_value(drawn(&row.storage_message, "a", seed)).unwrap();
            let cells = (row.strategy.cells)(&object, jiff::Timestamp::UNIX_EPOCH);
            // Upstream gives an IPAddress one to spare.
            assert!(cells.len() >= row.strategy.columns.len(), "{}, seed {seed}", row.gvk());
        }
    }
}

/// Each second controller shows all references: 400 MB here, and 100 GB for the largest body.
#[tokio::test(start_paused = true)]
async fn a_refusal_does_not_grow_with_the_square_of_its_object() {
    let owner =
        |uid: u32| json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": uid.to_string(), "controller": true});
    let object = json!({"metadata": {"name": "a", "ownerReferences": (0..2_000).map(owner).collect::<Value>()}});
    let answer = World::new().await.post(crate::world::CONFIG_MAPS, &object).await.expect(422);
    assert!(answer.body.len() < 8 << 20, "{} bytes", answer.body.len());
    assert!(answer.message().ends_with("too many errors to list them all]"));
}
