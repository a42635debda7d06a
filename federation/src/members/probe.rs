//! Probes a member once a second.
//!
//! A probe reads the member's `kube-system` namespace. That one request shows that the API server has a quorum, that it
//! accepts the credential, and which cluster it is. No other request goes to a server before a probe has accepted it.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;

use super::health::{Health, Problem};
use super::link::Link;
use super::report::{Observed, Verdict};
use super::{Members, Reach};
use crate::cluster::{self, Cluster, KUBECONFIG_KEY, Mode, NAMESPACE, SECRETS};
use crate::rest::{Error, Rest};

const PERIOD: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(3);
/// The member's Secret and version are read again after this many probes, and after every failure.
const REFRESH_PROBES: u32 = 30;

struct Prober<'a> {
    members: &'a Members,
    link: &'a Link,
    /// The kubeconfig in use and its client.
    direct: Option<(String, kube::Client)>,
    generation: i64,
    probes_until_refresh: u32,
    cluster_id: String,
    version: String,
}

/// Runs until the Cluster is gone.
pub(super) async fn run(members: &Members, link: &Link, observed: &Mutex<Observed>) {
    let clock = &members.0.hub.env.clock;
    let Some(first) = members.of(link) else { return };
    let was_ready = first.cluster.condition("Ready").is_some_and(|ready| ready.status == "True");
    let mut health = Health::new(first.since, was_ready);
    let (cluster_id, version) = (first.cluster.status.cluster_id.clone(), first.cluster.status.version.clone());
    let mut prober =
        Prober { members, link, direct: None, generation: 0, probes_until_refresh: 0, cluster_id, version };
    while let Some(member) = members.of(link) {
        let next = clock.now() + PERIOD;
        let problem = prober.probe(&member.cluster).await.err();
        match &problem {
            None => health.succeeded(clock.now()),
            Some(problem) => {
                prober.probes_until_refresh = 0;
                health.failed(problem.is_certain, clock.now());
            }
        }
        if problem.is_none() || health.reach == Reach::Unreachable {
            let error = problem.as_ref().map(|problem| problem.message.clone()).unwrap_or_default();
            if problem.is_some() {
                link.close(&error);
            }
            if member.reach != health.reach || member.error != error {
                members.update(link, |member| {
                    (member.reach, member.since, member.error) = (health.reach, health.since, error);
                });
            }
            let verdict = Some(Verdict {
                problem,
                generation: member.cluster.metadata.generation,
                is_flapping: health.is_flapping(clock.now()),
                cluster_id: prober.cluster_id.clone(),
                version: prober.version.clone(),
            });
            let mut observed = observed.lock();
            if observed.verdict != verdict {
                observed.verdict = verdict;
                link.report_now.notify_one();
            }
        }
        tokio::select! {
            () = clock.sleep_until(next) => {}
            () = link.probe_now.notified() => {}
        }
    }
}

impl Prober<'_> {
    /// Opens the link if the member answers and is the right cluster.
    async fn probe(&mut self, cluster: &Cluster) -> Result<(), Problem> {
        let env = self.members.0.hub.env.clone();
        let refresh = self.probes_until_refresh == 0 || self.generation != cluster.metadata.generation;
        self.probes_until_refresh = if refresh { REFRESH_PROBES } else { self.probes_until_refresh - 1 };
        self.generation = cluster.metadata.generation;
        let client = match cluster.spec.mode {
            Mode::Direct => self.direct_client(cluster, refresh).await?,
            Mode::Agent => self.link.tunnel().ok_or_else(|| no_agent(cluster))?,
        };
        let rest = Rest::new(client, env.clone());
        let id = match env.clock.timeout(TIMEOUT, cluster::identity(&rest)).await {
            Ok(answer) => answer,
            Err(_elapsed) => Err(Error { code: 0, message: format!("no answer within {} s", TIMEOUT.as_secs()) }),
        };
        // The client's other pooled connections are probably dead too.
        let id = id.inspect_err(|_| self.direct = None).map_err(|error| failed(cluster, &error))?;
        self.check_identity(cluster.name(), id)?;
        self.link.open(rest.client.clone());
        if refresh && let Ok(Ok(version)) = env.clock.timeout(TIMEOUT, cluster::version(&rest)).await {
            self.version = version;
        }
        Ok(())
    }

    async fn direct_client(&mut self, cluster: &Cluster, refresh: bool) -> Result<kube::Client, Problem> {
        let kubeconfig = match (&self.direct, refresh) {
            (Some((_, client)), false) => return Ok(client.clone()),
            (Some((known, _)), true) => match self.read_kubeconfig(cluster).await {
                // A failure of the hub says nothing about the member.
                Err(problem) if !problem.is_certain => known.clone(),
                read => read?,
            },
            (None, _) => self.read_kubeconfig(cluster).await?,
        };
        if let Some((_, client)) = self.direct.as_ref().filter(|(known, _)| *known == kubeconfig) {
            return Ok(client.clone());
        }
        let client = (self.members.0.connect)(&kubeconfig).map_err(|why| certain("InvalidKubeconfig", why))?;
        self.direct = Some((kubeconfig, client.clone()));
        Ok(client)
    }

    fn read_kubeconfig(&self, cluster: &Cluster) -> impl Future<Output = Result<String, Problem>> + use<> {
        let name = cluster.spec.secret_ref.clone().unwrap_or_default().name;
        let (hub, next_step) = (self.members.0.hub.clone(), join_again(cluster));
        async move {
            let secret = hub.get(&SECRETS.path(NAMESPACE, &name)).await.map_err(|error| Problem {
                reason: "Unreachable",
                message: format!("the hub cannot read Secret {NAMESPACE}/{name}: {error}"),
                is_certain: false,
            })?;
            let bytes = secret.and_then(|secret| STANDARD.decode(secret["data"][KUBECONFIG_KEY].as_str()?).ok());
            bytes.and_then(|bytes| String::from_utf8(bytes).ok()).ok_or_else(|| {
                let missing = format!("there is no Secret {NAMESPACE}/{name} with a key {KUBECONFIG_KEY:?}");
                certain("CredentialMissing", format!("{missing}; {next_step}"))
            })
        }
    }

    fn check_identity(&mut self, name: &str, id: String) -> Result<(), Problem> {
        if id == self.members.0.hub_id {
            let message =
                "this is the hub itself, which cannot be its own member; use the credential of another cluster";
            return Err(certain("JoinedToItself", message.to_owned()));
        }
        if !self.cluster_id.is_empty() && self.cluster_id != id {
            let message = format!(
                "the credential leads to a different cluster than the one that joined as {name}; \
                 restore the credential, or run `quorate federation leave {name}` and join the new cluster"
            );
            return Err(certain("IdentityChanged", message));
        }
        if let Some(holder) = self.members.claim(&id, name) {
            let message =
                format!("this cluster is already the member {holder}; use that name, or let {holder} leave first");
            return Err(certain("AlreadyJoined", message));
        }
        self.cluster_id = id;
        Ok(())
    }
}

fn certain(reason: &'static str, message: String) -> Problem {
    Problem { reason, message, is_certain: true }
}

fn join_again(cluster: &Cluster) -> String {
    match cluster.spec.mode {
        Mode::Direct => {
            format!("run `quorate federation join {} --member-kubeconfig FILE` with a valid one", cluster.name())
        }
        Mode::Agent => "restart the agent with a valid credential for its cluster".to_owned(),
    }
}

fn no_agent(cluster: &Cluster) -> Problem {
    let message = format!(
        "no agent is connected; run `quorate federation agent` in the cluster, \
         the first time with a token from `quorate federation token {}`",
        cluster.name()
    );
    Problem { reason: "AgentNotConnected", message, is_certain: false }
}

fn failed(cluster: &Cluster, error: &Error) -> Problem {
    let (reason, message) = match error.code {
        401 => ("Unauthorized", format!("the credential has expired or was revoked; {}", join_again(cluster))),
        403 => ("Forbidden", format!("{error}; bind the credential's user to cluster-admin in the member")),
        _ => ("Unreachable", format!("{error}; check the member's API server and the network path to it")),
    };
    Problem { reason, message, is_certain: false }
}
