use http::Method;
use parking_lot::Mutex;

use super::*;
use crate::mock;
use crate::propagate::Hub;
use crate::propagate::inputs::template::Template;

/// The revision at which the leader under test started.
const OWN_REVISION: u64 = 10;

fn settings() -> Target {
    let kind = Arc::new(Kind::built_in().into_iter().find(|kind| &*kind.id == "configmap").unwrap());
    let object = json!({"metadata": {"namespace": "shop", "name": "settings", "uid": "one"}, "data": {"a": "old"}});
    let template = Arc::new(Template::new(&kind, &object).unwrap());
    Target {
        template,
        decision: "main".into(),
        replicas: None,
        holds_replicas: false,
        keeps_overrides: false,
        unplaced: 0,
        overrides: Vec::new(),
        adopt: false,
        at_most_one: false,
        dependency: false,
        rendered: render::Rendered::default(),
        adaptation: render::Adaptation::default(),
    }
}

#[test]
fn each_cluster_that_shares_a_target_is_verified_by_its_own_copy() {
    let shared = Arc::new(settings());
    let targets = vec![shared; 100];
    let mut copy = render::render("hub", &targets[0]).unwrap();
    let hash = render::seal(&mut copy);
    assert_eq!(render::verify("hub", &targets[0], &copy), Some(hash));

    copy["data"]["a"] = json!("drifted");
    assert_eq!(render::verify("hub", &targets[1], &copy), None);
    assert_eq!(*targets[0], settings(), "a new plan must not count as a change");
}

/// The writes that reach a member whose copy differs from the template and was written at `revision`.
async fn writes(is_deposed: bool, revision: u64, deletes: bool) -> Vec<Method> {
    let is_started = Arc::new(Mutex::new(false));
    let has_started = Arc::clone(&is_started);
    let hub = mock::server(move |_, _, _| {
        let stored = json!({"metadata": {"uid": "hub", "resourceVersion": OWN_REVISION.to_string()}});
        if is_deposed && *has_started.lock() {
            (409, json!({"message": "the leadership has changed"}))
        } else {
            (200, stored)
        }
    });
    let target = settings();
    let (key, kind) = (target.template.key.clone(), Arc::clone(&target.template.kind));
    let mut copy = render::render("hub", &target).unwrap();
    copy["data"]["a"] = json!("new");
    copy["metadata"]["annotations"][render::REVISION] = json!(revision.to_string());
    let seen = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&seen);
    let rest = mock::server(move |method, _, _| {
        log.lock().extend((method != Method::GET).then(|| method.clone()));
        (200, copy.clone())
    });
    let hub = Arc::new(Hub::new(&hub).await.unwrap());
    *is_started.lock() = true;
    let link = Link::new("eu", "eu", rest, &hub);
    let want = if deletes { Want::Leave(Step::Remove) } else { Want::Apply(Arc::new(target)) };
    perform(&link, Task::take(key, &kind, &mut Entry { want, ..Entry::default() }, false)).await;
    seen.lock().clone()
}

#[tokio::test]
async fn a_deposed_leader_neither_overwrites_nor_deletes_what_its_successor_wrote() {
    for (deletes, method) in [(false, Method::PATCH), (true, Method::DELETE)] {
        assert_eq!(writes(true, OWN_REVISION + 1, deletes).await, Vec::<Method>::new());
        // A leader that meets a later revision has had its disks put back, and waits for a confirmation.
        assert_eq!(writes(false, OWN_REVISION + 1, deletes).await, Vec::<Method>::new());
        assert_eq!(writes(false, OWN_REVISION, deletes).await, [method]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_member_fails_no_copy_and_is_retried_with_jitter() {
    let hub = Arc::new(Hub::new(&mock::server(|_, _, _| (200, json!({})))).await.unwrap());
    let link = Link::new("eu", "eu", mock::server(|_, _, _| (429, json!({}))), &hub);
    let kind = Arc::new(Kind::built_in().into_iter().find(|kind| &*kind.id == "configmap").unwrap());
    let mut delays = std::collections::BTreeSet::new();
    for name in ["a", "b", "c"] {
        let key = ObjectKey::new(&kind.id, "shop", name);
        let copy = Some(Arc::new(Observed::new(&kind, json!({"metadata": {}})).unwrap().0));
        let mut entry = Entry { want: Want::Leave(Step::Remove), copy, failures: 20, ..Entry::default() };
        let task = Task::take(key.clone(), &kind, &mut entry, false);
        link.copies.lock().entries.entry(key.clone()).insert_entry(Box::new(entry));
        perform(&link, task).await;
        let entry = link.copies.lock().entries.remove(&key).unwrap();
        assert_eq!(entry.outcome.unwrap().0, State::DeletionPending);
        delays.insert(entry.retry_at.unwrap() - link.rest.env().clock.now());
    }
    assert!(delays.len() > 1 && delays.iter().all(|delay| *delay >= RETRY_MAX), "{delays:?}");
}

#[tokio::test]
async fn a_listed_copy_needs_a_task_only_if_it_differs_and_clusters_share_a_target() {
    let hub = Arc::new(Hub::new(&mock::server(|_, _, _| (200, json!({})))).await.unwrap());
    let template = settings().template;
    let mut copy = render::render(&hub.id, &settings()).unwrap();
    render::seal(&mut copy);
    let mut drifted = copy.clone();
    drifted["data"]["a"] = json!("new");
    let links = [("eu", &copy), ("us", &drifted)].map(|(name, listed)| {
        let link = Link::new(name, name, mock::server(|_, _, _| (500, json!({}))), &hub);
        link.want(&template.key, Some(settings()), true, &|_, _| Want::Undecided);
        link.observe(&template.kind, listed.clone(), true, true);
        link
    });
    let state = |link: &Link| {
        let copies = link.copies.lock();
        (copies.entries[&template.key].is_settled(), copies.retries.len())
    };
    assert_eq!(links.each_ref().map(state), [(true, 0), (false, 1)]);
    let [eu, us] = links.each_ref().map(|link| Arc::clone(link.copies.lock().entries[&template.key].target().unwrap()));
    assert!(Arc::ptr_eq(&eu, &us));
    links[0].observe(&template.kind, drifted, true, false);
    assert_eq!(state(&links[0]), (false, 1));
}
