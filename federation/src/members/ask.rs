//! Asks a member who it is, and tells silence from a refusal: only silence can start a failover.

use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use quorate_env::Env;

use super::direct::Route;
use super::health::Problem;
use crate::client::{Client, Error, Request, api_client};
use crate::cluster::{self, Cluster, Mode};

pub(super) const TIMEOUT: Duration = Duration::from_secs(3);
/// An overloaded server queues requests for longer than [`TIMEOUT`] before it answers 429, but not its health checks.
const READY_CHECK_AFTER: Duration = Duration::from_secs(1);
pub(super) const BUSY: &str = "Busy";
pub(super) const UNAUTHORIZED: &str = "Unauthorized";

/// Tries all routes at once. Returns the first that leads to the cluster `known`, or else the most telling outcome.
pub(super) async fn identity(
    routes: Vec<Route>,
    (cluster, known): (&Cluster, &str),
    env: &Env,
) -> Result<(Route, String), Problem> {
    let mut asking = FuturesUnordered::new();
    for (index, route) in routes.into_iter().enumerate() {
        let rest = api_client(route.client.clone(), env.clone());
        asking.push(async move { (index, route, ask(&rest).await) }.boxed());
    }
    let (mut other_cluster, mut problems) = (None, Vec::new());
    while let Some((index, route, answer)) = asking.next().await {
        match answer {
            Ok(Some(id)) if known.is_empty() || id == known => return Ok((route, id)),
            Ok(Some(id)) if index == 0 => other_cluster = Some((route, id)),
            // The address of a former server may belong to another cluster by now.
            Ok(Some(_)) => {}
            Ok(None) => problems.push((index, busy(Duration::ZERO))),
            Err(error) if index > 0 && error.is_no_answer() => {}
            Err(error) => problems.push((index, problem(cluster, &error))),
        }
    }
    problems.sort_by_key(|(index, problem)| (problem.reason != BUSY, problem.is_silence, *index));
    let problem = problems.into_iter().next().map(|(_, problem)| problem);
    other_cluster
        .ok_or_else(|| problem.unwrap_or_else(|| Problem::refusal("Unreachable", "it has no server".to_owned())))
}

/// `None` if the member is ready, but has not answered in time.
async fn ask(member: &Client) -> Result<Option<String>, Error> {
    let clock = &member.env().clock;
    let (request, mut is_ready) = (Request::get(cluster::IDENTITY_PATH), false);
    let check = Box::pin(async {
        clock.sleep(READY_CHECK_AFTER).await;
        is_ready = member.open(&Request::get("/readyz")).await.is_ok();
        std::future::pending::<()>().await;
    });
    let namespace = tokio::select! {
        biased;
        answer = clock.timeout(TIMEOUT, member.attempt(&request)) => answer.ok(),
        () = check => None,
    };
    match namespace {
        Some(namespace) => cluster::identity_in(&namespace?).map(Some),
        None if is_ready => Ok(None),
        None => Err(Error::NoAnswer(format!("no answer within {} s", TIMEOUT.as_secs()))),
    }
}

fn busy(retry_after: Duration) -> Problem {
    let message = "the cluster's API server is overloaded; changes reach it late";
    Problem { retry_after, ..Problem::refusal(BUSY, message.to_owned()) }
}

fn problem(cluster: &Cluster, error: &Error) -> Problem {
    // The TLS library's errors reach us only as text. An alert or a certificate comes from a server that runs.
    let says = |words: &str| error.is_no_answer() && error.message().contains(words);
    let is_certificate_refused = says("received fatal alert")
        && ["Certificate", "UnknownCA", "AccessDenied", "DecryptError"].into_iter().any(says);
    match error.code() {
        _ if error.is_throttled() => busy(error.delay()),
        Some(403) => {
            Problem::refusal("Forbidden", format!("{error}; bind the credential's user to cluster-admin in the member"))
        }
        code if code == Some(401) || is_certificate_refused => Problem::refusal(
            UNAUTHORIZED,
            format!("the credential has expired or was revoked; {}", join_again(cluster)),
        ),
        _ if says("invalid peer certificate") => {
            // The rest of the text has the current time, which would rewrite the status every second.
            let cause = error.message().split(": ").take(2).collect::<Vec<_>>().join(": ");
            let is_other_ca = says("UnknownIssuer") || says("BadSignature");
            let suspect = if is_other_ca {
                "the kubeconfig's certificate-authority-data"
            } else {
                "the clocks of hub and member"
            };
            let next = format!("check {suspect}, or {}", join_again(cluster));
            Problem::refusal("UntrustedCertificate", format!("{cause}; {next}"))
        }
        _ => Problem::silence(
            "Unreachable",
            format!("{error}; check the member's API server and the network path to it"),
        ),
    }
}

pub(super) fn join_again(cluster: &Cluster) -> String {
    match cluster.spec.mode {
        Mode::Direct => {
            format!("run `quorate federation join {} --member-kubeconfig FILE` with a valid one", cluster.name())
        }
        Mode::Agent => "restart the agent with a valid credential for its cluster".to_owned(),
    }
}
