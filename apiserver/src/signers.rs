//! The signers of `kubernetes.io/`: requests for certificates are approved, signed and cleaned away, and the roots of the
//! API's serving certificates are published as a ClusterTrustBundle.
//!
//! They start and end with the controllers and write under those accounts, but live here, where the authority's key is.
//! `plan` decides; this file carries it out.

mod plan;
mod usages;

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_api::status::Status;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_pki::{Pki, digest};
use quorate_apiserver_registry::display::items;
use quorate_apiserver_server::loopback::{Client, Place};
use quorate_apiserver_server::server::Server;
use quorate_apiserver_storage::fence::Fence;
use quorate_apiserver_storage::{Home, Stored, stored_status};
use quorate_env::Scope;
use quorate_raft_store::{Change, WatchRange};
use serde_json::{Value, json};

use crate::panics::Containment;
use plan::Step;

const GROUP: &str = "certificates.k8s.io";
const SERVING_SIGNER: &str = "kubernetes.io/kube-apiserver-serving";
/// All objects are looked at this often: for their age, and for rights that were granted since.
const SWEEP_PERIOD: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Duty {
    Requests,
    PodRequests,
    TrustBundle,
}

struct Worker {
    duty: Duty,
    home: Home,
    server: Server,
    pki: Arc<Pki>,
    client: Client,
    containment: Containment,
}

/// Starts them as tasks of `scope`, if the server has an authority.
pub fn start(server: &Server, fence: &Fence, scope: &Scope) {
    let Some(pki) = server.pki() else { return };
    for (duty, plural, account) in [
        (Duty::Requests, "certificatesigningrequests", "certificate-controller"),
        (Duty::PodRequests, "podcertificaterequests", "podcertificaterequestcleaner"),
        (Duty::TrustBundle, "clustertrustbundles", "kube-apiserver-serving-clustertrustbundle-publisher"),
    ] {
        let client = Client::new(server.in_process(Identity::controller(account), Some(fence.clone())));
        let client = client.as_manager("kube-controller-manager");
        let containment = Containment::new(account, server);
        let worker = Worker {
            duty,
            home: Home::new(GROUP, plural),
            server: server.clone(),
            pki: Arc::clone(pki),
            client,
            containment,
        };
        scope.spawn_lasting_until_cancelled(account, async move {
            loop {
                if let Err(status) = worker.round().await {
                    tracing::warn!(%status, plural, "they are looked at again");
                    worker.server.env().clock.sleep(RETRY).await;
                }
            }
        });
    }
}

impl Worker {
    /// Looks at all objects, then at those that change until the next round is due.
    async fn round(&self) -> Result<(), Status> {
        let (storage, clock) = (self.server.storage(), &self.server.env().clock);
        self.containment.held.release_due();
        let (all, revision) = storage.all(&self.home, "").await?;
        if self.duty == Duty::TrustBundle {
            let bundle = self.bundle();
            self.client.create(&Place::of(&bundle)?, &bundle).await?;
        }
        let mut outcome = Ok(());
        for stored in all {
            outcome = outcome.and(self.look(&stored).await);
        }
        outcome?;
        let (start, end) = self.home.range("");
        let mut watcher = storage.watch(WatchRange { start, end }, revision)?;
        let due = clock.now() + SWEEP_PERIOD;
        while let Ok(batch) = clock.timeout(due - clock.now(), watcher.next()).await {
            for event in &*batch.map_err(Status::internal)?.events {
                match &event.change {
                    Change::Put(kv) => self.look(&Stored::open(kv).map_err(stored_status)?).await?,
                    Change::Delete if self.duty == Duty::TrustBundle => return Ok(()),
                    Change::Delete => {}
                }
            }
        }
        Ok(())
    }

    async fn look(&self, stored: &Stored) -> Result<(), Status> {
        let object = stored.object().map_err(stored_status)?.into_value();
        let (place, now) = (Place::of(&object)?, self.pki.now());
        let reference =
            json!({"apiVersion": object["apiVersion"], "kind": object["kind"], "metadata": object["metadata"]});
        let work = async {
            match self.duty {
                _ if stored.is_deleting() => Ok(()),
                Duty::Requests => self.run(plan::of_request(&object, now), &place, object).await,
                Duty::PodRequests => self.run(plan::of_pod_request(&object, now), &place, object).await,
                Duty::TrustBundle => self.mend_bundle(&place, object).await,
            }
        };
        let outcome = self.containment.run(&reference, work).await;
        // It has changed meanwhile, which the watch will tell.
        outcome.or_else(|status| if matches!(status.code, 404 | 409) { Ok(()) } else { Err(status) })
    }

    async fn run(&self, step: Step, place: &Place, mut request: Value) -> Result<(), Status> {
        let subresource = match step {
            Step::Nothing => return Ok(()),
            Step::Delete => return self.client.delete_exactly(place, &request).await,
            Step::Approve(rights) => {
                let Some(what) = self.first_held(&request["spec"], rights).await? else { return Ok(()) };
                let message = format!("Auto approving {what} after SubjectAccessReview.");
                add_condition(&mut request, "Approved", "AutoApproved", &message);
                "approval"
            }
            Step::Fail(why) => {
                add_condition(&mut request, "Failed", "SignerValidationFailure", &why);
                "status"
            }
            Step::Sign(order) => {
                let certificate = self.pki.cluster().fill(&order, self.server.env()).map_err(Status::internal)?;
                request["status"]["certificate"] = STANDARD.encode(certificate).into();
                "status"
            }
        };
        self.client.update_part(place, subresource, &request).await
    }

    async fn first_held(&self, spec: &Value, rights: &[plan::Right]) -> Result<Option<&'static str>, Status> {
        for right in rights {
            let asked = json!({
                "verb": "create", "group": GROUP, "version": "*",
                "resource": "certificatesigningrequests", "subresource": right.subresource,
            });
            let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": {
                "user": spec["username"], "uid": spec["uid"], "groups": spec["groups"], "extra": spec["extra"],
                "resourceAttributes": asked,
            }});
            if self.client.review(&review).await?["status"]["allowed"] == true {
                return Ok(Some(right.what));
            }
        }
        Ok(None)
    }

    /// Named after its content, so that new roots are there before the old ones go.
    fn bundle(&self) -> Value {
        let roots = self.pki.cluster().pem();
        let name = format!("{}:{:.24}", SERVING_SIGNER.replace('/', ":"), digest(roots.as_bytes()));
        json!({
            "apiVersion": "certificates.k8s.io/v1", "kind": "ClusterTrustBundle", "metadata": {"name": name},
            "spec": {"signerName": SERVING_SIGNER, "trustBundle": roots},
        })
    }

    async fn mend_bundle(&self, place: &Place, mut found: Value) -> Result<(), Status> {
        let mut wanted = self.bundle();
        if found["spec"]["signerName"] != SERVING_SIGNER {
            Ok(())
        } else if found["metadata"]["name"] != wanted["metadata"]["name"] {
            self.client.delete_exactly(place, &found).await
        } else if found["spec"] != wanted["spec"] {
            found["spec"] = wanted["spec"].take();
            self.client.update(place, &found).await
        } else {
            Ok(())
        }
    }
}

fn add_condition(request: &mut Value, kind: &str, reason: &str, message: &str) {
    let mut conditions = items(request["status"].get("conditions")).to_vec();
    conditions.push(json!({"type": kind, "status": "True", "reason": reason, "message": message}));
    request["status"]["conditions"] = conditions.into();
}
