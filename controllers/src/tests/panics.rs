//! A controller with a bug, beside objects that do not trigger it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_api::name::ObjectKey;
use quorate_env::clock::Instant;
use quorate_env::contain::Panic;
use quorate_env::{Clock, Env, Scope};
use serde_json::json;

use super::settings;
use crate::Informers;
use crate::control_loop::{ControllerLoop, Pass, Pure};
use crate::grace::Grace;
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::plan::{Action, PatchKind, Plan, Target};
use crate::testing::{Address, Fake, Place};

static BAD_PASSES: Mutex<Vec<Instant>> = Mutex::new(Vec::new());

fn wakes(_cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    let Change::Service(delta) = change else { return Vec::new() };
    assert_ne!(delta.key.name, "bad-wakes", "as this test wants");
    vec![delta.key.clone()]
}

fn plan(_pass: &Pass, key: &ObjectKey) -> Plan {
    if key.name == "bad-plan" {
        BAD_PASSES.lock().unwrap().push(Clock::real().now());
        panic!("as this test wants");
    }

    let target = Target::namespaced(Kind::Service.resource(), "a", &key.name);
    let actions = vec![Action::merge(target, json!({"metadata": {"labels": {"seen": "yes"}}}))];
    Plan { actions, ..Plan::waiting(Duration::MAX) }
}

#[tokio::test(start_paused = true)]
async fn a_panic_holds_back_only_its_key_and_is_reported_on_its_object() {
    let (fake, scope) = (Fake::default(), Scope::root("test"));
    let env = Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 1);
    let settings = settings(fake.client());
    for name in ["bad-plan", "bad-wakes", "good"] {
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}});
        fake.act(|world| world.create(Address::new("", "services", "a", ""), service).unwrap());
    }

    let informers = Informers::start(&settings.client, &env, &scope);
    let controller = Pure { name: "buggy", kind: Kind::Service, account: "buggy", component: "buggy", wakes, plan };
    let control_loop = Arc::new(ControllerLoop::new(Box::new(controller), &settings, &env, &scope));
    let (cache, notified) = (Arc::clone(&informers.cache), Arc::clone(&control_loop));
    informers.attach(Arc::new(move |change| notified.notify(&cache, change))).await;
    let grace = Grace::new(fake.client(), env.clock.clone());
    scope.spawn("buggy", control_loop.work(Arc::clone(&informers.cache), grace, scope.clone()));

    let place = Place { address: Address::new("", "services", "a", "bad-plan"), subresource: String::new() };
    for round in 0..40 {
        env.clock.sleep(Duration::from_millis(500)).await;
        let change = json!({"metadata": {"labels": {"round": format!("r{round}")}}});
        fake.act(|world| world.patch(&place, PatchKind::Merge, &change).unwrap());
    }

    let gaps: Vec<u64> = BAD_PASSES.lock().unwrap().windows(2).map(|pair| (pair[1] - pair[0]).as_secs()).collect();
    assert_eq!(gaps, [1, 2, 4, 8]);

    let world = fake.snapshot();
    let seen = world.list("services").into_iter().filter(|service| service["metadata"]["labels"]["seen"] == "yes");
    assert_eq!(seen.map(|service| &service["metadata"]["name"]).collect::<Vec<_>>(), ["bad-wakes", "good"]);

    let mut events = world.list("events");
    assert!(events.iter().all(|event| event["reason"] == Panic::REASON && event["type"] == "Warning"));
    events.dedup_by_key(|event| event["regarding"]["uid"].clone());
    assert_eq!(events.iter().map(|event| &event["regarding"]["name"]).collect::<Vec<_>>(), ["bad-plan", "bad-wakes"]);
    assert_eq!(scope.close(Duration::from_secs(10)).await, [""; 0]);
}
