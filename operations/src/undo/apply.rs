//! Carries out a plan. A step that fails stops only those that need it, and a second run does what is left.

mod service;
mod volume;

use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use quorate_apiserver_services::backup::history::RESTORE_STATUS;
use quorate_reflector::client::{Client, Error, Request, items};
use serde_json::{Value, json};

use super::body;
use super::facts::PARALLEL;
use super::object::{owners, uid};
use super::plan::{Action, Plan, Step};

const MANAGER: &str = "quorate-restore";
/// Of an update that meets a controller's.
const ATTEMPTS: usize = 5;

#[derive(Debug, Default)]
pub struct Outcome {
    pub restored: usize,
    pub notes: Vec<String>,
    pub failures: Vec<String>,
}

pub fn run(client: &Client, Plan { steps, mut uids, .. }: Plan) -> BoxFuture<'_, Outcome> {
    Box::pin(async move {
        let mut outcome = Outcome::default();
        let mut written = Vec::new();
        let mut failed = BTreeSet::new();
        let failure = |step: &Step, error: &Error| format!("{}: {}", step.wanted, describe(error));

        for stage in steps.chunk_by(|one, other| one.stage == other.stage) {
            let writes: Vec<_> = stage.iter().map(|step| write(client, step, &failed)).collect();
            let results: Vec<_> = stream::iter(writes).buffered(PARALLEL).collect().await;
            for (step, result) in stage.iter().zip(results) {
                match result {
                    Ok(None) => {}
                    Ok(Some(object)) => {
                        if step.wanted.is_service() && service::has_moved(&step.body, &object) {
                            let note =
                                format!("{}: its address or a node port was taken, so it has another", step.wanted);
                            outcome.notes.push(note);
                        }
                        outcome.restored += usize::from(step.writes());
                        uids.insert(step.wanted.uid().to_owned(), uid(&object).to_owned());
                        written.push((step, object));
                    }
                    Err(error) => {
                        outcome.failures.push(failure(step, &error));
                        failed.insert(step.wanted.to_string());
                        // A namespace of that name may exist by now, and be another tenant's.
                        if step.action == Action::Create && step.wanted.kind() == ("", "Namespace") {
                            return outcome;
                        }
                    }
                }
            }
        }

        let links: Vec<_> = written.iter().map(|(step, object)| link(client, step, object, &uids)).collect();
        let results: Vec<_> = stream::iter(links).buffered(PARALLEL).collect().await;
        for ((step, _), result) in written.iter().zip(results) {
            outcome.failures.extend(result.err().map(|error| failure(step, &error)));
        }
        outcome
    })
}

fn conflict(message: impl Into<String>) -> Error {
    Error::status(409, message)
}

fn describe(error: &Error) -> String {
    match error.code() {
        Some(404) => format!("{}; if its CustomResourceDefinition was deleted, restore that first", error.message()),
        Some(_) => error.message().to_owned(),
        None => error.to_string(),
    }
}

async fn send(client: &Client, request: Request) -> Result<Value, Error> {
    client.attempt(&request.query("fieldManager", MANAGER)).await
}

/// Returns the object as it is now.
async fn write(client: &Client, step: &Step, failed: &BTreeSet<String>) -> Result<Option<Value>, Error> {
    if let Some(needed) = step.needs.intersection(failed).next().filter(|_| step.writes()) {
        return Err(conflict(format!("not written, since it needs {needed}")));
    }

    let object = match step.action {
        Action::Skip(_) | Action::Hold => return Ok(None),
        Action::Keep => step.body.clone(),
        Action::Update(_) => update(client, step).await?,
        Action::Create => create(client, step).await?,
    };
    if let Some(source) = &step.volume {
        volume::bind(client, source, &object).await?;
    }
    Ok(Some(object))
}

async fn create(client: &Client, step: &Step) -> Result<Value, Error> {
    let wanted = &step.wanted;
    let collection = wanted.resource.collection(wanted.namespace());
    let has_status = wanted.is_custom() && !step.body["status"].is_null();

    let created = if wanted.is_service() {
        service::write(client, step.body.clone(), |body| Request::post(&collection, body)).await
    } else {
        let request = Request::post(&collection, &step.body);
        send(client, if has_status { request.query(RESTORE_STATUS, "true") } else { request }).await
    };
    match created {
        Err(error) if error.is_conflict() && step.may_overwrite => update(client, step).await,
        Err(error) if has_status && error.is_refused() && error.message().contains("status") => {
            Err(conflict(format!("{}; --without-status creates it without its status", error.message())))
        }
        created => created,
    }
}

async fn update(client: &Client, step: &Step) -> Result<Value, Error> {
    let path = step.wanted.path();
    let decides_on_claims = step.wanted.is_stateful_set() || step.wanted.is_custom();

    let mut attempts = 1;
    loop {
        let found = client.attempt(&Request::get(&path)).await?;
        let is_as_planned =
            ["uid", "generation"].iter().all(|key| found["metadata"][key] == step.body["metadata"][key]);
        if decides_on_claims && !is_as_planned {
            return Err(conflict("it has changed since the plan was made"));
        }

        let body = body::as_update(&step.wanted, &found, &step.kept);
        let updated = if step.wanted.is_service() {
            service::write(client, body, |body| Request::put(&path, body)).await
        } else {
            send(client, Request::put(&path, &body)).await
        };
        match updated {
            Err(error) if error.is_conflict() && attempts < ATTEMPTS => attempts += 1,
            outcome => return outcome,
        }
    }
}

/// Adds the owners that exist by now, and gives the fields back to their former managers: one that applies them
/// server-side would otherwise meet conflicts.
async fn link(client: &Client, step: &Step, object: &Value, uids: &BTreeMap<String, String>) -> Result<(), Error> {
    let managers = items(&step.wanted.object, "/metadata/managedFields");
    let has_applier = step.action != Action::Keep && managers.iter().any(|entry| entry["operation"] == "Apply");
    let former = body::relinked(&step.wanted.object, uids);
    let path = step.wanted.path();
    let (mut object, mut attempts) = (object.clone(), 1);
    loop {
        let is_replaced =
            |owner: &Value| former.iter().any(|new| new["kind"] == owner["kind"] && new["name"] == owner["name"]);
        let others: Vec<&Value> = owners(&object).iter().filter(|owner| !is_replaced(owner)).collect();
        // A controller that has adopted it since keeps it.
        let is_adopted = others.iter().any(|owner| owner["controller"] == true);
        let added: Vec<&Value> = former.iter().filter(|owner| !is_adopted || owner["controller"] != true).collect();
        let is_linked = added.iter().all(|owner| owners(&object).iter().any(|own| own["uid"] == owner["uid"]));
        if is_linked && !has_applier {
            return Ok(());
        }
        let mut metadata = json!({"resourceVersion": object["metadata"]["resourceVersion"]});
        if !is_linked {
            metadata["ownerReferences"] = json!([others, added].concat());
        }
        if has_applier {
            metadata["managedFields"] = managers.into();
        }
        match send(client, Request::merge_patch(&path, &json!({"metadata": metadata}))).await {
            Err(error) if error.code() == Some(409) && attempts < ATTEMPTS => attempts += 1,
            outcome => return outcome.map(drop),
        }
        object = client.attempt(&Request::get(&path)).await?;
    }
}
