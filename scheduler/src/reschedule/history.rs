//! The moves of the last hour, by all policies and commands. They are kept in a ConfigMap, so the limit outlives its caller.

use std::collections::BTreeMap;

use quorate_reflector::client::{Client, Resource, text};
use serde_json::{Value, json};

use super::Error;
use crate::api::{ApiError, TENANCY};

const CONFIG_MAPS: Resource = Resource::new("v1", "configmaps", "ConfigMap");
const NAMESPACE: &str = "kube-system";
const NAME: &str = "rescheduler-moves";
const HOUR: i64 = 3600;
/// Each lost race is another plan's wave.
const ATTEMPTS: usize = 8;

/// Moves by Unix second, and the resourceVersion that they were read at.
async fn read(client: &Client) -> Result<(BTreeMap<i64, usize>, Value), ApiError> {
    let object = client.get(&CONFIG_MAPS.path(NAMESPACE, NAME)).await?.unwrap_or_default();
    // Read in 32 bits, so that no sum of them overflows.
    let moves: BTreeMap<i64, u32> = serde_json::from_str(text(&object, "/data/moves")).unwrap_or_default();
    let mut moves: BTreeMap<i64, usize> = moves.into_iter().map(|(second, count)| (second, count as usize)).collect();
    // Moves from a clock that was ahead would use up the limit until that date.
    let now = client.env().clock.wall().as_second();
    moves.retain(|second, _| (now - HOUR..=now + HOUR).contains(second));
    Ok((moves, object["metadata"]["resourceVersion"].clone()))
}

pub(super) async fn recent(client: &Client) -> Result<usize, ApiError> {
    Ok(read(client).await?.0.values().sum())
}

/// Counts moves before they are made.
pub(super) async fn debit(client: &Client, count: usize, limit: usize) -> Result<(), Error> {
    for _ in 0..ATTEMPTS {
        let (mut moves, version) = read(client).await?;
        *moves.entry(client.env().clock.wall().as_second()).or_default() += count;
        if moves.values().sum::<usize>() > limit {
            break;
        }
        let mut metadata = json!({"namespace": NAMESPACE, "name": NAME});
        if !version.is_null() {
            metadata["resourceVersion"] = version;
        }
        let data = json!({"moves": json!(moves).to_string()});
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
        match client.apply(&CONFIG_MAPS.path(NAMESPACE, NAME), TENANCY, &object).await {
            Err(error) if error.is_conflict() => {}
            written => return Ok(written.map(drop)?),
        }
    }
    Err(Error::Blocked(format!("other plans have used the limit of {limit} moves an hour")))
}
