//! Asks a member who it is, and tells silence from a refusal: only silence can start a failover.

use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use http::Method;
use quorate_env::Env;

use super::direct::Route;
use super::health::Problem;
use crate::cluster::{self, Cluster, Mode};
use crate::rest::{Error, Rest};
use crate::throttle::Refusal;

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
        let rest = Rest::new(route.client.clone(), env.clone());
        asking.push(async move { (index, ask(&rest).await.map(|id| (route, id))) }.boxed());
    }
    let (mut other_cluster, mut problems) = (None, Vec::new());
    while let Some((index, answer)) = asking.next().await {
        match answer {
            Ok((route, id)) if known.is_empty() || id == known => return Ok((route, id)),
            Ok(found) if index == 0 => other_cluster = Some(found),
            // The address of a former server may belong to another cluster by now.
            Ok(_) => {}
            Err(refusal) if index > 0 && refusal.error.code == 0 => {}
            Err(refusal) => problems.push((index, problem(cluster, &refusal))),
        }
    }
    problems.sort_by_key(|(index, problem)| (problem.reason != BUSY, problem.is_silence, *index));
    let problem = problems.into_iter().next().map(|(_, problem)| problem);
    other_cluster
        .ok_or_else(|| problem.unwrap_or_else(|| Problem::refusal("Unreachable", "it has no server".to_owned())))
}

async fn ask(member: &Rest) -> Result<String, Refusal> {
    let clock = &member.env.clock;
    let mut is_ready = false;
    let check = Box::pin(async {
        clock.sleep(READY_CHECK_AFTER).await;
        is_ready = member.send(Method::GET, "/readyz", None).await.is_ok();
        std::future::pending::<()>().await;
    });
    let namespace = tokio::select! {
        biased;
        answer = clock.timeout(TIMEOUT, member.attempt(Method::GET, cluster::IDENTITY_PATH, None)) => answer.ok(),
        () = check => None,
    };
    let late = format!("no answer within {} s", TIMEOUT.as_secs());
    match namespace {
        Some(namespace) => Ok(cluster::identity_in(&namespace?)?),
        None if is_ready => Err(Error { code: 429, message: format!("it is ready, but gave {late}") }.into()),
        None => Err(Error { code: 0, message: late }.into()),
    }
}

fn problem(cluster: &Cluster, Refusal { error, retry_after }: &Refusal) -> Problem {
    // The TLS library's errors reach us only as text. An alert or a certificate comes from a server that runs.
    let says = |words: &str| error.code == 0 && error.message.contains(words);
    let is_certificate_refused = says("received fatal alert")
        && ["Certificate", "UnknownCA", "AccessDenied", "DecryptError"].into_iter().any(says);
    match error.code {
        429 => Problem {
            retry_after: *retry_after,
            ..Problem::refusal(BUSY, "the cluster's API server is overloaded; changes reach it late".to_owned())
        },
        403 => {
            Problem::refusal("Forbidden", format!("{error}; bind the credential's user to cluster-admin in the member"))
        }
        code if code == 401 || is_certificate_refused => Problem::refusal(
            UNAUTHORIZED,
            format!("the credential has expired or was revoked; {}", join_again(cluster)),
        ),
        _ if says("invalid peer certificate") => {
            // The rest of the text has the current time, which would rewrite the status every second.
            let cause = error.message.split(": ").take(2).collect::<Vec<_>>().join(": ");
            let next = format!("check the clocks of hub and member, or {}", join_again(cluster));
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
