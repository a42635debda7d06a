//! StorageVersionMigrations, the oldest first: each object of the resource gets a patch that changes nothing, which
//! stores it in today's version. Then a definition's `storedVersions` name that version alone.
//!
//! A migration is one long job and no reconciliation, so it has no plan; a new leader begins it again.

use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use http::Method;
use jiff::Timestamp;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, ListParams, PartialObjectMeta};
use quorate_api::condition;
use quorate_env::contain::{Panic, Quarantine};
use quorate_env::{Backoff, Env, Scope};
use quorate_reflector::{Event, Watch, events};
use serde_json::{Value, json};

use super::seconds;
use crate::discovery::discover;
use crate::executor::object_path;
use crate::kind::ResourceType;
use crate::panics::PanicEvents;
use crate::plan::Target;
use crate::settings::Settings;

const ACCOUNT: &str = "storage-version-migrator-controller";
const MIGRATIONS: &str = "/apis/storagemigration.k8s.io/v1/storageversionmigrations";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
/// Objects listed, and patched, at once.
const PAGE: u32 = 32;
/// A resource may be applied together with its migration.
const AWAIT_RESOURCE: Duration = Duration::from_secs(60);
const RETRY_INITIAL: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
enum Stop {
    /// The migration is begun again.
    #[error("{0}")]
    ForNow(String),
    #[error("{0}")]
    ForGood(String),
}

impl From<kube::Error> for Stop {
    fn from(error: kube::Error) -> Self {
        Self::ForNow(error.to_string())
    }
}

struct Migrator {
    client: kube::Client,
    /// By UID.
    quarantine: Quarantine<String>,
    panics: PanicEvents,
    env: Env,
}

pub(crate) fn start(settings: &Settings, env: &Env, scope: &Scope) {
    let migrator = Migrator {
        client: (settings.client_for)(ACCOUNT),
        quarantine: Quarantine::new(ACCOUNT, &env.clock),
        panics: PanicEvents::new(settings, ACCOUNT, env, scope),
        env: env.clone(),
    };
    let kind =
        ApiResource::from_gvk(&GroupVersionKind::gvk("storagemigration.k8s.io", "v1", "StorageVersionMigration"));
    let api: Api<PartialObjectMeta<DynamicObject>> = Api::all_with(settings.client.clone(), &kind);
    scope.spawn_lasting_until_cancelled("migrations", async move {
        let mut backoff = Backoff::new(RETRY_INITIAL, RETRY_MAX, migrator.env.random.clone());
        let mut events = Watch::new(api, &migrator.env).optional().events::<PartialObjectMeta<DynamicObject>>();
        while let Some(event) = events.next().await {
            if matches!(event, Event::InitDone | Event::Apply(_)) {
                while let Err(error) = migrator.run_all().await {
                    tracing::warn!(%error, "a storage version migration is tried again");
                    migrator.env.clock.sleep(backoff.next_delay()).await;
                }
                backoff.reset();
            }
        }
    });
}

impl Migrator {
    async fn run_all(&self) -> Result<(), Stop> {
        let list = self.send(Method::GET, MIGRATIONS, &Value::Null).await?;
        let ends = |condition: &Value| {
            condition["status"] == "True" && matches!(text(&condition["type"]), "Succeeded" | "Failed")
        };
        let mut open = items(&list["items"]).to_vec();
        open.retain(|migration| !items(&migration["status"]["conditions"]).iter().any(ends));
        open.sort_by_cached_key(|migration| migration["metadata"]["creationTimestamp"].to_string());
        let mut outcome = Ok(());
        self.quarantine.release_due();
        for migration in open {
            let (subject, uid) = (events::reference(&migration), text(&migration["metadata"]["uid"]).to_owned());
            let run = Box::pin(self.run(migration, &list["metadata"]["resourceVersion"]));
            let ran = self.quarantine.run_async(&uid, run).await.inspect_err(|_| self.panics.record(subject));
            outcome = outcome.and(ran.ok().flatten().unwrap_or_else(|| Err(Stop::ForNow(Panic.to_string()))));
        }
        outcome
    }

    async fn run(&self, mut migration: Value, revision: &Value) -> Result<(), Stop> {
        let name = text(&migration["metadata"]["name"]).to_owned();
        let status = format!("{MIGRATIONS}/{name}/status");
        self.set(&mut migration, "Running", true, "MigrationRunning", "The migration is running");
        if migration["status"]["resourceVersion"].is_null() {
            migration["status"]["resourceVersion"] = revision.clone();
        }
        let mut migration = self.send(Method::PUT, &status, &migration).await?;
        match async { self.migrate(&self.resource(&migration).await?, &name).await }.await {
            Ok(()) => {
                self.set(&mut migration, "Succeeded", true, "StorageVersionMigrationSucceeded", "Migration completed");
            }
            Err(Stop::ForGood(why)) => self.set(&mut migration, "Failed", true, "StorageVersionMigrationFailed", &why),
            again @ Err(Stop::ForNow(_)) => return again,
        }
        self.set(&mut migration, "Running", false, "MigrationCompleted", "Migration completed");
        Ok(self.send(Method::PUT, &status, &migration).await.map(drop)?)
    }

    async fn resource(&self, migration: &Value) -> Result<ResourceType, Stop> {
        let (group, plural) =
            (text(&migration["spec"]["resource"]["group"]), text(&migration["spec"]["resource"]["resource"]));
        let mut all = discover(&self.client).await?.into_iter();
        let created: Timestamp = text(&migration["metadata"]["creationTimestamp"]).parse().unwrap_or_default();
        let absent = if self.env.clock.wall() < created + AWAIT_RESOURCE { Stop::ForNow } else { Stop::ForGood };
        match all.find(|found| found.resource.group == group && found.resource.plural == plural) {
            Some(found) if found.watchable => Ok(found.resource),
            Some(found) => Err(Stop::ForGood(format!(
                "resource \"{group}/{}, Resource={plural}\" does not support discovery operations: [update patch list]",
                found.resource.version
            ))),
            None => Err(absent("resource does not exist in discovery".to_owned())),
        }
    }

    /// Rewrites the objects, and tells their definition if they have one.
    async fn migrate(&self, resource: &ResourceType, name: &str) -> Result<(), Stop> {
        let path = format!("{DEFINITIONS}/{}.{}", resource.plural, resource.group);
        let before = match self.send(Method::GET, &path, &Value::Null).await {
            Err(kube::Error::Api(status)) if status.is_not_found() => return self.rewrite(resource).await,
            found => found?,
        };
        let identity = |definition: &Value| ["uid", "generation"].map(|field| definition["metadata"][field].clone());
        let begun_with = identity(&before);
        self.tell(&path, before, "MigrationRunning", &format!("Migration {name} is running")).await?;
        let outcome = self.rewrite(resource).await;
        let mut after = self.send(Method::GET, &path, &Value::Null).await?;
        let (reason, message) = match outcome {
            Err(Stop::ForNow(_)) => return outcome,
            Err(Stop::ForGood(_)) => ("MigrationFailed", "The migration has failed"),
            Ok(()) if identity(&after) == begun_with => {
                let stored = items(&after["spec"]["versions"]).iter().filter(|version| version["storage"] == true);
                after["status"]["storedVersions"] = stored.map(|version| version["name"].clone()).collect();
                ("MigrationSucceeded", "The migration has succeeded and the stored versions have been updated")
            }
            Ok(()) => (
                "MigrationSucceeded",
                "The migration has succeeded but the stored versions have not been updated due to a generation mismatch",
            ),
        };
        self.tell(&path, after, reason, message).await.and(outcome)
    }

    async fn tell(&self, path: &str, mut definition: Value, reason: &str, message: &str) -> Result<(), Stop> {
        self.set(&mut definition, "StorageMigrating", reason == "MigrationRunning", reason, message);
        let patch = json!({"metadata": {"resourceVersion": definition["metadata"]["resourceVersion"]}, "status": definition["status"]});
        Ok(self.send(Method::PATCH, &format!("{path}/status"), &patch).await.map(drop)?)
    }

    async fn rewrite(&self, resource: &ResourceType) -> Result<(), Stop> {
        let mut wanted = ListParams::default().limit(PAGE);
        loop {
            let request = kube::core::Request::new(resource.path(None)).list_metadata(&wanted);
            let page: Value = match self.client.request(request.map_err(kube::Error::BuildRequest)?).await {
                // The snapshot is gone; the refusal has a token that goes on without it.
                Err(kube::Error::Api(status))
                    if status.code == 410 && status.metadata.as_ref().is_some_and(|list| list.continue_.is_some()) =>
                {
                    json!({"metadata": status.metadata})
                }
                page => page?,
            };
            let touches: Vec<_> =
                items(&page["items"]).iter().map(|item| self.touch(resource, &item["metadata"])).collect();
            join_all(touches).await.into_iter().collect::<Result<(), Stop>>()?;
            match text(&page["metadata"]["continue"]) {
                "" => return Ok(()),
                token => wanted = wanted.continue_token(token),
            }
        }
    }

    async fn touch(&self, resource: &ResourceType, metadata: &Value) -> Result<(), Stop> {
        let namespace = metadata["namespace"].as_str().map(str::to_owned);
        let target = Target { resource: resource.clone(), namespace, name: text(&metadata["name"]).to_owned() };
        let patch = json!({"metadata": {"resourceVersion": metadata["resourceVersion"]}});
        match self.send(Method::PATCH, &object_path(&target, None), &patch).await {
            // Somebody else has written or deleted it.
            Err(kube::Error::Api(status)) if matches!(status.reason.as_str(), "Conflict" | "NotFound") => Ok(()),
            Err(kube::Error::Api(status)) if status.code < 500 && !matches!(status.code, 404 | 429) => {
                Err(Stop::ForGood(format!("migration encountered unhandled error: {}", status.message)))
            }
            other => Ok(other.map(drop)?),
        }
    }

    fn set(&self, object: &mut Value, kind: &str, holds: bool, reason: &str, message: &str) {
        let mut new = condition::new(kind, condition::status(holds), reason, message, seconds(self.env.clock.wall()));
        new["observedGeneration"] = object["metadata"]["generation"].clone();

        let mut conditions = items(&object["status"]["conditions"]).to_vec();
        condition::set(&mut conditions, new);
        object["status"]["conditions"] = conditions.into();
    }

    async fn send(&self, method: Method, path: &str, body: &Value) -> Result<Value, kube::Error> {
        let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let request = http::Request::builder().method(method).uri(path).header(http::header::CONTENT_TYPE, kind);
        self.client.request(request.body(body).map_err(kube::Error::HttpError)?).await
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
