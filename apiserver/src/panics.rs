//! Keeps a panic of a leader's loop with the object that the loop was working on.

use quorate_api::status::Status;
use quorate_api::time::Time;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_server::loopback::{Client, Place};
use quorate_apiserver_server::server::Server;
use quorate_env::contain::{Panic, Quarantine};
use serde_json::{Value, json};

/// The held objects of one loop.
#[derive(Debug)]
pub struct Containment {
    component: &'static str,
    server: Server,
    /// By path. The loop releases those that are due before each round, and ends its wait for a change when one is.
    pub(crate) held: Quarantine<String>,
}

impl Containment {
    pub fn new(component: &'static str, server: &Server) -> Self {
        Self { component, server: server.clone(), held: Quarantine::new(component, &server.env().clock) }
    }

    /// Does the work on an object, of which only the type and the metadata are read. An object that is held, or has just
    /// panicked, yields the default value, so that the loop goes on to the others.
    pub async fn run<T: Default>(
        &self,
        object: &Value,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let place = Place::of(object)?;
        match self.held.run_async(&place.path(), Box::pin(work)).await {
            Ok(Some(outcome)) => return outcome,
            Ok(None) => {}
            Err(Panic) => {
                if let Err(status) = Box::pin(self.report(&place, object)).await {
                    tracing::debug!(%status, "failed to record an event");
                }
            }
        }
        Ok(T::default())
    }

    async fn report(&self, place: &Place, object: &Value) -> Result<(), Status> {
        // Not every loop's own role allows events. An event needs no fence.
        let client = Client::new(self.server.in_process(Identity::api_server(), None));
        // For its UID, by which `kubectl describe` finds the event.
        let Some(stored) = client.get(place).await? else { return Ok(()) };

        let metadata = &stored["metadata"];
        let now = Time::from_timestamp(self.server.env().clock.wall());
        let event = json!({
            "apiVersion": "v1", "kind": "Event",
            "metadata": {"namespace": metadata["namespace"].as_str().unwrap_or("default"), "generateName": "internal-error-"},
            "involvedObject": {
                "apiVersion": object["apiVersion"], "kind": object["kind"],
                "namespace": metadata["namespace"], "name": metadata["name"], "uid": metadata["uid"],
            },
            "type": "Warning", "reason": Panic::REASON, "message": Panic.to_string(),
            "source": {"component": self.component}, "firstTimestamp": now, "lastTimestamp": now, "count": 1,
        });
        client.create(&Place::of(&event)?, &event).await
    }
}
