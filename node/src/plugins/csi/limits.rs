//! Attach limits that change: a CSIDriver with `nodeAllocatableUpdatePeriodSeconds` has its driver asked again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::storage::v1::CSIDriver;
use kube::api::{Api, ApiResource, DynamicObject};
use quorate_env::Scope;
use quorate_node_network::outage;
use quorate_reflector::{Event, Watch};
use serde_json::Value;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::proto::Empty;
use super::{CALL_LIMIT, CsiError, Drivers, RETRY, call};

/// From a CSIDriver's `spec`.
pub(crate) fn update_period(settings: &Value) -> Option<Duration> {
    settings["nodeAllocatableUpdatePeriodSeconds"].as_u64().filter(|seconds| *seconds > 0).map(Duration::from_secs)
}

impl Drivers {
    /// Follows the CSIDriver objects until it is dropped. A node without drivers opens no watch.
    pub(crate) async fn follow_limits(self: &Arc<Self>, scope: &Scope) {
        while self.registered.lock().is_empty() {
            self.clock.sleep(RETRY).await;
        }
        let api: Api<DynamicObject> = Api::all_with(self.api.kube().clone(), &ApiResource::erase::<CSIDriver>(&()));
        let mut events = Watch::new(api, self.api.env()).retry(outage::WATCH_RETRY).events::<DynamicObject>();
        let mut tasks: BTreeMap<String, (Duration, DropGuard)> = BTreeMap::new();
        while let Some(event) = events.next().await {
            match event {
                Event::Apply(object) | Event::InitApply(object) => {
                    let (name, period) =
                        (object.metadata.name.unwrap_or_default(), update_period(&object.data["spec"]));
                    let running = tasks.remove(&name).filter(|(known, _)| Some(*known) == period);
                    let task =
                        running.or_else(|| period.map(|period| (period, self.start_updates(&name, period, scope))));
                    tasks.extend(task.map(|task| (name, task)));
                }
                Event::Delete(object) => drop(tasks.remove(&object.metadata.name.unwrap_or_default())),
                Event::Init => tasks.clear(),
                Event::InitDone => {}
            }
        }
    }

    fn start_updates(self: &Arc<Self>, name: &str, period: Duration, scope: &Scope) -> DropGuard {
        let (this, name, task) = (Arc::clone(self), name.to_owned(), CancellationToken::new());
        let guard = task.clone().drop_guard();
        scope.spawn_until_cancelled("csi-limit", async move {
            let updates = async {
                loop {
                    this.clock.sleep(period).await;
                    this.update_limit(&name).await;
                }
            };
            task.run_until_cancelled(Box::pin(updates)).await;
        });
        guard
    }

    /// The last limit stays if the driver fails.
    pub(crate) async fn update_limit(&self, name: &str) {
        match Box::pin(self.try_update_limit(name)).await {
            Ok(()) | Err(CsiError::NotRegistered { .. }) => {}
            Err(why) => tracing::warn!(driver = name, %why, "the attach limit was not updated"),
        }
    }

    async fn try_update_limit(&self, name: &str) -> Result<(), CsiError> {
        let mut driver = self.get(name)?;
        let info = call(&self.clock, ("NodeGetInfo", CALL_LIMIT), Empty {}, |own| driver.client.node_get_info(own));
        let limit = info.await?.max_volumes_per_node;
        if limit == driver.info.max_volumes_per_node {
            return Ok(());
        }
        let _alone = self.publishing.lock().await;
        if let Some(own) = self.registered.lock().get_mut(name) {
            own.info.max_volumes_per_node = limit;
        }
        self.publish().await
    }
}
