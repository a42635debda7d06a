//! A cluster's status, as data and as a report: the members as one of them sees them, and the nodes.

mod copy_keys;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use anyhow::Context;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, ListParams};
use quorate_api::quorate::member_state::{Contact, Facts, Role};
use quorate_api::quorate::routes::STATUS_PATH;
use quorate_env::Clock;
use serde::{Deserialize, Serialize};

use crate::backup_age::Overview;
use crate::table::table;

/// How long each question may take: without a quorum some are never answered.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// What `/quorate/v1/status` answers.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// The member that answered.
    member: String,
    pub leader: Option<String>,
    term: u64,
    applied_index: u64,
    revision: u64,
    pub feature_level: u32,
    pub members: Vec<Member>,
    /// What is wrong with where the members stand.
    #[serde(default)]
    warnings: Vec<String>,
    /// The flags in which members differ, and have for longer than a step of a rolling change takes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lasting_differences: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    backups: Vec<Backup>,
    #[serde(default)]
    copy_keys: copy_keys::CopyKeys,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    volume_backups: Option<Overview>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    nearest_expiry: Option<Expiry>,
    /// A store alone has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Vec<NodeLine>>,
    /// Why the nodes are not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes_unknown: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    pub name: String,
    pub zone: String,
    pub api_address: String,
    /// Where clients of the store itself come.
    #[serde(default)]
    pub client_urls: Vec<String>,
    pub peer_address: String,
    pub alive: bool,
    /// The highest that its binary supports.
    #[serde(default)]
    pub feature_level: u32,
    /// Since the member that answered heard of it; none if it never did.
    #[serde(default)]
    pub silent_ms: Option<u64>,
    /// Answers nothing, because its state is wrong.
    #[serde(default)]
    pub fenced: bool,
    /// Why.
    #[serde(default)]
    pub fence: Option<String>,
    #[serde(default)]
    pub sealing: Option<Sealing>,
    #[serde(default)]
    pub role: Role,
    #[serde(default)]
    pub witness: bool,
    pub joined: bool,
    #[serde(default)]
    pub figures: Option<Figures>,
    /// Why it is not ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The live members that it cannot call.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreachable: Vec<String>,
    /// None while it starts.
    #[serde(default)]
    pub timing: Option<Timing>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<Machine>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Machine {
    version: String,
    /// Of its data directory's file system.
    free_bytes: Option<u64>,
    /// Against the member that answered.
    clock_skew_ms: i64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Expiry {
    what: String,
    at: String,
}

/// What a member measures and the timers that it uses, in microseconds, and how far it is.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Timing {
    round_trips: BTreeMap<String, u64>,
    sync: u64,
    heartbeat: u64,
    election_timeout: u64,
    pub ready: bool,
    applied_index: u64,
}

/// How a member seals what it stores.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Sealing {
    key: Option<String>,
    complete: bool,
    resealed: u64,
}

/// What 99 of a hundred stayed below lately, in microseconds; 0 where nothing happened.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Figures {
    propose: u64,
    fsync: u64,
    apply: u64,
    read_index: u64,
    watch_lag: u64,
    data_bytes: u64,
}

/// One destination of a member's continuous backups.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Backup {
    member: String,
    destination: String,
    restorable_to: Option<String>,
    verified_at: Option<String>,
    problem: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct NodeLine {
    pub name: String,
    pub zone: String,
    ready: bool,
}

/// What one member knows by itself.
pub fn ask_member<'a>(client: &'a kube::Client, clock: &'a Clock) -> BoxFuture<'a, anyhow::Result<Status>> {
    Box::pin(async move {
        let request = http::Request::get(STATUS_PATH).body(Vec::new())?;
        let answer = clock.timeout(ANSWER_LIMIT, client.request(request)).await;
        let mut status: Status = answer.map_err(anyhow::Error::new).and_then(|own| Ok(own?)).context(
        "no member answers there: name another one, by its kubeconfig or --endpoints, or reach all by `quorate balancer`",
    )?;
        status.members.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(status)
    })
}

/// The same, and the nodes if the cluster can still tell them.
pub fn ask<'a>(client: &'a kube::Client, clock: &'a Clock) -> BoxFuture<'a, anyhow::Result<Status>> {
    Box::pin(async move {
        let mut status = ask_member(client, clock).await?;
        let (nodes, all) = (Api::<Node>::all(client.clone()), ListParams::default().match_any());
        match clock.timeout(ANSWER_LIMIT, nodes.list(&all)).await {
            Ok(Ok(nodes)) => status.nodes = Some(nodes.items.iter().map(node_line).collect()),
            Ok(Err(kube::Error::Api(refusal))) => status.nodes_unknown = Some(refusal.message.clone()),
            Ok(Err(error)) => status.nodes_unknown = Some(error.to_string()),
            Err(elapsed) => status.nodes_unknown = Some(elapsed.to_string()),
        }
        Ok(status)
    })
}

fn node_line(node: &Node) -> NodeLine {
    let labels = node.metadata.labels.as_ref();
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_ref());
    NodeLine {
        name: node.metadata.name.clone().unwrap_or_default(),
        zone: labels.and_then(|labels| labels.get(ZONE_LABEL)).cloned().unwrap_or_default(),
        ready: conditions.is_some_and(|all| all.iter().any(|c| c.type_ == "Ready" && c.status == "True")),
    }
}

pub fn render(status: &Status) -> String {
    let leader = status.leader.as_deref().unwrap_or("none");
    let mut text = format!(
        "leader {leader}, term {}, applied index {}, revision {} (as {} sees it)\n\n",
        status.term, status.applied_index, status.revision, status.member
    );
    text.push_str(&members(status));
    text.push('\n');
    render_timings(&mut text, &status.members);
    render_figures(&mut text, &status.members);
    render_machines(&mut text, status);
    if let Some(warning) = quorum_warning(status) {
        text.push_str(&warning);
    }
    for warning in &status.warnings {
        let _written = writeln!(text, "warning: {warning}\n");
    }
    text.extend(status.members.iter().filter(|member| member.fenced).map(fence));
    let seals: String = status.members.iter().filter_map(sealing).collect();
    if !seals.is_empty() {
        text = text + &seals + "\n";
    }
    text.push_str(&status.copy_keys.render());
    if !status.backups.is_empty() {
        text = text + &status.backups.iter().map(backup).collect::<String>() + "\n";
    }
    if let Some(overview) = &status.volume_backups {
        let _written = writeln!(text, "{overview}\n");
    }
    if let Some(why) = &status.nodes_unknown {
        let _written = writeln!(text, "nodes: not known: {why}");
        return text;
    }
    let Some(nodes) = &status.nodes else {
        text.truncate(text.trim_end().len() + 1);
        return text;
    };
    let nodes = nodes.iter().map(|node| {
        let state = if node.ready { "Ready" } else { "NotReady" };
        [node.name.clone(), node.zone.clone(), state.to_owned()]
    });
    table(&mut text, ["NODE", "ZONE", "STATE"], nodes.collect());
    text
}

/// How old it is what the line says: a member is taken for dead only after some seconds.
fn heard(silent_ms: Option<u64>) -> String {
    const MS_PER_MINUTE: u64 = 60_000;
    /// Members introduce themselves once a second.
    const NOW_MS: u64 = 1_500;
    match silent_ms {
        None => "never".to_owned(),
        Some(..NOW_MS) => "now".to_owned(),
        Some(ms) if ms < MS_PER_MINUTE => format!("{}.{} s ago", ms / 1000, ms % 1000 / 100),
        Some(ms) => format!("{} min ago", ms / MS_PER_MINUTE),
    }
}

fn fence(member: &Member) -> String {
    let (name, reason) = (&member.name, member.fence.as_deref().unwrap_or("its log says why"));
    format!("{name} serves no requests because its state is corrupt: {reason}; its log says how to repair it\n\n")
}

/// A problem is among the warnings too.
fn backup(Backup { member, destination, restorable_to, verified_at, problem }: &Backup) -> String {
    let second = |time: &String| time.split_once('.').map_or_else(|| time.clone(), |(whole, _)| format!("{whole}Z"));
    let state = match (restorable_to.as_ref().map(second), verified_at.as_ref().map(second)) {
        (Some(time), Some(verified)) => format!("restorable to {time}, verified at {verified}"),
        (Some(time), None) => format!("written up to {time}, and not yet verified by a trial restore"),
        (None, _) if problem.is_empty() => "the first snapshot is being taken".to_owned(),
        (None, _) => format!("no current backup: {problem}"),
    };
    format!("{member}: backups in {destination}: {state}\n")
}

/// Each member has keys of its own.
fn sealing(member: &Member) -> Option<String> {
    let sealing = member.sealing.as_ref()?;
    let key = sealing
        .key
        .as_ref()
        .map_or_else(|| "not encrypted at rest".to_owned(), |key| format!("encrypted with key {key}"));
    let state = if !member.alive {
        "last known state; keep all keys until it is back".to_owned()
    } else if sealing.complete {
        "rewrite complete, its store needs no other key".to_owned()
    } else {
        format!("rewrite in progress, {} records so far; keep the other keys", sealing.resealed)
    };
    Some(format!("{}: {key}: {state}\n", member.name))
}

/// The members as a table.
pub fn members(status: &Status) -> String {
    let members = status.members.iter().map(|member| {
        let clients = member.client_urls.join(",");
        [
            member.name.clone(),
            member.zone.clone(),
            state(status, member).to_owned(),
            heard(member.silent_ms),
            if member.api_address.is_empty() { clients } else { member.api_address.clone() },
            member.peer_address.clone(),
        ]
    });
    let mut text = String::new();
    table(&mut text, ["MEMBER", "ZONE", "STATE", "LAST SEEN", "API", "PEER"], members.collect());
    text
}

fn state(status: &Status, member: &Member) -> &'static str {
    let contact = match (member.joined, member.alive) {
        (false, _) => Contact::Never,
        (true, false) => Contact::Lost,
        (true, true) => Contact::Alive,
    };

    let facts = Facts {
        role: member.role,
        contact,
        is_fenced: member.fenced,
        is_ready: member.timing.as_ref().is_none_or(|timing| timing.ready),
        is_leader: status.leader.as_deref() == Some(&member.name),
        is_witness: member.witness,
    };
    facts.state()
}

fn render_timings(text: &mut String, members: &[Member]) {
    let row = |member: &Member| {
        let timing = member.timing.as_ref().filter(|timing| !timing.round_trips.is_empty())?;
        let trips = timing.round_trips.iter().map(|(other, trip)| format!("{other} {}", milliseconds(*trip)));
        let trips = trips.collect::<Vec<_>>().join(", ");
        let [sync, heartbeat, election] = [timing.sync, timing.heartbeat, timing.election_timeout].map(milliseconds);
        Some([member.name.clone(), timing.applied_index.to_string(), sync, heartbeat, election, trips])
    };
    let rows: Vec<_> = members.iter().filter_map(row).collect();
    if !rows.is_empty() {
        table(text, ["TIMERS", "APPLIED", "SYNC", "HEARTBEAT", "ELECTION", "ROUND TRIPS"], rows);
        text.push('\n');
    }
}

/// Of the members that have told theirs.
fn render_figures(text: &mut String, members: &[Member]) {
    let row = |member: &Member| {
        let figures = member.figures.filter(|_| member.alive)?;
        let Figures { propose, fsync, apply, read_index, watch_lag, data_bytes } = figures;
        let [propose, fsync, apply, read_index, watch_lag] =
            [propose, fsync, apply, read_index, watch_lag].map(milliseconds);
        let data = format!("{} MB", data_bytes / 1_000_000);
        Some([member.name.clone(), propose, fsync, apply, read_index, watch_lag, data])
    };
    let rows: Vec<_> = members.iter().filter_map(row).collect();
    if !rows.is_empty() {
        table(text, ["RECENT P99", "PROPOSE", "FSYNC", "APPLY", "READ INDEX", "WATCH LAG", "DATA"], rows);
        text.push('\n');
    }
}

fn render_machines(text: &mut String, status: &Status) {
    let row = |member: &Member| {
        let Machine { version, free_bytes, clock_skew_ms } = member.machine.as_ref()?;
        let free = free_bytes.map_or_else(|| "-".to_owned(), |bytes| format!("{} MB", bytes / 1_000_000));
        Some([member.name.clone(), version.clone(), free, format!("{clock_skew_ms} ms")])
    };
    let rows: Vec<_> = status.members.iter().filter_map(row).collect();
    if !rows.is_empty() {
        table(text, ["MACHINE", "VERSION", "FREE DISK", "CLOCK SKEW"], rows);
        text.push('\n');
    }
    if let Some(Expiry { what, at }) = &status.nearest_expiry {
        let _written = writeln!(text, "nearest expiry: {what}, at {at}\n");
    }
}

fn milliseconds(microseconds: u64) -> String {
    match microseconds {
        0 => "-".to_owned(),
        some => format!("{}.{} ms", some / 1000, some % 1000 / 100),
    }
}

/// What to do where too few members live to agree on anything.
fn quorum_warning(status: &Status) -> Option<String> {
    let voters = status.members.iter().filter(|member| member.role == Role::Voter);
    let (alive, dead): (Vec<&Member>, Vec<&Member>) = voters.partition(|member| member.alive);
    let voters = alive.len() + dead.len();
    let majority = voters / 2 + 1;
    let missing = majority.checked_sub(alive.len()).filter(|missing| *missing > 0)?;
    let names: Vec<&str> = dead.iter().map(|member| member.name.as_str()).collect();
    Some(format!(
        "no quorum: {} of {} members live; start {missing} of: {}\n\n",
        alive.len(),
        alive.len() + dead.len(),
        names.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, silent_ms: Option<u64>) -> Member {
        Member {
            name: name.to_owned(),
            zone: "z".to_owned(),
            api_address: "10.0.0.1:6443".to_owned(),
            peer_address: "10.0.0.1:2380".to_owned(),
            alive: silent_ms.is_some_and(|ms| ms < 3_500),
            silent_ms,
            joined: true,
            ..Member::default()
        }
    }

    fn status(leader: Option<&str>, members: Vec<Member>) -> Status {
        Status {
            member: "a".to_owned(),
            leader: leader.map(str::to_owned),
            term: 3,
            applied_index: 41,
            revision: 40,
            feature_level: 1,
            members,
            warnings: Vec::new(),
            lasting_differences: Vec::new(),
            backups: Vec::new(),
            copy_keys: copy_keys::CopyKeys::default(),
            nearest_expiry: None,
            nodes: Some(vec![NodeLine { name: "node-1".to_owned(), zone: "z".to_owned(), ready: true }]),
            nodes_unknown: None,
            volume_backups: None,
        }
    }

    #[test]
    fn tables_read_well() {
        let status = status(Some("a"), vec![member("a", Some(0)), member("b", Some(2_345)), member("c", Some(61_000))]);
        let expected = "leader a, term 3, applied index 41, revision 40 (as a sees it)\n\n\
                        MEMBER   ZONE   STATE      LAST SEEN   API             PEER\n\
                        a        z      leader     now         10.0.0.1:6443   10.0.0.1:2380\n\
                        b        z      follower   2.3 s ago   10.0.0.1:6443   10.0.0.1:2380\n\
                        c        z      dead       1 min ago   10.0.0.1:6443   10.0.0.1:2380\n\n\
                        NODE     ZONE   STATE\n\
                        node-1   z      Ready\n";
        assert_eq!(render(&status), expected);
    }

    #[test]
    fn a_member_that_answers_but_applies_nothing_is_not_shown_as_healthy() {
        let round_trips = [("a".to_owned(), 40_200)].into();
        let timing = Timing {
            round_trips,
            sync: 900,
            heartbeat: 30_000,
            election_timeout: 380_400,
            ready: false,
            applied_index: 7,
        };
        let status = status(Some("a"), vec![Member { timing: Some(timing), ..member("b", Some(0)) }]);
        assert_eq!(state(&status, &status.members[0]), "not ready");
        let text = render(&status);
        assert!(text.contains("b        7         0.9 ms   30.0 ms     380.4 ms   a 40.2 ms\n"), "{text}");
    }

    #[test]
    fn a_dead_member_gives_no_key_free() {
        let last = Some(Sealing { key: Some("01ab".to_owned()), complete: true, resealed: 7 });
        let told = sealing(&Member { sealing: last, alive: false, ..member("a", Some(9000)) }).unwrap();
        assert_eq!(told, "a: encrypted with key 01ab: last known state; keep all keys until it is back\n");
    }

    #[test]
    fn only_a_verified_backup_is_called_restorable() {
        let line = |is_written: bool, is_verified: bool, problem: &str| {
            let time = |is_there: bool| is_there.then(|| "2026-01-02T03:04:05.6Z".to_owned());
            let (member, destination, problem) = ("a".to_owned(), "s3://b".to_owned(), problem.to_owned());
            backup(&Backup {
                member,
                destination,
                restorable_to: time(is_written),
                verified_at: time(is_verified),
                problem,
            })
        };
        let wanted = "a: backups in s3://b: restorable to 2026-01-02T03:04:05Z, verified at 2026-01-02T03:04:05Z\n";
        assert_eq!(line(true, true, ""), wanted);
        assert!(!line(true, false, "").contains("restorable"));
        assert!(line(false, false, "the bucket is full").ends_with("no current backup: the bucket is full\n"));
    }

    #[test]
    fn fences_and_seals_are_told() {
        let sealed = |name: &str, complete| {
            let sealing = Some(Sealing { key: Some("01ab".to_owned()), complete, resealed: 7 });
            Member { sealing, ..member(name, Some(0)) }
        };
        let fence = Some("it is damaged: file 7".to_owned());
        let members = vec![sealed("a", false), Member { fenced: true, fence, ..sealed("b", true) }];
        let text = render(&Status { nodes: None, ..status(Some("a"), members) });
        let wanted = "b        z      fenced   now         10.0.0.1:6443   10.0.0.1:2380\n\n\
                      b serves no requests because its state is corrupt: it is damaged: file 7; \
                      its log says how to repair it\n\n\
                      a: encrypted with key 01ab: rewrite in progress, 7 records so far; keep the other keys\n\
                      b: encrypted with key 01ab: rewrite complete, its store needs no other key\n";
        assert!(text.ends_with(wanted), "{text}");
    }

    #[test]
    fn members_that_do_not_vote_are_told_apart() {
        let learner = Member { role: Role::Learner, ..member("c", Some(0)) };
        let joining = Member { role: Role::Joining, ..member("d", Some(0)) };
        let awaited = Member { role: Role::Joining, joined: false, ..member("e", None) };
        let witness = Member { witness: true, ..member("b", Some(0)) };
        let mut status = status(Some("a"), vec![member("a", Some(0)), witness, learner, joining, awaited]);
        status.warnings.push("zone z has all of them".to_owned());
        let states: Vec<&str> = status.members.iter().map(|member| state(&status, member)).collect();
        assert_eq!(states, ["leader", "witness", "learner", "catching up", "not started"]);
        assert_eq!(quorum_warning(&status), None);
        assert!(render(&status).contains("\nwarning: zone z has all of them\n\nNODE"), "{}", render(&status));
    }

    #[test]
    fn members_that_told_how_they_fare_have_a_line_each() {
        let figures =
            Figures { propose: 1600, fsync: 400, apply: 0, read_index: 12_800, watch_lag: 200, data_bytes: 7_900_000 };
        let told = Member { figures: Some(figures), ..member("a", Some(0)) };
        let mut text = String::new();
        render_figures(&mut text, &[told, member("b", Some(0))]);
        let expected = "RECENT P99   PROPOSE   FSYNC    APPLY   READ INDEX   WATCH LAG   DATA\n\
                        a            1.6 ms    0.4 ms   -       12.8 ms      0.2 ms      7 MB\n\n";
        assert_eq!(text, expected);
    }

    #[test]
    fn without_a_quorum_it_says_what_to_do() {
        let members = vec![member("a", Some(0)), member("b", None), member("c", None)];
        let status = Status { nodes_unknown: Some("timed out".to_owned()), ..status(None, members) };
        let text = render(&status);
        assert!(text.starts_with("leader none, term 3"), "{text}");
        let end = "no quorum: 1 of 3 members live; start 1 of: b, c\n\nnodes: not known: timed out\n";
        assert!(text.ends_with(end), "{text}");
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_never_answered_does_not_hide_the_rest() {
        let known = serde_json::to_vec(&status(None, vec![member("a", Some(0))])).unwrap();
        let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
            let known = (request.uri().path() == STATUS_PATH).then(|| known.clone());
            async move {
                match known {
                    Some(bytes) => {
                        Ok::<_, std::convert::Infallible>(http::Response::new(kube::client::Body::from(bytes)))
                    }
                    None => std::future::pending().await,
                }
            }
        });
        let told = ask(&kube::Client::new(service, "default"), &Clock::real()).await.unwrap();
        assert_eq!((told.term, told.nodes_unknown.is_some()), (3, true));
    }
}
