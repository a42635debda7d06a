//! Looks for trouble before it hurts: expiry, disk space, clock skew, members that differ, and lost member clusters.
//!
//! Each member asks the others for their [`Report`], so that any of them answers the status route in full, also without a
//! quorum, and nothing is written to the store but an event for each new finding. [`findings`] is the pure centre.
//! The same reports carry the members' [`settings`](crate::settings).

mod api_ports;
mod findings;
pub mod metrics;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::config::{KubeConfigOptions, Kubeconfig};
use quorate_api::quorate::routes::STATUS_PATH;
use quorate_apiserver_pki::identity::{Identity, MASTERS};
use quorate_apiserver_pki::{Pki, client_certificate};
use quorate_apiserver_server::server::Server;
use quorate_env::{Clock, Scope, blocking};
use quorate_raft_store::MemberId;
use quorate_reflector::client::{Client, Resource, items, text};
use quorate_reflector::events::{Event, Recorder, Severity};
use serde_json::Value;
use tokio::sync::watch;

pub use self::findings::Summary;
use self::findings::{Expiry, Facts, Report};
use crate::backup_age::Survey;
use crate::kubeconfig;
use crate::settings::Settings;
use crate::settings::compare::{self, Ages};
use crate::settings::gate::Gate;
use crate::settings::names::ServedNames;

const PERIOD: Duration = Duration::from_secs(10);
/// While this member withholds its API.
const WITHHELD_PERIOD: Duration = Duration::from_millis(500);
/// Also bounds the error of a measured clock skew.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// For each node: the time between two looks at their versions, so that the cost does not grow with the cluster.
const NODE_PERIOD: Duration = Duration::from_millis(100);
/// Likewise for each claim and its backups.
const CLAIM_PERIOD: Duration = Duration::from_millis(100);
const USER: &str = "system:quorate-health";

#[derive(Debug)]
pub struct Config {
    /// The binary's version and commit.
    pub version: &'static str,
    pub data_dir: PathBuf,
    pub settings: Arc<Settings>,
    pub names: ServedNames,
    pub hub: Option<Hub>,
}

/// Where a federation's hub reports on its member clusters.
#[derive(Debug)]
pub struct Hub {
    pub clusters_path: &'static str,
    /// The type of the condition that is true while a cluster's credential can be renewed.
    pub credential_condition: &'static str,
}

struct Monitor {
    server: Server,
    client: Client,
    pki: Arc<Pki>,
    /// The live members that gave no report when last asked.
    silent: watch::Sender<Vec<MemberId>>,
    gate: Option<Gate>,
    config: Config,
}

/// Adds the latest summary to an answer of the status route.
pub fn describer(summary: watch::Receiver<Summary>, clock: Clock) -> impl Fn(&mut Value, &Identity) + Send + Sync {
    move |status, client| {
        let summary = summary.borrow();
        summary.describe(status, clock.machine_wall());
        if client.user == USER && client.in_group(MASTERS) {
            summary.describe_to_member(status);
        }
    }
}

/// Call it before any listener is served: a new member withholds its API from here on.
pub fn start(
    config: Config,
    summaries: watch::Sender<Summary>,
    server: &Server,
    pki: &Arc<Pki>,
    scope: &Scope,
) -> anyhow::Result<()> {
    let client = kube::Client::new(server.in_process(Identity::api_server(), None), "default");
    let monitor = Monitor {
        server: server.clone(),
        client: Client::new(client, server.env().clone()).with_timeout(ANSWER_LIMIT),
        pki: Arc::clone(pki),
        silent: watch::Sender::default(),
        gate: Gate::close(&config.data_dir, server)?,
        config,
    };

    let scope = scope.part("health");
    let ports =
        api_ports::run(server.storage().store().clone(), monitor.silent.subscribe(), server.env().clock.clone());
    scope.spawn_until_cancelled("api-ports", ports);
    scope.spawn_until_cancelled("monitor", monitor.run(summaries, scope.clone()));
    Ok(())
}

impl Monitor {
    async fn run(mut self, summaries: watch::Sender<Summary>, scope: Scope) {
        let events = Recorder::core(self.client.clone(), "quorate-health").spawn("health-events", &scope);
        let (mut recorded, mut other_nodes, mut nodes_due) =
            (Vec::new(), BTreeMap::new(), self.server.env().clock.now());
        let mut claims = Survey::default();
        let mut claims_due = nodes_due;
        let mut ages = Ages::default();
        loop {
            let status = self.server.storage().store().status();
            let clock = self.server.env().clock.clone();
            if clock.now() >= nodes_due {
                let count;
                (other_nodes, count) = self.other_nodes().await.unwrap_or((other_nodes, 0));
                nodes_due = clock.now() + NODE_PERIOD * count;
            }
            if clock.now() >= claims_due
                && status.leader.is_some()
                && let Some((survey, count)) = Survey::take(&self.client).await
            {
                claims = survey;
                claims_due = clock.now() + CLAIM_PERIOD * count;
            }

            let mut facts = Facts { other_nodes: other_nodes.clone(), claims: claims.clone(), ..self.facts().await };
            facts.lasting_differences = ages.lasting(&facts.differences(), clock.now());
            // The round after the gate has opened reports that, so it comes soon too.
            let period = if self.gate.is_some() { WITHHELD_PERIOD } else { PERIOD };
            self.follow_settings(&facts).await;

            let summary = facts.summary(clock.wall());
            let leads = status.leader == Some(status.member) && self.server.ready();
            let current = summary.findings.iter().filter(|_| leads);
            for finding in current.clone().filter(|own| !recorded.contains(&own.identity())) {
                let (kind, namespace) = (Some("Member".to_owned()), Some("kube-system".to_owned()));
                let member = ObjectReference { kind, namespace, name: Some(status.name.clone()), ..Default::default() };
                events.record(Event::new(member, Severity::Warning, finding.reason, finding.message.clone()));
            }
            recorded = current.map(findings::Finding::identity).collect();
            summaries.send_replace(summary);
            self.server.env().clock.sleep(period).await;
        }
    }

    /// The names come first, so that a new member serves them from its first request on.
    async fn follow_settings(&mut self, facts: &Facts) {
        let others = || facts.reports.iter().filter(|(name, _)| **name != facts.own);
        let sans = others().map(|(name, report)| (name.as_str(), &report.tls_sans)).collect();
        if let Err(error) = self.config.names.merge(&sans).await {
            tracing::error!("cannot take over the other members' --tls-san: {error:#}");
        }

        let Some(own) = facts.reports.get(&facts.own) else { return };
        if let Some(gate) = self.gate.take() {
            let serving = others().filter(|(_, report)| !report.is_withheld);
            let serving = serving.map(|(name, report)| (name.as_str(), &report.settings)).collect();
            self.gate = gate.review(compare::judge(&facts.own, &own.settings, &serving)).await;
        }
    }

    async fn facts(&self) -> Facts {
        let status = self.server.storage().store().status();
        let others =
            status.members.iter().filter(|own| own.id != status.member && own.alive && !own.api_address.is_empty());
        let reports = join_all(others.clone().map(async |member| {
            let report = self.ask(&member.api_address).await;
            let report = report.inspect_err(|error| tracing::debug!(member = member.name, "no report: {error:#}"));
            Some((member.name.clone(), report.ok()?))
        }));
        let mut reports: BTreeMap<String, Report> = reports.await.into_iter().flatten().collect();
        self.silent
            .send_replace(others.filter(|other| !reports.contains_key(&other.name)).map(|other| other.id).collect());
        let directory = self.config.data_dir.clone();
        let disk = blocking(move || nix::sys::statvfs::statvfs(&directory)).await.ok();
        let disk = disk.map(|own| [own.blocks_available(), own.blocks()].map(|count| count * own.fragment_size()));
        let expiring = self.server.expiring_certificates();
        let expiring = expiring.into_iter().map(|(user, at)| (user, at.as_second())).collect();
        let settings = Arc::clone(&self.config.settings);
        let own = Report {
            version: self.config.version.to_owned(),
            disk,
            settings: blocking(move || settings.fingerprint()).await,
            tls_sans: self.config.names.sans().clone(),
            is_withheld: self.gate.is_some(),
            skew_ms: 0,
            expiring,
        };
        reports.insert(status.name.clone(), own);
        let mut facts = Facts { own: status.name, reports, expiries: self.ca_expiries(), ..Facts::default() };
        let hold = self.server.storage().store().get_unconfirmed(quorate_raft_store::LEVEL_HOLD_KEY.into()).await;
        facts.is_level_held = hold.is_ok_and(|hold| hold.is_some());
        if let Some(hub) = &self.config.hub {
            self.add_clusters(hub, &mut facts).await;
        }
        facts
    }

    /// The nodes of other releases by their version, and the number of all nodes. Upstream's kubelets are left out.
    async fn other_nodes(&self) -> Option<(BTreeMap<String, Vec<String>>, u32)> {
        let own = quorate_api::level::build(env!("CARGO_PKG_VERSION"));
        let (mut others, mut count) = (BTreeMap::<String, Vec<String>>::new(), 0);
        let mut note = |node: Value| {
            let version = text(&node, "/status/nodeInfo/kubeletVersion");
            if version != own && version.contains("+quorate.") {
                others.entry(version.to_owned()).or_default().push(text(&node, "/metadata/name").to_owned());
            }
            count += 1;
        };
        self.client.list_each(&Resource::new("v1", "nodes", "Node"), "", "", &mut note).await.ok()?;
        Some((others, count))
    }

    async fn ask(&self, address: &str) -> anyhow::Result<Report> {
        // Members must be able to compare their authorizers, whatever those allow.
        let leaf = self.pki.client(USER, Some(MASTERS))?;
        let file = Kubeconfig::from_yaml(&kubeconfig::render(&self.pki, address, USER, &leaf))?;
        let mut config = kube::Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
        (config.proxy_url, config.default_retry) = (None, false);
        let client = Client::new(kube::Client::try_from(config)?, self.server.env().clone()).with_timeout(ANSWER_LIMIT);
        let clock = &self.server.env().clock;
        let sent = clock.machine_wall().as_millisecond();
        let status = client.get(STATUS_PATH).await?.unwrap_or_default();
        Report::read(&status, sent, clock.machine_wall().as_millisecond())
            .ok_or_else(|| anyhow::anyhow!("it is starting"))
    }

    fn ca_expiries(&self) -> Vec<Expiry> {
        let all =
            [("ca", self.pki.cluster()), ("peer-ca", self.pki.peer()), ("front-proxy-ca", self.pki.front_proxy())];
        let expiries = all.into_iter().filter_map(|(name, authority)| {
            let at =
                jiff::Timestamp::from_second(client_certificate::read(authority.certificate()).ok()?.not_after).ok()?;
            Some(Expiry {
                what: format!("the CA {name}.crt"),
                at,
                remedy: "replace it with `quorate pki rotate`",
                is_renewed: false,
            })
        });
        expiries.collect()
    }

    async fn add_clusters(&self, hub: &Hub, facts: &mut Facts) {
        let listed = self.client.get(hub.clusters_path).await.ok().flatten().unwrap_or_default();
        for cluster in items(&listed, "/items") {
            let name = text(cluster, "/metadata/name");
            let failed = |kind: &str| {
                items(cluster, "/status/conditions").iter().find(|own| own["type"] == kind && own["status"] != "True")
            };
            facts.lost_clusters.extend(failed("Ready").map(|own| (name.to_owned(), text(own, "/message").to_owned())));
            facts.expiries.extend(text(cluster, "/status/credential/expirationTimestamp").parse().ok().map(|at| {
                Expiry {
                    what: format!("the credential of member cluster {name}"),
                    at,
                    remedy: "`kubectl describe clusters` says why it is not renewed",
                    is_renewed: failed(hub.credential_condition).is_none(),
                }
            }));
        }
    }
}
