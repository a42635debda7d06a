//! A member whose disk is full, as its clients see it.

use std::time::Duration;

use quorate_apiserver_server::config::ServerConfig;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_services::Services;
use quorate_env::{Env, Scope};
use quorate_lab::small_disk::{SmallDisk, is_done_elsewhere};
use quorate_raft_store::{Config as StoreConfig, Store, Timers};
use serde_json::{Value, json};

use crate::world::{Answer, CONFIG_MAPS, World};

const DISK_MB: u32 = 96;
const VALUE_BYTES: usize = 16 << 10;
/// Time within which whatever is waited for must have happened.
const PATIENCE: Duration = Duration::from_secs(30);

/// The first answer with this code.
async fn answered(code: u16, mut ask: impl AsyncFnMut() -> Answer) -> Answer {
    let clock = Env::real().clock;
    let asked = clock.timeout(PATIENCE, async {
        loop {
            let answer = ask().await;
            if answer.code == code {
                return answer;
            }
            clock.sleep(Duration::from_millis(50)).await;
        }
    });
    asked.await.unwrap_or_else(|_elapsed| panic!("no answer with {code}"))
}

/// Create until one is refused; returns the refusal and who was acknowledged.
async fn fill_up(world: &World) -> (Answer, Vec<String>) {
    let (data, mut made) = (json!({"k": "x".repeat(VALUE_BYTES)}), Vec::new());
    for number in 0.. {
        let name = format!("c{number}");
        let answer = world.config_map(&name, &data).await;
        match answer.code {
            201 => made.push(name),
            // It was on its way when the disk filled up.
            504 => {}
            _ => return (answer, made),
        }
    }
    unreachable!("a disk has an end")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_are_refused_in_words_reads_go_on_and_room_is_enough_to_recover() {
    if is_done_elsewhere("full_disk::writes_are_refused_in_words_reads_go_on_and_room_is_enough_to_recover").unwrap() {
        return;
    }
    let (directory, env, scope) = (tempfile::tempdir().unwrap(), Env::real(), Scope::root("test"));
    let disk = SmallDisk::mount(directory.path(), DISK_MB).unwrap();
    let config = StoreConfig {
        timers: Timers { commit_deadline: Duration::from_secs(1), ..Timers::default() },
        ..StoreConfig::single("m1", directory.path().join("store"))
    };
    let store = Store::open(config, env.clone(), scope.child("store")).await.unwrap();
    let world = World::of(
        Server::start(ServerConfig::default(), Services::default().routes(), store.clone(), env, scope.child("api"))
            .unwrap(),
    );
    world.namespace("a").await;
    for name in ["kept", "spare"] {
        world.config_map(name, &json!({"k": "old"})).await.expect(201);
    }

    disk.fill().unwrap();
    let (refused, made) = fill_up(&world).await;
    assert_eq!(refused.headers.get("retry-after"), None);
    assert_eq!(
        refused.json(),
        json!({
            "apiVersion": "v1", "kind": "Status", "metadata": {}, "status": "Failure",
            "code": 503, "reason": "ServiceUnavailable",
            "message": "no space left on the store's disk; free some, writes resume by themselves (while a reserve lasts, \
                        deletes go on, and updates that name the revision which they replace)",
        })
    );
    let (kept, spare) = (format!("{CONFIG_MAPS}/kept"), format!("{CONFIG_MAPS}/spare"));
    assert_eq!(world.get(&kept).await.expect(200).field("/data/k"), "old");
    let listed = world.get(CONFIG_MAPS).await.expect(200);
    assert!(listed.field("/items").as_array().unwrap().len() >= made.len() + 2);
    answered(200, async || world.merge(&kept, &json!({"data": {"k": "new"}})).await).await;
    world.delete(&spare, &Value::Null).await.expect(200);

    disk.free().unwrap();
    answered(201, async || world.config_map("after", &json!({})).await).await;
    assert_eq!(world.get(&kept).await.expect(200).field("/data/k"), "new");
    world.get(&spare).await.expect(404);
    for name in made {
        world.get(&format!("{CONFIG_MAPS}/{name}")).await.expect(200);
    }
    drop(world);
    scope.child("api").close(PATIENCE).await;
    store.close().await;
}
