//! Gives a restored claim its former volume. The volume names the claim's uid, so no other claim of that name can take it.

use std::time::Duration;

use quorate_reflector::client::{Client, Error, Request};
use serde_json::{Value, json};

use super::{conflict, send};
use crate::undo::facts::VOLUMES;
use crate::undo::object::{is_deleting, name, uid};
use crate::undo::plan::VolumeSource;
use crate::volumes::trash;

/// Together they bound the wait for a PersistentVolume that is being deleted.
const ATTEMPTS: usize = 150;
const RETRY: Duration = Duration::from_millis(200);

pub(super) async fn bind(client: &Client, source: &VolumeSource, claim: &Value) -> Result<(), Error> {
    let path = VOLUMES.path("", name(&source.volume));

    for _ in 0..ATTEMPTS {
        if let Some(request) = next_request(source, claim, client.get(&path).await?)? {
            match send(client, request).await {
                Err(error) if error.is_conflict() || error.is_not_found() => {}
                outcome => return outcome.map(drop),
            }
        }
        client.env().clock.sleep(RETRY).await;
    }
    Err(conflict(format!("its volume {} is still being deleted", name(&source.volume))))
}

/// `None` if the volume's deletion has to finish first.
fn next_request(source: &VolumeSource, claim: &Value, live: Option<Value>) -> Result<Option<Request>, Error> {
    let volume_name = name(&source.volume);
    let revived = trash::revived(&source.volume, claim);
    let live = match live {
        Some(live) if !is_deleting(&live) => live,
        _ if !source.is_trashed => return Err(conflict(format!("its volume {volume_name} was deleted meanwhile"))),
        Some(_) => return Ok(None),
        None => return Ok(Some(Request::post(&VOLUMES.collection(""), &revived))),
    };

    let holder = &live["spec"]["claimRef"];
    if holder["uid"] != uid(claim) && *holder != source.volume["spec"]["claimRef"] {
        return Err(conflict(format!("its volume {volume_name} has got another claim meanwhile")));
    }

    let mut patch = json!({
        "metadata": {"resourceVersion": live["metadata"]["resourceVersion"]},
        "spec": {"claimRef": revived["spec"]["claimRef"]},
    });
    if source.is_trashed && holder["uid"] != uid(claim) {
        patch["metadata"]["annotations"] = revived["metadata"]["annotations"].clone();
    }
    Ok(Some(Request::merge_patch(&VOLUMES.path("", volume_name), &patch)))
}
