//! The members, each reached at its own address.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, bail};
use hyper::body::Bytes;
use quorate_env::Env;
use quorate_reflector::client::{Client, Error};

use super::binary::Binary;
use crate::status::{self, Status};
use crate::upgrade::protocol::{Action, Order, PIECE_BYTES, Position, Reply, State};

/// Every member's certificate has this name, by whatever address the member is known here.
const SERVER_NAME: &str = "kubernetes";
pub(super) const POLL: Duration = Duration::from_millis(250);
/// Of one request. Checking a binary is the slowest.
const ANSWER_LIMIT: Duration = Duration::from_secs(60);
const LEVEL_LIMIT: Duration = Duration::from_secs(30);
/// Beyond a trial's own limit: two shutdowns and a start.
pub(super) const RESTART_LIMIT: Duration = Duration::from_mins(6);

pub(super) struct Members {
    any: Client,
    /// By name. Witnesses have no API.
    each: BTreeMap<String, kube::Client>,
    env: Env,
}

impl Members {
    pub(super) async fn connect(config: kube::Config, env: &Env) -> anyhow::Result<Self> {
        let any = kube::Client::try_from(config.clone())?;
        let (status, mut each) = (status::ask_member(&any, &env.clock).await?, BTreeMap::new());
        for member in status.members.iter().filter(|member| !member.api_address.is_empty()) {
            let mut own = config.clone();
            // A lone member may advertise an address that only its own machine reaches.
            if status.members.len() > 1 {
                (own.cluster_url, own.tls_server_name) =
                    (format!("https://{}", member.api_address).parse()?, Some(SERVER_NAME.to_owned()));
            }
            each.insert(member.name.clone(), kube::Client::try_from(own)?);
        }
        Ok(Self { any: Client::new(any, env.clone()), each, env: env.clone() })
    }

    /// The kubeconfig's own server.
    pub(super) fn any(&self) -> &Client {
        &self.any
    }

    async fn post(&self, client: &kube::Client, request: http::Request<Bytes>) -> Result<Bytes, Error> {
        let exchange = async {
            let response = client.send(request.map(Into::into)).await.map_err(|error| Error::transport(&error))?;
            if !response.status().is_success() {
                return Err(Error::read(response).await);
            }
            response.into_body().collect_bytes().await.map_err(|error| Error::transport(&error))
        };
        self.env.clock.timeout(ANSWER_LIMIT, exchange).await.map_err(|error| Error::transport(&error))?
    }

    async fn ask(&self, name: &str, action: &Action) -> anyhow::Result<Bytes> {
        let client = self.each.get(name).with_context(|| format!("member {name} has no API address"))?;
        self.post(client, action.encode()?).await.map_err(|error| match error.code() {
            Some(404) => anyhow::anyhow!(
                "member {name} runs a release without `quorate upgrade`; upgrade it by hand, as \
                 docs/operations/upgrading.md says"
            ),
            _ => anyhow::Error::new(error).context(format!("member {name}")),
        })
    }

    /// Through the first member that can: in an upgrade by hand, the others may be too old.
    pub(super) async fn write(&self, action: &Action) -> anyhow::Result<()> {
        let mut outcome = self.post(self.any.kube(), action.encode()?).await.map(drop).map_err(anyhow::Error::new);
        for name in self.each.keys() {
            if outcome.is_err() {
                outcome = self.ask(name, action).await.map(drop);
            }
        }
        outcome
    }

    pub(super) async fn state(&self, name: &str) -> anyhow::Result<State> {
        Reply::decode_state(&self.ask(name, &Action::State).await?)
    }

    /// To every member, since a node downloads it from the one that it is connected to.
    pub(super) async fn distribute(&self, binary: &Binary) -> anyhow::Result<()> {
        for name in self.each.keys() {
            let mut offset = 0;
            let mut piece = Bytes::new();
            loop {
                let position = Position { sha256: binary.sha256.clone(), offset };
                offset = Reply::decode_length(&self.ask(name, &Action::Upload { position, piece }).await?)?;

                piece = binary.bytes.slice(usize::try_from(offset)?.min(binary.bytes.len())..);
                piece.truncate(usize::try_from(PIECE_BYTES)?);
                if piece.is_empty() {
                    break;
                }
            }
        }
        Ok(())
    }

    pub(super) async fn forget_binaries(&self) -> anyhow::Result<()> {
        for name in self.each.keys() {
            self.ask(name, &Action::Forget).await?;
        }
        Ok(())
    }

    /// The status, once every member is alive, ready and of one mind about the leader.
    pub(super) async fn await_healthy(&self, limit: Duration) -> anyhow::Result<Status> {
        let (clock, deadline) = (&self.env.clock, self.env.clock.now() + limit);
        loop {
            match self.healthy().await {
                Err(_unhealthy) if clock.now() < deadline => clock.sleep(POLL).await,
                outcome => return outcome,
            }
        }
    }

    async fn healthy(&self) -> anyhow::Result<Status> {
        let status = status::ask_member(self.any.kube(), &self.env.clock).await?;
        if let Some(down) = status.members.iter().find(|member| !member.alive || member.fenced) {
            bail!("member {} is down or fenced; bring it back, or remove it", down.name);
        }
        // A member that has just died still counts as alive for a few seconds.
        for (name, client) in &self.each {
            let ready = Client::new(client.clone(), self.env.clone()).with_timeout(Duration::from_secs(5));
            let answer = ready.exchange(&quorate_reflector::client::Request::get("/readyz").accepting_anything()).await;
            answer
                .with_context(|| format!("member {name} is not ready, or its address cannot be reached from here"))?;
        }
        Ok(status)
    }

    pub(super) async fn await_level(&self) -> anyhow::Result<u32> {
        let (clock, deadline) = (&self.env.clock, self.env.clock.now() + LEVEL_LIMIT);
        loop {
            let status = status::ask_member(self.any.kube(), clock).await?;
            if status.members.iter().all(|member| member.feature_level <= status.feature_level)
                || clock.now() >= deadline
            {
                return Ok(status.feature_level);
            }
            clock.sleep(POLL).await;
        }
    }

    /// Whether the member could begin the order's trial.
    pub(super) async fn check(&self, name: &str, order: &Order) -> anyhow::Result<()> {
        let order = Order { only_checks: true, ..order.clone() };
        self.ask(name, &Action::Apply(order)).await.map(drop)
    }

    /// Returns when the member runs the new binary and all are healthy, or with the reason why it runs the old one.
    pub(super) async fn replace(&self, name: &str, order: &Order, limit: Duration) -> anyhow::Result<()> {
        let (clock, deadline) = (&self.env.clock, self.env.clock.now() + limit + RESTART_LIMIT);
        let applied = self.ask(name, &Action::Apply(order.clone())).await;
        // Its shutdown may have overtaken its answer.
        if let Some(refusal) = applied.err().filter(|error| !error.downcast_ref().is_some_and(Error::is_no_answer)) {
            bail!("it keeps its binary: {}", refusal.root_cause());
        }
        while clock.now() < deadline {
            clock.sleep(POLL).await;
            let Ok(state) = self.state(name).await else { continue };
            if let Some(failure) = state.failure.filter(|failure| failure.attempt == order.attempt) {
                bail!("it runs its old binary again: {}", failure.message);
            }
            if state.sha256.as_ref() == Some(&order.sha256) {
                return self.await_healthy(limit).await.map(drop);
            }
        }
        bail!("it has not come back with the new binary; see its log")
    }
}
