//! The hub's tasks that follow the GlobalZones, and check through a resolver that each is delegated to the members.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RData, RecordType};
use parking_lot::Mutex;
use quorate_env::{Env, Scope};
use serde_json::json;
use tokio::net::UdpSocket;

use super::{CHECK_LABEL, ZONES};
use crate::client::{Client, text};
use crate::object;
use crate::services::changes::{Changes, Condition};
use crate::services::directory::{Directory, Zone, ZoneSpec};
use crate::services::mirror::{Index, Mirror};
use crate::services::name;
use crate::services::worker::{Queue, Worker};
use crate::watcher::Source;

const RECHECK_DELEGATED: Duration = Duration::from_secs(60);
const RECHECK_FAILED: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(3);
/// A resolver needs time to give up on a dead name server.
const ATTEMPTS: usize = 3;
const MACHINE_RESOLVERS: &str = "/etc/resolv.conf";
const MAX_ANSWER_BYTES: usize = 512;

type Shared = Arc<Mutex<Directory>>;

pub(in crate::services) async fn run(hub: Client, shared: Shared, scope: Scope) {
    let queue = Arc::<Queue>::default();
    let objects = Mirror::start(&scope, Source::new(&hub, ZONES), Index::Name, &queue);
    let mut worker = Worker::new(hub.clone(), Arc::clone(&queue));
    // The UID and spec that each zone's check was started with.
    let mut checks: BTreeMap<String, ((String, ZoneSpec), Scope)> = BTreeMap::new();
    loop {
        worker.next().await;
        if !objects.is_synced() {
            continue;
        }
        let mut zones = BTreeMap::new();
        let mut changes = Changes::new(&Default::default());
        let before = shared.lock().zones.clone().unwrap_or_default();
        for object in objects.all() {
            let (zone_name, uid) = (name(&object).to_owned(), text(&object, "/metadata/uid").to_owned());
            let known = before.get(&zone_name).filter(|zone| zone.uid == uid);
            let Some(spec) = object::spec(&object).ok().or_else(|| Some(known?.spec.clone())) else { continue };
            let delegated = known.and_then(|zone| zone.delegated.clone());
            if let Some(delegated) = &delegated {
                changes.status(&ZONES, &object, json!({}), std::slice::from_ref(delegated), &hub.now());
            }
            zones.insert(zone_name, Zone { uid, spec, delegated });
        }
        checks.retain(|name, ((uid, spec), check)| {
            let stays = zones.get(name).is_some_and(|zone| zone.uid == *uid && zone.spec == *spec);
            if !stays {
                check.cancel();
            }
            stays
        });
        shared.lock().publish_zones(zones.clone());
        for (name, zone) in zones {
            checks.entry(name.clone()).or_insert_with(|| {
                let (started, child) = ((zone.uid.clone(), zone.spec.clone()), scope.child("delegation"));
                let check = follow(name, zone, Arc::clone(&shared), Arc::clone(&queue), hub.env().clone());
                child.spawn_until_cancelled("check", check);
                (started, child)
            });
        }
        worker.write(vec![changes]).await;
    }
}

async fn follow(name: String, zone: Zone, shared: Shared, queue: Arc<Queue>, env: Env) {
    loop {
        let delegated = check(&name, &zone, &env).await;
        let pause = if delegated.status { RECHECK_DELEGATED } else { RECHECK_FAILED };
        shared.lock().publish_delegation(&name, delegated);
        queue.push_all();
        env.clock.sleep(pause).await;
    }
}

/// Only the members know the zone's UID, so an answer with it has come from them.
async fn check(name: &str, zone: &Zone, env: &Env) -> Condition {
    let failed = |reason, message: String| Condition::new("Delegated", false, reason, &message);
    let Some(resolver) = resolver(&zone.spec).await else {
        return failed(
            "NoResolver",
            format!("{MACHINE_RESOLVERS} names no resolver. Set spec.resolver of GlobalZone {name}."),
        );
    };
    let (record, mut outcome) = (format!("{CHECK_LABEL}.{name}."), String::new());
    for _ in 0..ATTEMPTS {
        outcome = match env.clock.timeout(TIMEOUT, ask(resolver, &record, env)).await {
            Ok(Ok(answer)) if has_text(&answer, &zone.uid) => {
                return Condition::new(
                    "Delegated",
                    true,
                    "Delegated",
                    &format!("Resolver {resolver} reaches the members."),
                );
            }
            Ok(Ok(answer)) => format!("has no answer from the members ({})", answer.metadata.response_code),
            Ok(Err(error)) => format!("cannot be asked ({error})"),
            Err(_elapsed) => "does not answer".to_owned(),
        };
    }
    let message = format!(
        "Resolver {resolver} {outcome} for TXT {record} In the parent zone, add NS records for {name} that name {}, and \
         run `quorate federation dns` at their addresses. To check through another resolver, set spec.resolver of the \
         GlobalZone.",
        zone.spec.name_servers.join(", ")
    );
    failed("NotDelegated", message)
}

fn has_text(answer: &Message, wanted: &str) -> bool {
    answer.answers.iter().any(|record| matches!(&record.data, RData::TXT(text) if text.to_string() == wanted))
}

async fn resolver(spec: &ZoneSpec) -> Option<IpAddr> {
    if let Ok(configured) = spec.resolver.parse() {
        return Some(configured);
    }
    let machine = tokio::fs::read_to_string(MACHINE_RESOLVERS).await.ok()?;
    machine.lines().find_map(|line| line.strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok())
}

async fn ask(resolver: IpAddr, record: &str, env: &Env) -> io::Result<Message> {
    let mut id = [0; 2];
    env.random.fill(&mut id);
    let mut question = Message::query();
    (question.metadata.id, question.metadata.recursion_desired) = (u16::from_be_bytes(id), true);
    question.add_query(Query::query(Name::from_ascii(record).map_err(io::Error::other)?, RecordType::TXT));
    let any: IpAddr = if resolver.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect((resolver, 53)).await?;
    socket.send(&question.to_vec().map_err(io::Error::other)?).await?;
    let mut buffer = vec![0; MAX_ANSWER_BYTES];
    let length = socket.recv(&mut buffer).await?;
    Message::from_vec(&buffer[..length]).map_err(io::Error::other)
}
