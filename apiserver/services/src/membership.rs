//! `POST /quorate/v1/members`: changes of who the members are, by whoever may do everything.

use std::time::Duration;

use http::{Response, StatusCode};
use quorate_api::quorate::members::Change;
use quorate_api::status::{Reason, Status};
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_pki::attributes::Attributes;
use quorate_apiserver_server::call::Call;
use quorate_apiserver_server::respond;
use quorate_env::Clock;
use quorate_raft_store::{MemberError, MemberId, MemberStatus, Role, Store};

use crate::join;

/// Members report their readiness once a second, so one that has just started may still seem unready.
const READY_WAIT: Duration = Duration::from_secs(3);
const READY_POLL: Duration = Duration::from_millis(100);

/// Answers with what `GET /quorate/v1/status` would say then.
pub(crate) async fn change(call: &mut Call) -> Result<Response<Body>, Status> {
    call.require(&Attributes::resource(&call.identity, "*", "*", "*")).await?;
    let body = call.read_body().await?;
    let change: Change = serde_json::from_slice(&body)
        .map_err(|error| Status::bad_request(format!("the body must hold an action on a member: {error}")))?;
    let store = call.server.storage().store();
    tracing::info!(?change, by = call.identity.user, "the members are to change");
    apply(call, change).await?;
    Ok(respond::json(StatusCode::OK, &join::status_answer(&store.status())))
}

async fn apply(call: &Call, change: Change) -> Result<(), Status> {
    let storage = call.server.storage();
    let (store, clock) = (storage.store(), &call.server.env().clock);
    let id = |name: &str| find(store, name);
    let changed = match &change {
        Change::Add { name, address, learner } => store.add_member(name, address, *learner).await.map(drop),
        Change::Invite { digest } => {
            return join::invitation::create(storage, digest, call.query.get("tokenUid")).await;
        }
        Change::Promote { name } => store.promote_member(id(name)?).await,
        Change::Update { name, address } => store.move_member(id(name)?, address).await,
        Change::Remove { name, force } => {
            if !*force {
                expect_ready_successor(store, clock, id(name)?, None).await?;
            }
            store.remove_member(id(name)?, *force).await
        }
        Change::Replace { name, by } => {
            expect_ready_successor(store, clock, id(name)?, Some(id(by)?)).await?;
            store.replace_member(id(name)?, id(by)?).await
        }
        Change::Transfer { name } => return transfer(store, name).await,
    };
    changed.map_err(refusal)
}

/// The store only makes sure of a quorum, and members that withhold their API count towards that.
async fn expect_ready_successor(
    store: &Store,
    clock: &Clock,
    leaving: MemberId,
    by: Option<MemberId>,
) -> Result<(), Status> {
    let deadline = clock.now() + READY_WAIT;
    while let Some(problems) = problems_of_all_successors(store, leaving, by) {
        if clock.now() >= deadline {
            let message = format!(
                "no ready member would be left ({problems}); correct that first, or use `quorate member remove --force`"
            );
            return Err(Status::failure(Reason::Conflict, message));
        }
        clock.sleep(READY_POLL).await;
    }
    Ok(())
}

/// `None` unless `leaving` is ready, and none of the live members that would serve after it is.
fn problems_of_all_successors(store: &Store, leaving: MemberId, by: Option<MemberId>) -> Option<String> {
    let (members, problems) = (store.status().members, store.problems());
    let serving = || members.iter().filter(|member| member.alive && !member.witness);
    serving().find(|member| member.id == leaving && !problems.contains_key(&leaving))?;

    let stays = |member: &&MemberStatus| member.id != leaving && (member.role == Role::Voter || Some(member.id) == by);
    let problem = |member: &MemberStatus| Some(format!("{}: {}", member.name, problems.get(&member.id)?));
    let each: Vec<String> = serving().filter(stays).map(problem).collect::<Option<_>>()?;
    (!each.is_empty()).then(|| each.join("; "))
}

async fn transfer(store: &Store, name: &str) -> Result<(), Status> {
    let (to, status) = (find(store, name)?, store.status());
    let conflict = |message: String| Err(Status::failure(Reason::Conflict, message));
    if status.leader != Some(status.member) {
        return conflict(format!("{} is not the leader; send this request to the leader", status.name));
    }
    if !status.members.iter().any(|member| member.id == to && member.role == Role::Voter && !member.witness) {
        return conflict(format!("{name} is a learner or a witness, and cannot lead"));
    }
    if to != status.member && !store.transfer_leadership_to(to).await {
        return Err(Status::timeout(&format!("{name} has not taken over"), 0));
    }
    Ok(())
}

fn find(store: &Store, name: &str) -> Result<MemberId, Status> {
    let members = store.status().members;
    if let Some(member) = members.iter().find(|member| member.name == name) {
        return Ok(member.id);
    }
    let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
    Err(Status::failure(Reason::NotFound, format!("there is no member {name:?}; the members are {}", names.join(", "))))
}

pub(crate) fn refusal(error: MemberError) -> Status {
    match error {
        MemberError::NotFound => Status::failure(Reason::NotFound, error.to_string()),
        MemberError::Unavailable(_) => Status::service_unavailable(error.to_string()),
        MemberError::FateUnknown(_) => Status::timeout(&error.to_string(), 0),
        MemberError::AddressTaken
        | MemberError::NameTaken
        | MemberError::NotLearner
        | MemberError::NotCaughtUp
        | MemberError::TooManyLearners
        | MemberError::LastMember
        | MemberError::QuorumAtRisk
        | MemberError::NoAddress
        | MemberError::OldVersion => Status::failure(Reason::Conflict, error.to_string()),
    }
}
