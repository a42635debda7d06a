//! New certificates for a node that runs: when two thirds of their life are over, when the node or a member finds them not
//! valid now, and when the cluster's roots change.

use std::time::Duration;

use quorate_api::quorate::routes::MEMBERS_PATH;
use quorate_env::{Backoff, Env};
use sha2::{Digest, Sha256};

use super::addresses::MissingAddresses;
use super::ask::{self, Credential};
use super::membership::{Membership, Standing};
use super::{JoinError, RENEW_LIMIT};
use crate::instruments::KUBELET;

/// How often the clock and the cluster's roots are looked at.
const LOOK_PERIOD: Duration = Duration::from_secs(15);
const LOOK_JITTER: f64 = 0.2;
const RETRY_INITIAL: Duration = Duration::from_secs(10);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// When new certificates are due at once, the node's clock differs from the member's. For so long only members decide.
const SKEW_PAUSE: Duration = Duration::from_hours(1);

/// Runs until it is dropped.
pub(super) async fn run(membership: Membership, env: Env) {
    let mut missing = MissingAddresses::default();
    let mut backoff = Backoff::new(RETRY_INITIAL, RETRY_MAX, env.random.clone());
    let mut skewed_until = env.clock.now();
    loop {
        let now = env.clock.wall();
        let record = membership.record();
        if record.standing(&membership.joining().addresses, now) == Standing::Good || env.clock.now() < skewed_until {
            let rest = record.due().and_then(|due| Duration::try_from(due.duration_since(now)).ok());
            // Certificates count in seconds.
            let rest = rest.unwrap_or(LOOK_PERIOD) + Duration::from_secs(1);
            let rest = rest.min(missing.until_retry(&record.serving_cert, &record.addresses, env.clock.now()));
            env.clock.sleep(rest.min(env.random.jitter(LOOK_PERIOD, LOOK_JITTER))).await;
            let outdated = is_outdated(&membership, &env).await;
            if !outdated
                .inspect_err(|error| tracing::debug!(%error, "cannot refresh the CA certificates"))
                .unwrap_or(false)
                && !missing.take_retry(env.clock.now())
            {
                continue;
            }
        }
        match renew(&membership, &env).await {
            Ok(()) => {
                tracing::info!("the node has new certificates");
                backoff.reset();
                if membership.record().standing(&membership.joining().addresses, env.clock.wall()) != Standing::Good {
                    tracing::warn!("this machine's clock differs from the member's; set both, for example with NTP");
                    skewed_until = env.clock.now() + SKEW_PAUSE;
                }
            }
            Err(error) => {
                tracing::warn!(%error, "the node's certificates are not renewed");
                KUBELET.renewal_failed();
                env.clock.sleep(backoff.next_delay()).await;
            }
        }
    }
}

/// Whether a member has other roots, or does not accept the node's certificate.
async fn is_outdated(membership: &Membership, env: &Env) -> Result<bool, Box<dyn std::error::Error + Send + Sync>> {
    let (client, request) = (membership.any_client().await?, http::Request::get(MEMBERS_PATH).body(Vec::new())?);
    let answer: serde_json::Value = match env.clock.timeout(RENEW_LIMIT, client.request(request)).await? {
        Err(kube::Error::Api(status)) if status.code == http::StatusCode::UNAUTHORIZED.as_u16() => return Ok(true),
        answer => answer?,
    };
    let own = hex::encode(Sha256::digest(membership.record().ca));
    Ok(answer["roots"].as_str().is_some_and(|theirs| theirs != own))
}

pub(super) async fn renew(membership: &Membership, env: &Env) -> Result<(), JoinError> {
    let record = membership.record();
    let renewed = ask::certify(membership.joining(), Credential::Kept(&record), RENEW_LIMIT, env).await?;
    membership.replace(renewed).await
}
