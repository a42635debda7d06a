//! The projection `podCertificate`: a key made here, a PodCertificateRequest for it, and both again when its signer says.
//!
//! A request that was refused is kept, so that its signer is not asked anew before the cluster has removed it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{
    PodCertificateRequest, PodCertificateRequestSpec, PodCertificateRequestStatus,
};
use k8s_openapi::api::core::v1::{Node, Pod, PodCertificateProjection, ServiceAccount};
use kube::api::{Api, ObjectMeta, PostParams};
use kube::{Resource, ResourceExt};
use parking_lot::Mutex;
use quorate_env::{Env, blocking};
use quorate_reflector::{Event, Failure, Watch};

use super::content::RENEW_RETRY;
use super::key::{self, KeyError};

/// For the signer, at each attempt to fill the volume.
const SIGNER_PATIENCE: Duration = Duration::from_secs(10);
const NAME_SUFFIX: usize = 16;

#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("while generating keypair")]
    Key(#[from] KeyError),
    #[error("while creating PodCertificateRequest")]
    Create(#[from] Box<kube::Error>),
    #[error("while watching PodCertificateRequest")]
    Watch(#[from] Failure),
    #[error("credential bundle is not issued yet")]
    Pending,
    #[error("PodCertificateRequest was deleted before it was issued")]
    Deleted,
    #[error("PodCertificateRequest was permanently {verdict}: reason={reason:?} message={message:?}")]
    Refused { verdict: String, reason: String, message: String },
}

/// Both in PEM.
#[derive(Clone)]
pub(super) struct Credential {
    pub key: String,
    pub chain: String,
    renew_at: Timestamp,
}

#[derive(Clone)]
struct Asked {
    key: String,
    name: String,
}

#[derive(Clone, Default)]
struct Kept {
    issued: Option<Credential>,
    asked: Option<Asked>,
}

/// Pod uid, volume, place among its sources.
type Slot = (String, String, usize);

#[derive(Clone)]
pub(super) struct Certificates {
    client: kube::Client,
    env: Env,
    kept: Arc<Mutex<BTreeMap<Slot, Kept>>>,
}

impl std::fmt::Debug for Certificates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Certificates")
    }
}

impl Certificates {
    pub(super) fn new(client: kube::Client, env: Env) -> Self {
        Self { client, env, kept: Arc::default() }
    }

    pub(super) fn renew_at(&self, uid: &str) -> Option<Timestamp> {
        let kept = self.kept.lock();
        kept.iter()
            .filter(|((pod, _, _), _)| pod == uid)
            .filter_map(|(_, kept)| Some(kept.issued.as_ref()?.renew_at))
            .min()
    }

    pub(super) fn forget(&self, uid: &str) {
        self.kept.lock().retain(|(pod, _, _), _| pod != uid);
    }

    /// The credential in use; the old one for as long as no new one can be had.
    pub(super) async fn current(
        &self,
        pod: &Pod,
        slot: Slot,
        source: &PodCertificateProjection,
    ) -> Result<Credential, CertificateError> {
        let Kept { issued, mut asked } = self.kept.lock().get(&slot).cloned().unwrap_or_default();
        if let Some(issued) = issued.as_ref().filter(|issued| self.env.clock.wall() < issued.renew_at) {
            return Ok(issued.clone());
        }
        let obtained = self.obtain(pod, source, &mut asked).await;
        let soonest = self.env.clock.wall().saturating_add(RENEW_RETRY).unwrap_or(Timestamp::MAX);
        let outcome = match (obtained, issued) {
            (Err(error), Some(old)) => {
                tracing::warn!(%error, pod = pod.name_any(), signer = source.signer_name, "a certificate is not renewed");
                Ok(old)
            }
            (obtained, _) => obtained,
        };
        let outcome = outcome.map(|credential| Credential { renew_at: credential.renew_at.max(soonest), ..credential });
        self.kept.lock().insert(slot, Kept { issued: outcome.as_ref().ok().cloned(), asked });
        outcome
    }

    async fn obtain(
        &self,
        pod: &Pod,
        source: &PodCertificateProjection,
        open: &mut Option<Asked>,
    ) -> Result<Credential, CertificateError> {
        let asked = match open.take() {
            Some(asked) => asked,
            None => self.ask(pod, source).await?,
        };
        let answer = self.env.clock.timeout(SIGNER_PATIENCE, self.answer(pod, &asked)).await;
        let answer = answer.unwrap_or(Err(CertificateError::Pending));
        if !matches!(answer, Ok(_) | Err(CertificateError::Deleted)) {
            *open = Some(asked);
        }
        answer
    }

    fn requests(&self, pod: &Pod) -> Api<PodCertificateRequest> {
        Api::namespaced(self.client.clone(), &pod.namespace().unwrap_or_default())
    }

    async fn ask(&self, pod: &Pod, source: &PodCertificateProjection) -> Result<Asked, CertificateError> {
        let account = pod.spec.as_ref().and_then(|spec| spec.service_account_name.as_deref()).unwrap_or("default");
        let accounts = Api::<ServiceAccount>::namespaced(self.client.clone(), &pod.namespace().unwrap_or_default());
        let account = accounts.get(account).await.map_err(Box::new)?;
        let node = Api::<Node>::all(self.client.clone()).get(node_of(pod)).await.map_err(Box::new)?;
        let (key_type, random) = (source.key_type.clone(), self.env.random.clone());
        let (key, proof) = blocking(move || key::generate(&key_type, &random)).await?;
        let name = format!("req-{}", self.env.random.suffix(NAME_SUFFIX));
        let owner_references = pod.owner_ref(&()).map(|owner| vec![owner]);
        let request = PodCertificateRequest {
            metadata: ObjectMeta { name: Some(name.clone()), owner_references, ..ObjectMeta::default() },
            spec: PodCertificateRequestSpec {
                signer_name: source.signer_name.clone(),
                pod_name: pod.name_any(),
                pod_uid: pod.uid().unwrap_or_default(),
                service_account_name: account.name_any(),
                service_account_uid: account.uid().unwrap_or_default(),
                node_name: node.name_any(),
                node_uid: node.uid().unwrap_or_default(),
                max_expiration_seconds: source.max_expiration_seconds,
                stub_pkc_s10_request: ByteString(proof),
                unverified_user_annotations: source.user_annotations.clone(),
            },
            status: None,
        };
        self.requests(pod).create(&PostParams::default(), &request).await.map_err(Box::new)?;
        Ok(Asked { key, name })
    }

    async fn answer(&self, pod: &Pod, asked: &Asked) -> Result<Credential, CertificateError> {
        // A node may watch only what names it.
        let only = format!("spec.nodeName={},metadata.name={}", node_of(pod), asked.name);
        let mut events = Watch::new(self.requests(pod), &self.env).fields(&only).results::<PodCertificateRequest>();
        let mut is_there = false;
        while let Some(event) = events.try_next().await? {
            match event {
                Event::InitApply(request) | Event::Apply(request) => {
                    match verdict(request.status.unwrap_or_default(), asked) {
                        Err(CertificateError::Pending) => is_there = true,
                        verdict => return verdict,
                    }
                }
                Event::Init => is_there = false,
                Event::InitDone if is_there => {}
                Event::InitDone | Event::Delete(_) => break,
            }
        }
        Err(CertificateError::Deleted)
    }
}

fn node_of(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default()
}

fn verdict(status: PodCertificateRequestStatus, asked: &Asked) -> Result<Credential, CertificateError> {
    let mut conditions = status.conditions.into_iter().flatten();
    if let Some(refusal) = conditions.find(|condition| matches!(condition.type_.as_str(), "Denied" | "Failed")) {
        let verdict = refusal.type_.to_lowercase();
        return Err(CertificateError::Refused { verdict, reason: refusal.reason, message: refusal.message });
    }
    let (chain, renew_at) = status.certificate_chain.zip(status.begin_refresh_at).ok_or(CertificateError::Pending)?;
    Ok(Credential { key: asked.key.clone(), chain, renew_at: renew_at.0 })
}
