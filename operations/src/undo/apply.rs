//! Carries out a plan. A step that fails does not stop the others, and a second run does what is left.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use quorate_reflector::client::{Client, Error, Request, items, text};
use serde_json::{Value, json};

use super::live::{PARALLEL, VOLUMES};
use super::plan::{self, Action, Plan, Step, owners};

const MANAGER: &str = "quorate-restore";
/// Of an update that meets a controller's.
const ATTEMPTS: usize = 5;

#[derive(Debug, Default)]
pub struct Outcome {
    pub restored: usize,
    pub notes: Vec<String>,
    pub failures: Vec<String>,
}

pub fn run(client: &Client, Plan { steps, mut uids }: Plan) -> BoxFuture<'_, Outcome> {
    Box::pin(async move {
        let (mut outcome, mut written) = (Outcome::default(), Vec::new());
        let failure = |step: &Step, error: &Error| format!("{}: {}", step.wanted, describe(error));
        for stage in steps.chunk_by(|one, other| one.stage == other.stage) {
            let writes = stage.iter().map(|step| async move { (step, write(client, step).await) });
            for (step, result) in stream::iter(writes.collect::<Vec<_>>()).buffered(PARALLEL).collect::<Vec<_>>().await
            {
                match result {
                    Ok(None) => {}
                    Ok(Some(object)) => {
                        if step.action == Action::Create
                            && step.wanted.kind() == ("", "Service")
                            && has_moved(step, &object)
                        {
                            outcome.notes.push(format!(
                                "{}: its address or a node port was taken, so it has new ones",
                                step.wanted
                            ));
                        }
                        outcome.restored += usize::from(step.action != Action::Keep);
                        uids.insert(step.wanted.uid().to_owned(), text(&object, "/metadata/uid").to_owned());
                        written.push((step, object));
                    }
                    Err(error) => outcome.failures.push(failure(step, &error)),
                }
            }
        }
        let uids = &uids;
        let links = written.iter().map(|(step, object)| async move {
            link(client, step, object, uids).await.err().map(|error| failure(step, &error))
        });
        outcome.failures.extend(
            stream::iter(links.collect::<Vec<_>>()).buffered(PARALLEL).collect::<Vec<_>>().await.into_iter().flatten(),
        );
        outcome
    })
}

fn describe(error: &Error) -> String {
    match error.code() {
        Some(404) => format!("{}; if its CustomResourceDefinition was deleted, restore that first", error.message()),
        Some(_) => error.message().to_owned(),
        None => error.to_string(),
    }
}

fn has_moved(step: &Step, service: &Value) -> bool {
    ["clusterIP", "ports"].iter().any(|key| step.body["spec"][key] != service["spec"][key])
}

async fn send(client: &Client, request: Request) -> Result<Value, Error> {
    client.attempt(&request.query("fieldManager", MANAGER)).await
}

/// Returns the object as it is now.
async fn write(client: &Client, step: &Step) -> Result<Option<Value>, Error> {
    let wanted = &step.wanted;
    let collection = wanted.resource.collection(wanted.namespace());
    match step.action {
        Action::Skip(_) => return Ok(None),
        Action::Keep => return Ok(Some(step.body.clone())),
        Action::Update(_) => return update(client, step).await.map(Some),
        Action::Create => {}
    }
    if let Some(volume) = &step.reserves {
        // Without a uid the volume is free for a claim of this name, and for no other.
        let claim =
            json!({"namespace": wanted.namespace(), "name": wanted.name(), "uid": null, "resourceVersion": null});
        let patch = json!({"metadata": {"resourceVersion": volume["metadata"]["resourceVersion"]}, "spec": {"claimRef": claim}});
        send(client, Request::merge_patch(&VOLUMES.path("", text(volume, "/metadata/name")), &patch)).await?;
    }
    match send(client, Request::post(&collection, &step.body)).await {
        // A controller was faster, as with a namespace's default account.
        Err(error) if error.code() == Some(409) => update(client, step).await,
        Err(error) if wanted.kind() == ("", "Service") && error.message().contains("already allocated") => {
            send(client, Request::post(&collection, &plan::unallocated(&step.body))).await
        }
        created => created,
    }
    .map(Some)
}

async fn update(client: &Client, step: &Step) -> Result<Value, Error> {
    let path = step.wanted.path();
    let mut attempts = 1;
    loop {
        let found = client.attempt(&Request::get(&path)).await?;
        match send(client, Request::put(&path, &plan::as_update(&step.wanted, &found))).await {
            Err(error) if error.code() == Some(409) && attempts < ATTEMPTS => attempts += 1,
            outcome => return outcome,
        }
    }
}

/// Adds the owners that exist by now, and gives the fields back to their former managers: one that applies them
/// server-side would otherwise meet conflicts.
async fn link(client: &Client, step: &Step, object: &Value, uids: &BTreeMap<String, String>) -> Result<(), Error> {
    let managers = items(&step.wanted.object, "/metadata/managedFields");
    let has_applier = step.action != Action::Keep && managers.iter().any(|entry| entry["operation"] == "Apply");
    let (former, path) = (plan::relinked(&step.wanted.object, uids), step.wanted.path());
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
