//! The node's heartbeat.

mod stream;

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::OptionFuture;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta, OwnerReference};
use kube::Resource;
use kube::api::{Api, Patch, PatchParams, PostParams};
use quorate_env::Backoff;
use quorate_node_network::outage::lease_delay;
use quorate_reflector::client::typed;

use self::stream::Stream;
use super::{RETRY_INITIAL, RETRY_MAX, Registration};
use crate::connection::seats;

const LEASE_PERIOD: Duration = Duration::from_secs(10);
const LEASE_SECONDS: i32 = 40;
const LEASE_DURATION: Duration = Duration::from_secs(LEASE_SECONDS.unsigned_abs() as u64);
/// Retry-After delays a renewal until the Lease is this old at most, which leaves time for further attempts.
const THROTTLED_AGE_MAX: Duration = Duration::from_secs(25);
/// A renewal that takes longer is begun again, perhaps at another member.
const LEASE_LIMIT: Duration = Duration::from_secs(5);
/// The same in a large cluster, where the repetitions of all nodes would keep a slow member slow. A renewal also fails as
/// soon as the node has moved to another member.
const CROWDED_LEASE_LIMIT: Duration = Duration::from_secs(15);
const LEASE_NAMESPACE: &str = "kube-node-lease";
/// A large cluster's member answers renewals in batches. The next one is timed from the answer, less this, so that the nodes
/// of a batch return together and the member wakes once for all.
const BATCH_LEAD: Duration = Duration::from_millis(100);
/// A later answer does not delay the next renewal further.
const BATCH_WAIT_MAX: Duration = Duration::from_millis(300);

/// An answer that a renewal is queued says nothing of its batch. Nodes then keep to multiples of this on their wall clocks,
/// so that the member still wakes once for many.
const SLOT: Duration = Duration::from_millis(200);

/// After a stream has failed, this many renewals are requests.
const STREAM_PAUSE: u32 = 3;

/// What lets the next renewal be a new time alone.
#[derive(Default)]
struct Repetition {
    /// The answer to the last request if it has offered a stream, and the annotations that this request has set.
    offered: Option<(Box<Lease>, Option<Annotations>)>,
    stream: Option<Stream>,
    pause: u32,
}

type Annotations = std::collections::BTreeMap<String, String>;

impl Registration {
    pub(super) async fn lease_loop(&self) {
        let mut backoff = Backoff::new(RETRY_INITIAL, RETRY_MAX, self.env.random.clone());
        let (clock, mut renewed_at, mut repetition) = (&self.env.clock, None, Repetition::default());
        loop {
            let began = clock.now();
            let limit =
                if self.is_in_large_cluster.load(Ordering::Relaxed) { CROWDED_LEASE_LIMIT } else { LEASE_LIMIT };
            let renewed = match self.repeat(&mut repetition).await {
                Some(()) => Ok(Ok(())),
                None => seats::timeout(clock, limit, Box::pin(self.renew(&mut repetition))).await,
            };
            if !matches!(renewed, Ok(Ok(()))) {
                tracing::debug!(?renewed, "the node's lease is not renewed");
                let mut delay = backoff.next_delay();
                if let Ok(Err(error)) = renewed {
                    let limit = throttle_limit(renewed_at.map(|at| clock.now().duration_since(at)));
                    delay = lease_delay(&error, delay, limit, &self.env.random);
                }
                clock.sleep(delay).await;
                continue;
            }
            backoff.reset();
            let due = if repetition.stream.as_ref().is_some_and(Stream::is_queued) {
                let left = (began + LEASE_PERIOD).saturating_duration_since(clock.now());
                clock.now() + to_nearest_slot(left, clock.wall())
            } else {
                let waited = (clock.now() - began).min(BATCH_WAIT_MAX);
                let lead = if waited.is_zero() { Duration::ZERO } else { BATCH_LEAD };
                began + waited + LEASE_PERIOD - lead
            };
            tokio::select! {
                biased;
                () = clock.sleep_until(due) => renewed_at = Some(began),
                Some(()) = OptionFuture::from(repetition.stream.as_mut().map(|stream| stream.lost(clock))) => {
                    repetition = Repetition { pause: STREAM_PAUSE, ..Repetition::default() };
                }
            }
        }
    }

    fn annotations(&self) -> Option<Annotations> {
        self.claim.as_ref().map(|claim| claim.annotations()).filter(|all| !all.is_empty())
    }

    /// `None` unless the renewal is committed or queued.
    async fn repeat(&self, repetition: &mut Repetition) -> Option<()> {
        let (offered, stream) = (repetition.offered.take(), repetition.stream.take());
        let (lease, annotations) = offered.filter(|(_, annotations)| *annotations == self.annotations())?;
        let (clock, version) = (&self.env.clock, lease.metadata.resource_version.as_deref()?);
        let renewed = async {
            match stream {
                Some(mut stream) => stream.renew(clock.wall()).await.map(|()| stream),
                None => {
                    let path = format!("{}/{}", Lease::url_path(&(), Some(LEASE_NAMESPACE)), self.config.name);
                    Box::pin(Stream::open(&self.client, &path, version, &self.env)).await
                }
            }
        };
        let Ok(Some(stream)) = seats::timeout(clock, CROWDED_LEASE_LIMIT, renewed).await else {
            repetition.pause = STREAM_PAUSE;
            return None;
        };
        // The member compares the version, so only the time differs from this.
        if let Some(claim) = &self.claim {
            claim.renewed(&lease, &self.events);
        }
        // One that is used up may yet report that its last renewal is lost.
        (repetition.offered, repetition.stream) =
            ((!stream.is_used_up()).then_some((lease, annotations)), Some(stream));
        Some(())
    }

    async fn renew(&self, repetition: &mut Repetition) -> Result<(), kube::Error> {
        let api: Api<Lease> = Api::namespaced(self.client.clone(), LEASE_NAMESPACE);
        let name = &self.config.name;
        let renew_time = MicroTime(self.env.clock.wall());
        let mut patch = serde_json::json!({"spec": {
            "holderIdentity": name, "leaseDurationSeconds": LEASE_SECONDS, "renewTime": renew_time,
        }});
        let annotations = self.annotations();
        if let Some(annotations) = &annotations {
            patch["metadata"] = serde_json::json!({"annotations": annotations});
        }
        let request =
            kube::core::Request::new(api.resource_url()).patch(name, &PatchParams::default(), &Patch::Merge(patch));
        let lease = match typed::exchange::<Lease>(&self.client, request.map_err(kube::Error::BuildRequest)?).await {
            Ok(answer) => {
                let is_offered = answer.headers().contains_key(stream::OFFER);
                self.is_in_large_cluster.store(is_offered, Ordering::Relaxed);
                let mut lease = answer.into_body();
                (lease.metadata.managed_fields, repetition.pause) = (None, repetition.pause.saturating_sub(1));
                repetition.offered =
                    (is_offered && repetition.pause == 0).then(|| (Box::new(lease.clone()), annotations));
                lease
            }
            Err(kube::Error::Api(status)) if status.is_not_found() => {
                let node = Api::<Node>::all(self.client.clone()).get(name).await?;
                let owner = OwnerReference {
                    api_version: "v1".into(),
                    kind: "Node".into(),
                    name: name.clone(),
                    uid: node.metadata.uid.unwrap_or_default(),
                    ..Default::default()
                };
                let lease = Lease {
                    metadata: ObjectMeta {
                        name: Some(name.clone()),
                        namespace: Some(LEASE_NAMESPACE.into()),
                        owner_references: Some(vec![owner]),
                        annotations,
                        ..Default::default()
                    },
                    spec: Some(LeaseSpec {
                        holder_identity: Some(name.clone()),
                        lease_duration_seconds: Some(LEASE_SECONDS),
                        renew_time: Some(renew_time),
                        ..Default::default()
                    }),
                };
                api.create(&PostParams::default(), &lease).await?
            }
            Err(error) => return Err(error),
        };
        if let Some(claim) = &self.claim {
            claim.renewed(&lease, &self.events);
        }
        Ok(())
    }
}

/// `wait`, changed by at most half a [`SLOT`], so that it ends when one begins.
fn to_nearest_slot(wait: Duration, now: Timestamp) -> Duration {
    let latest = wait + SLOT / 2;
    let into_slot = (now.as_duration().unsigned_abs() + latest).as_nanos() % SLOT.as_nanos();
    latest.saturating_sub(Duration::from_nanos(u64::try_from(into_slot).unwrap_or_default()))
}

/// How much of a Retry-After is honoured when the Lease has this age. One that has expired, or that an earlier agent may
/// have left, is tried as often as after any other failure.
pub(super) fn throttle_limit(age: Option<Duration>) -> Duration {
    age.filter(|age| *age < LEASE_DURATION).map_or(RETRY_MAX, |age| THROTTLED_AGE_MAX.saturating_sub(age))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_renew_near_a_slot_next_renew_together() {
        let due = |now: i64| {
            now + i64::try_from(to_nearest_slot(LEASE_PERIOD, Timestamp::from_millisecond(now).unwrap()).as_millis())
                .unwrap()
        };
        assert_eq!([901, 1000, 1099, 1100].map(due), [11_000, 11_000, 11_000, 11_200]);
    }
}
