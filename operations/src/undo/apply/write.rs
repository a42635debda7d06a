//! The requests of one step, which must be whole.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_apiserver_services::backup::history::RESTORE_STATUS;
use quorate_reflector::client::{Client, Error, Request, items};
use serde_json::{Value, json};

use super::{conflict, send, service, volume};
use crate::undo::body;
use crate::undo::object::{owners, uid};
use crate::undo::plan::{Action, Step};

/// Of an update that meets a controller's.
const ATTEMPTS: usize = 5;
/// Together they bound the wait for the quota controller.
const QUOTA_POLLS: usize = 150;
const QUOTA_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Written {
    pub(super) uid: String,
    /// What [`link`] needs of the object, if it may have something to do.
    pub(super) to_link: Option<Value>,
    pub(super) note: Option<&'static str>,
}

/// `claim` remembers a claim that was written while its volume could not be bound, for the next attempt.
pub(super) async fn write(client: &Client, step: &Step, claim: &mut Option<Value>) -> Result<Written, Error> {
    let object = match (claim.take(), &step.action) {
        (Some(claim), _) => claim,
        (None, Action::Update(_)) => update(client, step).await?,
        (None, Action::Create) => create(client, step).await?,
        (None, Action::Keep | Action::Skip(_) | Action::Hold) => step.body.clone(),
    };
    if let Some(source) = &step.volume {
        volume::bind(client, source, claim.insert(object.clone())).await?;
    }

    let note = match step.wanted.kind() {
        ("", "Service") if service::has_moved(&step.body, &object) => {
            Some("its address or a node port was taken, so it has another")
        }
        ("", "ResourceQuota") if step.writes() && !await_quota(client, step).await => {
            Some("the quota controller has not counted it, so it may not have applied to the restored pods")
        }
        _ => None,
    };
    let to_link = (!owners(&step.wanted.object).is_empty() || has_applier(step)).then(|| {
        json!({"metadata": {"resourceVersion": object["metadata"]["resourceVersion"], "ownerReferences": owners(&object)}})
    });
    Ok(Written { uid: uid(&object).to_owned(), to_link, note })
}

/// Admission enforces the limits in a quota's status, which its controller copies there. Returns whether it has.
async fn await_quota(client: &Client, step: &Step) -> bool {
    let is_counted = |quota: &Value| {
        let mut limits = quota["spec"]["hard"].as_object().into_iter().flatten();
        limits.all(|(name, limit)| quota["status"]["hard"][name] == *limit)
    };

    for _ in 0..QUOTA_POLLS {
        if client.get(&step.wanted.path()).await.is_ok_and(|quota| quota.as_ref().is_none_or(is_counted)) {
            return true;
        }
        client.env().clock.sleep(QUOTA_PAUSE).await;
    }
    false
}

fn has_applier(step: &Step) -> bool {
    let managers = items(&step.wanted.object, "/metadata/managedFields");
    step.action != Action::Keep && managers.iter().any(|entry| entry["operation"] == "Apply")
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
pub(super) async fn link(
    client: &Client,
    step: &Step,
    object: &Value,
    uids: &BTreeMap<String, String>,
) -> Result<(), Error> {
    let managers = items(&step.wanted.object, "/metadata/managedFields");
    let has_applier = has_applier(step);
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
