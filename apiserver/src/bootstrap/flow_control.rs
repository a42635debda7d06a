//! The leader keeps the default FlowSchemas and PriorityLevelConfigurations, and tells each schema whether its level exists.

use std::time::Duration;

use futures::future::try_join_all;
use jiff::Timestamp;
use quorate_api::condition;
use quorate_api::quote::quote;
use quorate_api::status::Status;
use quorate_apiserver_registry::flow_control::defaults::{self, AUTO_UPDATE, EXEMPT, GROUP, is_mandatory, name};
use quorate_apiserver_server::loopback::{Client, Place};
use quorate_apiserver_server::server::Server;
use serde_json::{Value, json};

/// How often changed or deleted defaults are put back, as upstream: there is time to edit one and then annotate it.
const RESTORE_EVERY: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_secs(1);
const SPEC_MANAGER: &str = "api-priority-and-fairness-config-producer-v1";
const STATUS_MANAGER: &str = "api-priority-and-fairness-config-consumer-v1";
const SCHEMAS: &str = "flowschemas";
const LEVELS: &str = "prioritylevelconfigurations";

pub(super) async fn keep(server: &Server, client: &Client) {
    let clock = &server.env().clock;
    let specs = async {
        loop {
            clock.sleep(RESTORE_EVERY).await;
            if let Err(status) = restore(client).await {
                tracing::warn!(%status, "the defaults of flow control were not restored");
            }
        }
    };
    let conditions = async {
        loop {
            match mark_dangling(client, clock.wall()).await {
                Ok(()) => server.fairness().changed().await,
                Err(status) => {
                    tracing::debug!(%status, "the conditions of flow schemas are written again");
                    clock.sleep(RETRY).await;
                }
            }
        }
    };
    tokio::join!(specs, conditions);
}

pub(super) async fn restore(client: &Client) -> Result<(), Status> {
    let client = &client.as_manager(SPEC_MANAGER);
    for (plural, wanted) in [(SCHEMAS, defaults::schemas()), (LEVELS, defaults::levels())] {
        let stored = &list(client, plural).await?;
        try_join_all(wanted.iter().map(|wanted| async move {
            let place = Place::of(wanted)?;
            match stored.iter().find(|stored| name(stored) == name(wanted)).map(|stored| restored(stored, wanted)) {
                None => client.create(&place, wanted).await,
                Some(Some(restored)) => client.update(&place, &restored).await,
                Some(None) => Ok(()),
            }
        }))
        .await?;
    }
    Ok(())
}

async fn list(client: &Client, plural: &str) -> Result<Vec<Value>, Status> {
    client.list(&format!("/apis/{GROUP}/v1/{plural}")).await
}

/// What a stored default must become, if it is not that already.
fn restored(stored: &Value, wanted: &Value) -> Option<Value> {
    let asked =
        stored["metadata"]["annotations"][AUTO_UPDATE].as_str().and_then(|text| text.to_lowercase().parse().ok());
    let is_ours = is_mandatory(name(stored)) || asked.unwrap_or(stored["metadata"]["generation"] == 1);
    let mut restored = stored.clone();
    restored["metadata"]["annotations"][AUTO_UPDATE] = is_ours.to_string().into();
    // What validation lets anybody change of the exempt level is the administrator's.
    if is_ours && wanted["spec"].get(EXEMPT).is_none() {
        restored["spec"] = wanted["spec"].clone();
    }
    (restored != *stored).then_some(restored)
}

async fn mark_dangling(client: &Client, now: Timestamp) -> Result<(), Status> {
    let levels = list(client, LEVELS).await?;
    for schema in list(client, SCHEMAS).await? {
        if let Some(condition) = new_condition(&schema, &levels, now) {
            let applied = json!({
                "apiVersion": format!("{GROUP}/v1"), "kind": "FlowSchema",
                "metadata": {"name": name(&schema)}, "status": {"conditions": [condition]},
            });
            client.as_manager(STATUS_MANAGER).apply_status(&Place::of(&applied)?, &applied).await?;
        }
    }
    Ok(())
}

fn new_condition(schema: &Value, levels: &[Value], now: Timestamp) -> Option<Value> {
    let level = schema["spec"]["priorityLevelConfiguration"]["name"].as_str()?;
    let (status, reason, ending) = if levels.iter().any(|stored| name(stored) == level) {
        ("False", "Found", "and it exists")
    } else {
        ("True", "NotFound", "but there is no such object")
    };
    let message =
        format!("This FlowSchema references the PriorityLevelConfiguration object named {} {ending}", quote(level));
    let mut conditions = schema["status"]["conditions"].as_array().into_iter().flatten();
    let is_told =
        conditions.any(|own| own["type"] == "Dangling" && own["status"] == status && own["message"] == message);
    (!is_told).then(|| condition::new("Dangling", status, reason, &message, format!("{now:.0}")))
}
