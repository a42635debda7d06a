//! What the shipped alerts need to know of a member: its view of the quorum, its disk, its backups and its CAs.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts, Registry};
use quorate_apiserver_pki::{Pki, client_certificate};
use quorate_env::Scope;
use quorate_raft_store::{Role, Store};
use tokio::sync::watch;

use super::findings::{REASONS, Summary};

const MEMBER_ALIVE: &str = "quorate_member_alive";

/// Read at each scrape, so that a removed member leaves no series behind.
#[derive(Debug)]
pub struct Member {
    pub store: Store,
    pub pki: Arc<Pki>,
    pub data_dir: PathBuf,
    pub snapshot_interval: Option<Duration>,
    pub health: watch::Receiver<Summary>,
}

/// The registry knows a collector by its descriptions.
#[derive(Clone)]
struct Registered(Arc<Member>, Desc);

impl Member {
    /// Until the scope ends: the registry outlives the store.
    pub fn register(self, registry: &Registry, scope: &Scope) -> prometheus::Result<()> {
        let description = prometheus::core::Describer::describe(&Opts::new(MEMBER_ALIVE, "A member's state."))?;
        let (collector, registry, own) = (Registered(Arc::new(self), description), registry.clone(), scope.clone());
        registry.register(Box::new(collector.clone()))?;
        scope.spawn("member-metrics", async move {
            own.cancelled().await;
            if let Err(error) = registry.unregister(Box::new(collector)) {
                tracing::debug!(%error, "the member's metrics were not registered");
            }
        });
        Ok(())
    }

    fn families(&self) -> prometheus::Result<Vec<MetricFamily>> {
        let page = Registry::new();
        let gauges = |name: &str, help: &str, labels: &[&str]| {
            let gauges = IntGaugeVec::new(Opts::new(name, help), labels)?;
            page.register(Box::new(gauges.clone())).map(|()| gauges)
        };
        let gauge = |name: &str, help: &str, value: u64| {
            let gauge = gauges(name, help, &[])?.with_label_values::<&str>(&[]);
            gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
            prometheus::Result::Ok(())
        };
        let alive = gauges(MEMBER_ALIVE, "1 if the member has answered this one lately.", &["member", "role"])?;
        let fenced = gauges("quorate_member_fenced", "1 if the member's state is corrupt.", &["member"])?;
        for member in self.store.status().members {
            let role = match member.role {
                Role::Voter => "voter",
                Role::Joining | Role::Learner => "learner",
            };
            alive.with_label_values(&[member.name.as_str(), role]).set(member.alive.into());
            fenced.with_label_values(&[&member.name]).set(member.fenced.into());
        }
        let expiry = gauges("quorate_ca_expiration_timestamp_seconds", "When the CA's certificate expires.", &["ca"])?;
        let pki = &self.pki;
        for (name, authority) in [("ca", pki.cluster()), ("peer-ca", pki.peer()), ("front-proxy-ca", pki.front_proxy())]
        {
            if let Ok(certificate) = client_certificate::read(authority.certificate()) {
                expiry.with_label_values(&[name]).set(certificate.not_after);
            }
        }
        if let Ok(disk) = nix::sys::statvfs::statvfs(&self.data_dir) {
            let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
            gauge(
                "quorate_data_dir_capacity_bytes",
                "Size of the data directory's file system.",
                bytes(disk.blocks()),
            )?;
            gauge("quorate_data_dir_available_bytes", "Its free space.", bytes(disk.blocks_available()))?;
        }
        let labels = ["member", "destination"];
        let restorable =
            gauges("quorate_backup_restorable_timestamp_seconds", "The last write that a backup holds.", &labels)?;
        let verified =
            gauges("quorate_backup_verified_timestamp_seconds", "When a trial restore last succeeded.", &labels)?;
        for (member, report) in self.store.backups() {
            for (gauge, time) in [(&restorable, report.restorable_to), (&verified, report.verified_at)] {
                gauge
                    .with_label_values(&[&member, &report.destination])
                    .set(time.map_or(0, jiff::Timestamp::as_second));
            }
        }
        let warnings =
            gauges("quorate_warnings", "Warnings of `quorate status`, but for backups and zones.", &["reason"])?;
        for reason in REASONS {
            let count = self.health.borrow().findings.iter().filter(|own| own.reason == reason).map(|_| 1).sum();
            warnings.with_label_values(&[reason]).set(count);
        }
        let problems = self.store.backup_warnings().len() as u64;
        gauge("quorate_backup_problems", "Backups that a member is configured to make and cannot.", problems)?;
        if let Some(interval) = self.snapshot_interval {
            gauge("quorate_snapshot_interval_seconds", "The time between scheduled snapshots.", interval.as_secs())?;
        }
        Ok(page.gather())
    }
}

impl Collector for Registered {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.1]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        self.0
            .families()
            .inspect_err(|error| tracing::warn!(%error, "the member's metrics are missing"))
            .unwrap_or_default()
    }
}
