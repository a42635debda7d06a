//! Whether a store lives and whether it is of use, as etcd tells it to probes. A member that is cut off from the others lives:
//! to kill it would help nobody.

use axum::Router;
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::StatusCode;
use quorate_raft_store::{Consistency, Role, Store, StoreStatus, etcd};
use serde_json::json;
use tokio::sync::watch;

/// Nothing until the store is open, which takes all members of a new cluster.
pub(crate) type Opened = watch::Receiver<Option<Store>>;
/// What comes behind a `?`.
type Words = Query<Vec<(String, String)>>;

const CORRUPT: &str = "CORRUPT";
const WAITING: &str = "waiting for the other members";
const LIVE: &[Check] = &[Check::Alive];
const READY: &[Check] = &[Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];

/// One question to a store.
#[derive(Clone, Copy)]
enum Check {
    Alive,
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

impl Check {
    fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::Alive | Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    async fn run(self, store: Option<&Store>) -> Result<(), String> {
        let Some(store) = store else {
            // There is nothing to read yet, and nothing wrong with that.
            return if matches!(self, Self::Alive | Self::SerializableRead) { Ok(()) } else { Err(WAITING.to_owned()) };
        };
        match self {
            Self::DataCorruption if etcd::alarms(store).await.contains(&CORRUPT) => {
                Err(format!("alarm activated: {CORRUPT}"))
            }
            Self::NonLearner if is_learner(&store.status()) => Err("not supported for learner".to_owned()),
            Self::DataCorruption | Self::NonLearner => Ok(()),
            Self::Alive => alive(store).await,
            Self::SerializableRead => read(store, Consistency::Local).await,
            // etcd has no check of writes. As a part of this one, `exclude=linearizable_read` still needs no quorum.
            Self::LinearizableRead => match (read(store, Consistency::Linearizable).await, store.problem()) {
                (Ok(()), Some(problem)) => Err(problem),
                (read, _) => read,
            },
        }
    }
}

fn is_learner(status: &StoreStatus) -> bool {
    status.members.iter().any(|member| member.id == status.member && member.role == Role::Learner)
}

async fn read(store: &Store, consistency: Consistency) -> Result<(), String> {
    store.get("", consistency).await.map(drop).map_err(|error| error.to_string())
}

/// After a crash, a member refuses local reads until it has reached a quorum. Another restart would not change that.
async fn alive(store: &Store) -> Result<(), String> {
    if *store.confirmed().borrow() {
        return read(store, Consistency::Local).await;
    }
    store.get_unconfirmed("".into()).await.map(drop).map_err(|error| error.to_string())
}

pub(crate) fn routes(opened: Opened) -> Router {
    Router::new()
        .route("/health", get(health))
        .route("/livez", get(|opened: State<Opened>, words: Words| all(LIVE, opened, words)))
        .route("/livez/{check}", get(|check: Path<String>, opened: State<Opened>| one(LIVE, check, opened)))
        .route("/readyz", get(|opened: State<Opened>, words: Words| all(READY, opened, words)))
        .route("/readyz/{check}", get(|check: Path<String>, opened: State<Opened>| one(READY, check, opened)))
        .with_state(opened)
}

/// What `exclude` names is left out; `verbose` has every check told.
async fn all(checks: &[Check], State(opened): State<Opened>, Query(words): Words) -> Response {
    let is_excluded = |check: &&Check| words.iter().any(|(word, value)| word == "exclude" && value == check.name());
    let checks: Vec<Check> = checks.iter().filter(|check| !is_excluded(check)).copied().collect();
    answer(&checks, opened, words.iter().any(|(word, _)| word == "verbose")).await
}

async fn one(checks: &[Check], Path(name): Path<String>, State(opened): State<Opened>) -> Response {
    match checks.iter().find(|check| check.name() == name) {
        Some(check) => answer(&[*check], opened, false).await,
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

async fn answer(checks: &[Check], opened: Opened, verbose: bool) -> Response {
    let store = opened.borrow().clone();
    let (mut told, mut fails) = (String::new(), false);
    for check in checks {
        let line = match check.run(store.as_ref()).await {
            Ok(()) => format!("[+]{} ok\n", check.name()),
            Err(reason) => {
                fails = true;
                format!("[-]{} failed: {reason}\n", check.name())
            }
        };
        told.push_str(&line);
    }
    if fails {
        return (StatusCode::SERVICE_UNAVAILABLE, told).into_response();
    }
    let told = if verbose { told } else { String::new() };
    (told + "ok\n").into_response()
}

/// `serializable=true` asks for this member alone, as probes of its life do; `exclude` names alarms that do not count.
async fn health(State(opened): State<Opened>, Query(words): Words) -> Response {
    let says = |word: &str, value: &str| words.iter().any(|(known, given)| known == word && given == value);
    let store = opened.borrow().clone();
    let reason = sickness(store.as_ref(), says("serializable", "true"), |alarm| says("exclude", alarm)).await;
    let (status, health) = match reason {
        None => (StatusCode::OK, "true"),
        Some(_) => (StatusCode::SERVICE_UNAVAILABLE, "false"),
    };
    super::gateway::json_response(status, &json!({"health": health, "reason": reason.unwrap_or_default()}))
}

/// What another member says of itself does not count: unlike in etcd, this one goes on without it.
async fn sickness(store: Option<&Store>, is_alone: bool, is_excluded: impl Fn(&str) -> bool) -> Option<String> {
    const NO_LEADER: &str = "RAFT NO LEADER";
    let Some(store) = store else { return (!is_alone).then(|| NO_LEADER.to_owned()) };
    if let Some(alarm) = etcd::alarms(store).await.iter().find(|alarm| !is_excluded(alarm)) {
        return Some(format!("ALARM {alarm}"));
    }
    if !is_alone && store.status().leader.is_none() {
        return Some(NO_LEADER.to_owned());
    }
    let outcome = if is_alone { alive(store).await } else { read(store, Consistency::Linearizable).await };
    outcome.err().map(|error| format!("RANGE ERROR:{error}"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use axum::body::Body;
    use http::Request;
    use http_body_util::BodyExt;
    use quorate_env::{Clock, Env, Scope};
    use quorate_raft_store::{Config, Disk, Network, SimulatedDisk, SimulatedNetwork};
    use tower::ServiceExt;

    use super::*;

    const PATIENCE: std::time::Duration = std::time::Duration::from_secs(30);

    async fn asked(opened: &Opened, path: &str) -> (u16, String) {
        let request = Request::get(path).body(Body::empty()).unwrap();
        let response = routes(opened.clone()).oneshot(request).await.unwrap();
        let status = response.status().as_u16();
        (status, String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().into()).unwrap())
    }

    fn told(status: u16, text: &str) -> (u16, String) {
        (status, text.to_owned())
    }

    async fn member(name: &str, network: &SimulatedNetwork, disk: SimulatedDisk) -> Store {
        let members = ["a", "b"].map(|name| (name.to_owned(), format!("{name}:1")));
        let config = Config {
            initial_members: BTreeMap::from(members),
            network: Network::Simulated(network.clone()),
            disk: Disk::Simulated(disk),
            ..Config::in_memory(name)
        };
        Store::open(config, Env::real(), Scope::root("store")).await.unwrap()
    }

    #[tokio::test]
    async fn a_member_without_the_others_lives_but_is_not_ready() {
        let (sender, opened) = watch::channel(None);
        let well = r#"{"health":"true","reason":""}"#;
        let leaderless = r#"{"health":"false","reason":"RAFT NO LEADER"}"#;
        let lives = async || {
            assert_eq!(asked(&opened, "/livez").await, told(200, "ok\n"));
            assert_eq!(asked(&opened, "/livez?verbose").await, told(200, "[+]serializable_read ok\nok\n"));
            assert_eq!(asked(&opened, "/health?exclude=NOSPACE&serializable=true").await, told(200, well));
        };
        lives().await;
        assert_eq!(asked(&opened, "/health").await, told(503, leaderless));
        assert_eq!(asked(&opened, "/readyz").await.0, 503);

        let network = SimulatedNetwork::default();
        let disk = SimulatedDisk::default();
        let (a, b) =
            futures::join!(member("a", &network, disk.clone()), member("b", &network, SimulatedDisk::default()));
        a.confirmed().wait_for(|confirmed| *confirmed).await.unwrap();
        sender.send_replace(Some(a.clone()));
        lives().await;
        assert_eq!(asked(&opened, "/health").await, told(200, well));
        assert_eq!(asked(&opened, "/readyz").await, told(200, "ok\n"));
        assert_eq!(asked(&opened, "/readyz/none").await.0, 404);
        b.halt().await;
        let clock = Clock::real();
        let cut_off = async {
            while a.status().leader.is_some() {
                clock.sleep(std::time::Duration::from_millis(20)).await;
            }
        };
        clock.timeout(PATIENCE, cut_off).await.unwrap();
        lives().await;
        assert_eq!(asked(&opened, "/health").await, told(503, leaderless));
        let (status, text) = asked(&opened, "/readyz").await;
        let reason = "no leader to confirm the read with: no quorum: 1 of 2 members reachable from a; missed: b";
        let checks = format!(
            "[+]data_corruption ok\n[+]serializable_read ok\n[-]linearizable_read failed: {reason}\n[+]non_learner ok\n"
        );
        assert_eq!((status, text), (503, checks));
        assert_eq!(asked(&opened, "/readyz?exclude=linearizable_read").await, told(200, "ok\n"));
        a.halt().await;

        let crashed = member("a", &network, disk.after_power_cut()).await;
        sender.send_replace(Some(crashed.clone()));
        lives().await;
        let (status, text) = asked(&opened, "/readyz/serializable_read").await;
        assert!(status == 503 && text.contains("has not caught up yet"), "{status} {text}");
        crashed.halt().await;
    }
}
