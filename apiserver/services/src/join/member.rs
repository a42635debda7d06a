//! A machine becomes a member by an invitation, which only an administrator can issue and which works once.
//!
//! The answer holds the keys of the CAs, so the bootstrap token that authenticates the request is not enough: any client that
//! may write Secrets in `kube-system` can make one.

use std::sync::Arc;

use http::{Response, StatusCode};
use quorate_api::quorate::join::MemberRequest;
use quorate_api::status::Status;
use quorate_api::validate;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_server::call::Call;
use quorate_apiserver_server::respond;
use serde_json::{Value, json};

use super::invitation::Claim;
use crate::membership;

type Describe = dyn Fn(&mut Value, &Identity) + Send + Sync;

/// What only the process around the API server knows of its member.
#[derive(Clone)]
pub struct MemberProcess {
    pub(super) describe: Arc<Describe>,
    setup: Arc<dyn Fn() -> Result<Value, String> + Send + Sync>,
}

impl MemberProcess {
    /// `describe` adds to a client's answer of the status route. `setup` gives what a new member needs, and may block.
    pub fn new(
        describe: impl Fn(&mut Value, &Identity) + Send + Sync + 'static,
        setup: impl Fn() -> Result<Value, String> + Send + Sync + 'static,
    ) -> Self {
        Self { describe: Arc::new(describe), setup: Arc::new(setup) }
    }
}

impl std::fmt::Debug for MemberProcess {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("MemberProcess").finish_non_exhaustive()
    }
}

pub(super) async fn join(
    process: Option<&MemberProcess>,
    call: &Call,
    request: MemberRequest,
) -> Result<Response<Body>, Status> {
    let MemberRequest { member, peer_address, invitation } = request;
    let wrong = validate::name_is_dns_subdomain(&member, false);
    if !wrong.is_empty() {
        return Err(Status::bad_request(format!("{member:?} is not a member's name: {}", wrong.join(", "))));
    }

    let storage = call.server.storage();
    let claim = Claim::take(storage, &call.identity.user, &invitation, call.now()).await?;
    let setup = match add(process, call, &member, &peer_address).await {
        Ok(setup) => setup,
        Err(refusal) => {
            claim.release(storage, call.now()).await?;
            return Err(refusal);
        }
    };

    tracing::info!(member, peer_address, by = call.identity.user, "member added by a token");
    if let Err(error) = claim.delete_token(storage).await {
        tracing::warn!(%error, user = call.identity.user, "the member's bootstrap token lets nodes join until it expires");
    }

    let members = super::status_answer(&storage.store().status())["members"].take();
    Ok(respond::json(StatusCode::OK, &json!({"members": members, "setup": setup})))
}

/// Returns what the new member needs.
async fn add(process: Option<&MemberProcess>, call: &Call, name: &str, address: &str) -> Result<Value, Status> {
    let process = process.cloned().ok_or_else(|| Status::service_unavailable("this server cannot set up members"))?;
    let setup = quorate_env::blocking(move || (process.setup)()).await;
    let (setup, store) = (setup.map_err(Status::internal)?, call.server.storage().store());
    // The answer to an earlier attempt may have been lost.
    let is_awaited =
        store.status().members.iter().any(|own| own.name == name && own.peer_address == address && !own.joined);
    if !is_awaited {
        store.add_member(name, address, false).await.map_err(membership::refusal)?;
    }
    Ok(setup)
}
