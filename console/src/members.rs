//! Polls the status route of every member, and publishes the quorum and the member to read from.
//!
//! Members take seconds to declare one of them dead. Asking each one directly shows it within one poll.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_api::quorate::routes::STATUS_PATH;
use quorate_env::{Clock, Env, Scope};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::model::Model;
use crate::quorum::{Outcome, Quorum};
use crate::timeline::Timeline;
use crate::{Error, cause, client};

const POLL_PERIOD: Duration = Duration::from_millis(250);
const POLL_DEADLINE: Duration = Duration::from_secs(5);
/// How often the answers are evaluated; silence has no event of its own.
const STEP_PERIOD: Duration = Duration::from_millis(50);

struct Members {
    config: kube::Config,
    quorum: Arc<Mutex<Quorum>>,
    /// By address, with the scope of its polls.
    polled: BTreeMap<String, (kube::Client, Scope)>,
    /// All polls keep this beat, so that the members' indexes are comparable.
    epoch: Instant,
    clock: Clock,
    scope: Scope,
}

/// Fails unless the kubeconfig's server answers: it is the only way to learn of the others.
pub(crate) async fn start(
    config: kube::Config,
    model: &Model,
    env: &Env,
    scope: &Scope,
) -> Result<watch::Receiver<kube::Client>, Error> {
    let clock = env.clock.clone();
    let server = config.cluster_url.authority().map_or_default(ToString::to_string);
    let first = kube::Client::try_from(config.clone()).map_err(|error| Error::Credentials(Box::new(error)))?;
    let began = clock.now();
    // Credentials go to an address that a server names only if the CA vouches for whatever answers there.
    let mut quorum = Quorum::new(&server, !config.accept_invalid_certs);
    match poll(&first, &clock).await {
        Outcome::Failed(cause) => return Err(Error::Unreachable { server, cause }),
        Outcome::Refused { code: 401, .. } => return Err(Error::Unauthorized { server }),
        outcome => quorum.record(&server, outcome, began, clock.now()),
    }
    let (chosen, following) = watch::channel(first.clone());
    let quorum = Arc::new(Mutex::new(quorum));
    let mut members = Members { config, quorum, polled: BTreeMap::new(), epoch: began, clock, scope: scope.clone() };
    members.follow(&server, first);
    scope.spawn_lasting_until_cancelled("members", members.run(server, chosen, model.clone()));
    Ok(following)
}

impl Members {
    async fn run(mut self, mut current: String, chosen: watch::Sender<kube::Client>, model: Model) {
        let mut timeline = Timeline::default();
        loop {
            let step = self.quorum.lock().step(self.clock.now());
            self.reconcile(&step.addresses);
            if let Some((client, _)) = self.polled.get(&step.chosen).filter(|_| step.chosen != current) {
                tracing::info!(from = current, to = step.chosen, "moving to another member");
                chosen.send_replace(client.clone());
                current = step.chosen;
            }
            if timeline.observe(&step.view, self.clock.wall().as_millisecond()) {
                model.put("console", "timeline", &json!(timeline));
            }
            model.put("console", "quorum", &json!(step.view));
            self.clock.sleep(STEP_PERIOD).await;
        }
    }

    fn reconcile(&mut self, addresses: &[String]) {
        for (_, (_, polls)) in self.polled.extract_if(.., |address, _| !addresses.contains(address)) {
            polls.cancel();
        }
        for address in addresses {
            if !self.polled.contains_key(address) {
                self.follow(address, self.connect(address));
            }
        }
    }

    /// A client that cannot be built is replaced by one that reports why, so that it is not built again at each step.
    fn connect(&self, address: &str) -> kube::Client {
        let build = || -> Result<kube::Client, tower::BoxError> {
            let scheme = self.config.cluster_url.scheme_str().unwrap_or("https");
            let mut config = self.config.clone();
            config.cluster_url = format!("{scheme}://{address}").parse()?;
            Ok(kube::Client::try_from(config)?)
        };
        build().unwrap_or_else(|error| {
            tracing::warn!(address, %error, "cannot connect to this member; the console will not move to it");
            let message = error.to_string();
            let fail = move |_| std::future::ready(Err::<http::Response<kube::client::Body>, _>(message.clone()));
            kube::Client::new(tower::service_fn(fail), "default")
        })
    }

    fn follow(&mut self, address: &str, client: kube::Client) {
        let polls = self.scope.child(address);
        self.polled.insert(address.to_owned(), (client.clone(), polls.clone()));
        let (address, quorum, clock, mut next) =
            (address.to_owned(), Arc::clone(&self.quorum), self.clock.clone(), self.epoch);
        polls.spawn_until_cancelled("poll", async move {
            loop {
                let began = clock.now();
                let outcome = poll(&client, &clock).await;
                let (now, pause) = (clock.now(), outcome.pause());
                quorum.lock().record(&address, outcome, began, now);
                while next <= now + pause {
                    next += POLL_PERIOD;
                }
                clock.sleep_until(next).await;
            }
        });
    }
}

async fn poll(client: &kube::Client, clock: &Clock) -> Outcome {
    match clock.timeout(POLL_DEADLINE, client::get(client, STATUS_PATH)).await {
        Ok(Ok(answer)) => match serde_json::from_value(answer) {
            Ok(status) => Outcome::Status(status),
            Err(error) => Outcome::Failed(format!("invalid answer from {STATUS_PATH}: {error}")),
        },
        Ok(Err(kube::Error::Api(status))) if matches!(status.code, 401 | 403 | 404) => {
            let is_ready = status.code != 401 && is_ready(client, clock).await;
            Outcome::Refused { code: status.code, message: status.message, is_ready }
        }
        Ok(Err(error)) => Outcome::Failed(cause(&error)),
        Err(elapsed) => Outcome::Failed(elapsed.to_string()),
    }
}

/// Every user may read `/readyz`. A member without a quorum keeps its watches open, and sends nothing.
async fn is_ready(client: &kube::Client, clock: &Clock) -> bool {
    let Ok(request) = http::Request::get("/readyz").body(kube::client::Body::empty()) else { return false };
    let answer = clock.timeout(POLL_DEADLINE, client.send(request)).await;
    matches!(answer, Ok(Ok(response)) if !response.status().is_server_error())
}
