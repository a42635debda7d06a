//! Values sealed at rest: none is readable in any file, keys can be changed while the store works, and members have keys of
//! their own.

use std::path::Path;
use std::time::Duration;

use quorate_env::{Env, Scope};
use quorate_raft_store::{Config, Consistency, OpenError, Range, Revision, SealKey, Sealer, Sealing, Store};

use crate::etcd::Served;
use crate::support::{Group, PATIENCE, eventually, open, put, then};

const KEYS: [&str; 3] = [
    "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=",
    "AQECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=",
    "AgECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=",
];
/// No compression makes anything else of it.
pub(crate) const MARK: &str = "q7Zk-3xPv9";

pub(crate) fn sealing(keys: &[usize], prefixes: &[&str]) -> Sealing {
    let keys = keys.iter().map(|number| SealKey::parse(KEYS[*number]).unwrap()).collect();
    Sealing::with_keys(keys, prefixes.iter().map(|prefix| prefix.as_bytes().to_vec()).collect())
}

/// How often the mark is found in the files below a directory.
pub(crate) fn found(directory: &Path) -> usize {
    occurrences(directory, MARK.as_bytes())
}

fn occurrences(directory: &Path, of: &[u8]) -> usize {
    std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| {
            let path = entry.unwrap().path();
            if path.is_dir() {
                return occurrences(&path, of);
            }
            std::fs::read(&path).unwrap_or_default().windows(of.len()).filter(|at| *at == of).count()
        })
        .sum()
}

/// Keys with the mark as value, among them replaced ones, of which history keeps what they were.
async fn write(store: &Store, prefix: &str, count: usize) {
    for round in 0..2 {
        let puts = (0..count).map(|number| put(&format!("{prefix}{number}"), &format!("{MARK} {round}")));
        store.commit(then(puts.collect())).await.unwrap();
    }
}

async fn expect(store: &Store, prefix: &str, count: usize) {
    let page = store.range(Range::prefix(prefix.to_owned()), Consistency::Linearizable).await.unwrap();
    assert_eq!(page.items.len(), count);
    assert!(page.items.iter().all(|kv| kv.value == format!("{MARK} 1")));
}

pub(crate) async fn complete(store: &Store) {
    eventually("all is sealed anew", async || store.status().sealing.is_some_and(|sealing| sealing.complete)).await;
    eventually("all members are told", async || {
        let status = store.status();
        status.members.iter().find(|own| own.id == status.member).is_some_and(|own| own.sealing == status.sealing)
    })
    .await;
}

fn config(directory: &Path, sealing: Sealing) -> Config {
    Config { sealing, ..Config::single("a", directory) }
}

async fn refused(config: Config) -> String {
    let opened = Store::open(config, Env::real(), Scope::root("test")).await;
    let error = opened.map(drop).unwrap_err();
    assert!(matches!(error, OpenError::Sealed { .. }), "{error}");
    error.to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_value_is_readable_in_any_file() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(config(directory.path(), sealing(&[0], &[""]))).await;
    write(&store, "k", 50).await;
    assert_eq!(found(directory.path()), 0, "while it runs");
    expect(&store, "k", 50).await;
    // One end is a kill: all comes back from the sealed log.
    store.halt().await;
    let store = open(config(directory.path(), sealing(&[0], &[""]))).await;
    expect(&store, "k", 50).await;
    store.close().await;
    assert_eq!(found(directory.path()), 0, "after it has ended");
    let text = refused(config(directory.path(), Sealing::default())).await;
    assert!(text.contains(&SealKey::parse(KEYS[0]).unwrap().id().to_string()), "{text}");
    refused(config(directory.path(), sealing(&[1], &[""]))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_proves_who_somebody_is_is_sealed_whatever_the_rules_are_for() {
    // How what is kept of a password begins: its length, and the rounds of its hash.
    let hash = [52, 0x00, 0x01, 0x86, 0xa0];
    let directory = tempfile::tempdir().unwrap();
    let store = open(config(directory.path(), Sealing::default())).await;
    let served = Served::on(&store).await;
    served.guard().await;
    served.close().await;
    store.close().await;
    assert!(occurrences(directory.path(), &hash) > 0, "what is not sealed is found");
    let store = open(config(directory.path(), sealing(&[0], &["secret/"]))).await;
    complete(&store).await;
    let served = Served::on(&store).await;
    served.login("jane", "word").await.unwrap();
    served.close().await;
    store.close().await;
    assert_eq!(occurrences(directory.path(), &hash), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sealing_begins_changes_keys_and_ends_while_the_store_works() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(config(directory.path(), Sealing::default())).await;
    write(&store, "secret/", 50).await;
    write(&store, "open/", 3).await;
    store.close().await;
    let clear = found(directory.path());
    assert!(clear >= 100, "{clear}: what is not sealed is found");

    let mut number = 0;
    for (keys, prefixes) in [(&[0][..], &[""][..]), (&[1, 0], &[""]), (&[1], &["secret/"]), (&[2, 1], &["secret/"])] {
        let store = open(config(directory.path(), sealing(keys, prefixes))).await;
        // Writes go on meanwhile, and none of them is lost.
        while !store.status().sealing.unwrap().complete {
            number += 1;
            store.commit(then(vec![put("secret/counted", &format!("{MARK} {number}"))])).await.unwrap();
            // As fast as they can be they would outrun what seals anew at a gentle pace.
            quorate_env::Clock::real().sleep(Duration::from_millis(2)).await;
        }
        let (counted, _) = store.get("secret/counted", Consistency::Local).await.unwrap();
        assert!(counted.is_none_or(|kv| kv.value == format!("{MARK} {number}")));
        store.commit(then(vec![quorate_raft_store::Op::Delete { key: "secret/counted".into() }])).await.unwrap();
        expect(&store, "secret/", 50).await;
        let before = store.range(Range::prefix("secret/").at(Revision(50)), Consistency::Local).await.unwrap();
        assert!(before.items.iter().all(|kv| kv.value == format!("{MARK} 0")), "history reads as before");
        store.close().await;
        if prefixes == [""] {
            assert_eq!(found(directory.path()), 0, "{keys:?}");
        }
    }
    // Keys of before are not needed any more, and in the end none is.
    let store = open(config(directory.path(), sealing(&[2], &[]))).await;
    complete(&store).await;
    store.close().await;
    assert!(found(directory.path()) >= 100);
    let store = open(config(directory.path(), Sealing::default())).await;
    expect(&store, "secret/", 50).await;
    expect(&store, "open/", 3).await;
    store.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_with_keys_of_their_own_apply_the_same_and_send_each_other_checkpoints() {
    let mut group = Group::with_checkpoints(&["a", "b", "c"], 64 << 10).await;
    for (name, sealing) in [("a", sealing(&[0], &[""])), ("b", sealing(&[1], &["k"]))] {
        group.kill(name).await;
        group.sealings.insert(name.to_owned(), sealing);
        group.restart(name).await;
        complete(&group.stores[name]).await;
    }
    let away = "b";
    group.kill(away).await;
    let leader = group.leader().await;
    // More entries than the leader keeps behind a checkpoint.
    for step in 0..60 {
        let store = &group.stores[&leader];
        let writes = (0..100).map(|number| store.commit(then(vec![put(&format!("k{number}"), &format!("{step}"))])));
        for outcome in futures::future::join_all(writes).await {
            outcome.unwrap();
        }
    }
    group.restart(away).await;
    let head = group.stores[&leader].head();
    group.stores[away].wait_for_revision(head, PATIENCE).await.unwrap();
    let (value, _) = group.stores[away].get("k7", Consistency::Linearizable).await.unwrap();
    assert_eq!(value.unwrap().value, "59");
    eventually("all are equal", async || group.compared() >= 6000).await;
    assert!(group.stores.values().all(|store| store.status().fenced.is_none()));
    group.close().await;
}
