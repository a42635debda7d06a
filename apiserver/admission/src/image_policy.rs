//! ImagePolicyWebhook: one server is asked about the images of every pod.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_api::validate::qualified_name;
use quorate_apiserver_auth::access::Kit;
use quorate_apiserver_auth::access::expiring::{Expiring, key};
use quorate_apiserver_auth::access::remote::{Remote, Unanswered};
use quorate_apiserver_registry::display::items_at;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{AdmissionRequest, forbidden};

const CALL_LIMIT: Duration = Duration::from_secs(30);
const MAX_TTL_SECONDS: u64 = 1800;
const MAX_PAUSE_MILLISECONDS: u64 = 300_000;
/// In the keys of the annotations that the server is shown, and of those that it adds to audit events.
const DOMAIN: &str = ".image-policy.k8s.io/";

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(super) struct Settings {
    kube_config_file: PathBuf,
    #[serde(rename = "allowTTL")]
    allow_ttl: i64,
    #[serde(rename = "denyTTL")]
    deny_ttl: i64,
    retry_backoff: i64,
    default_allow: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Verdict {
    allowed: bool,
    reason: String,
    audit_annotations: BTreeMap<String, String>,
}

#[derive(Debug)]
pub(super) struct ImagePolicy {
    remote: Remote,
    remembered: Expiring<Arc<Verdict>>,
    yes_lasts: Duration,
    no_lasts: Duration,
    fails_open: bool,
}

impl ImagePolicy {
    pub(super) fn new(settings: &Settings, kit: &Kit) -> Result<Self, String> {
        let pause = Duration::from_millis(amount("retryBackoff", settings.retry_backoff, 500, MAX_PAUSE_MILLISECONDS)?);
        let remote = Remote::new(&settings.kube_config_file, CALL_LIMIT, kit);
        Ok(Self {
            remote: remote.map_err(|why| format!("imagePolicy.kubeConfigFile: {why}"))?.pausing(pause),
            remembered: Expiring::default(),
            yes_lasts: Duration::from_secs(amount("allowTTL", settings.allow_ttl, 300, MAX_TTL_SECONDS)?),
            no_lasts: Duration::from_secs(amount("denyTTL", settings.deny_ttl, 30, MAX_TTL_SECONDS)?),
            fails_open: settings.default_allow,
        })
    }

    pub(super) async fn validate(&self, request: &AdmissionRequest<'_>, pod: &Object) -> Result<(), Status> {
        let Some(review) = review(request, pod) else { return Ok(()) };
        let annotate = |name: &str, value: &str| {
            let key = format!("imagepolicywebhook{DOMAIN}{name}");
            if qualified_name(&key).is_empty() {
                request.context.annotate(&key, value);
            }
        };
        let why = match self.verdict(request, review.to_string()).await {
            Ok(verdict) => {
                verdict.audit_annotations.iter().for_each(|(name, value)| annotate(name, value));
                match verdict.reason.as_str() {
                    _ if verdict.allowed => return Ok(()),
                    "" => "one or more images rejected by webhook backend".to_owned(),
                    reason => format!("image policy webhook backend denied one or more images: {reason}"),
                }
            }
            Err(why @ Unanswered::QueueTimeout) => {
                return Err(Status::too_many_requests(format!("image policy: {why}"), 1));
            }
            Err(Unanswered::Failed(why)) if self.fails_open => {
                tracing::warn!(namespace = request.namespace, pod = request.name, why, "images are let in unchecked");
                annotate("failed-open", "true");
                return Ok(());
            }
            Err(Unanswered::Failed(why)) => why,
        };
        Err(forbidden(request, Some(pod), &why))
    }

    async fn verdict(&self, request: &AdmissionRequest<'_>, review: String) -> Result<Arc<Verdict>, Unanswered> {
        let (digest, clock) = (key(&review), request.clock());
        if let Some(verdict) = self.remembered.get(&digest, clock.now()) {
            return Ok(verdict);
        }
        // So that a refused update does not wait for a dead server twice.
        request.context.progress.waited.lock().get_or_insert_default();
        // By namespace, since one controller creates the pods of all tenants.
        let status = self.remote.ask_for(request.namespace, review).await?;
        let invalid = |why| Unanswered::Failed(format!("the response is not a valid review: {why}"));
        let verdict = Arc::new(Verdict::deserialize(status).map_err(invalid)?);
        let lasts = if verdict.allowed { self.yes_lasts } else { self.no_lasts };
        self.remembered.put(digest, Arc::clone(&verdict), clock.now() + lasts);
        Ok(verdict)
    }
}

fn amount(field: &str, given: i64, default: u64, max: u64) -> Result<u64, String> {
    match given {
        -1 => Ok(0),
        0 => Ok(default),
        1.. if given.unsigned_abs() <= max => Ok(given.unsigned_abs()),
        _ => Err(format!("imagePolicy.{field}: expected 1 to {max}, or -1 for none")),
    }
}

/// None for a write that cannot change an image.
fn review(request: &AdmissionRequest<'_>, pod: &Object) -> Option<Value> {
    let lists: &[&str] = match request.subresource {
        "" => &["/spec/containers", "/spec/initContainers"],
        "ephemeralcontainers" => &["/spec/ephemeralContainers"],
        _ => return None,
    };
    let containers: Value =
        lists.iter().flat_map(|list| items_at(pod, list)).map(|one| json!({"image": one["image"]})).collect();
    let mut spec = json!({"containers": containers, "namespace": request.namespace});
    for (key, value) in pod.annotations().iter().filter(|(key, _)| key.contains(DOMAIN)) {
        spec["annotations"][key] = value.into();
    }
    Some(json!({
        "apiVersion": "imagepolicy.k8s.io/v1alpha1", "kind": "ImageReview", "metadata": {}, "spec": spec,
        "status": {"allowed": false},
    }))
}
