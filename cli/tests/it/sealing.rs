//! Secrets are in no file of a member, nor of its backups where the operator has the keys; keys change while it runs.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_apiserver_pki::write_private;
use quorate_env::{Env, Scope};
use serde_json::json;

use crate::api::{client, create, get, revision};
use crate::key_service;
use crate::process::{Running, free_address, quorate, refusal, said};

/// Base64, as it is stored; no compression makes anything else of it.
const MARK: &str = "q7Zk3xPv9WbY";
const SEARCHES: usize = 100;
const KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const READY: &str = "ready: kubectl";
const SEALED: &str = "all stored data matches the encryption configuration";
const CONFIGURED: &str = " --encryption-provider-config config";
const FOLLOWING: &str = " --encryption-provider-config config --encryption-provider-config-automatic-reload";

/// The working directory of all commands.
struct Place(tempfile::TempDir);

impl Place {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn at(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn run(&self, words: &str) -> Command {
        let mut command = quorate(words);
        command.current_dir(self.0.path());
        command
    }

    fn member(&self, flags: &str) -> Command {
        let parts = "--runtime none --without scheduler,controllers --pki-dir pki";
        self.run(&format!("up --name x --data-dir data {parts} --listen {}{flags}", free_address()))
    }

    fn start(&self, flags: &str, lines: &[&str]) -> Running {
        let running = Running::start(self.member(flags));
        says_all(&running, lines);
        running
    }

    fn write(&self, name: &str, text: &str) {
        write_private(&self.at(name), text.as_bytes(), &Env::real()).unwrap();
    }

    fn configure(&self, providers: &str) {
        let head = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:";
        let clear = "{resources: [events], providers: [{identity: {}}]}";
        self.write("config", &format!("{head} [{clear}, {{resources: ['*.'], providers: [{providers}]}}]"));
    }

    async fn keep(&self, name: &str) -> u64 {
        // Twice: RocksDB puts a header into its write-ahead log every 32 KiB, which can split one of them.
        let secret = json!({"metadata": {"name": name}, "data": {"k": MARK, "l": MARK}});
        revision(&create(&client(&self.at("data/kubeconfig")).await, SECRETS, &secret).await)
    }

    async fn expect(&self, name: &str) {
        let secret = get(&client(&self.at("data/kubeconfig")).await, &format!("{SECRETS}/{name}")).await.unwrap();
        assert_eq!(secret["data"]["k"], MARK);
    }

    async fn passes(&self, check: &str) -> bool {
        let request = http::Request::get(check).body(Vec::new()).unwrap();
        client(&self.at("data/kubeconfig")).await.request_text(request).await.is_ok()
    }
}

/// In any order.
fn says_all(running: &Running, lines: &[&str]) {
    let mut left = lines.to_vec();
    while !left.is_empty() {
        let line = running.says("");
        left.retain(|wanted| !line.contains(wanted));
    }
}

fn files(path: &Path) -> BTreeSet<PathBuf> {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| files(&entry.unwrap().path())).collect(),
        Err(_file) => BTreeSet::from([path.to_owned()]),
    }
}

/// A running member moves records from file to file, so a search counts only if no file came or went meanwhile.
fn is_readable(path: &Path) -> bool {
    let has_mark = |file: &PathBuf| String::from_utf8_lossy(&std::fs::read(file).unwrap_or_default()).contains(MARK);
    let search = |_| {
        let before = files(path);
        let found = before.iter().filter(|file| !file.ends_with("RESERVE")).any(has_mark);
        (found || files(path) == before).then_some(found)
    };
    (0..SEARCHES).find_map(search).expect("the member's files keep changing")
}

#[tokio::test]
async fn a_clear_directory_is_sealed_unasked_and_its_key_changes_without_a_restart() {
    let place = Place::new();
    let running = place.start(" --unseal", &[READY]);
    place.keep("old").await;
    assert!(is_readable(&place.at("data")));
    drop(running);
    let running = place.start("", &[READY, SEALED]);
    place.keep("new").await;
    assert!(!is_readable(&place.at("data")));
    assert_eq!(place.at("data/seal.keys").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let first = std::fs::read_to_string(place.at("data/seal.keys")).unwrap();
    place.write("data/seal.keys", KEY);
    running.says("is still needed");
    place.write("data/seal.keys", &format!("{KEY}\n{first}"));
    running.says(SEALED);
    drop(running);
    place.write("data/seal.keys", &first);
    assert!(refusal(place.member("")).contains("which this member was not given"));
    place.write("data/seal.keys", KEY);
    let _running = place.start("", &[READY]);
    place.expect("old").await;
}

#[tokio::test]
async fn copies_are_encrypted_with_the_users_key_and_name_it() {
    let place = Place::new();
    place.write("key", KEY);
    place.write("wrong", &KEY.replace("AAEC", "BBEC"));
    for directory in ["log", "scheduled"] {
        std::fs::create_dir(place.at(directory)).unwrap();
    }
    let flags = " --seal-key-file key --archive-dir log --snapshot-dir scheduled --snapshot-interval 1s";
    let running = place.start(flags, &[READY, "a snapshot was taken"]);
    place.keep("s").await;

    let saved = said(place.run("snapshot save saved --kubeconfig data/kubeconfig"));
    let id = saved.trim().split_once(", encrypted with key ").expect(&saved).1;
    assert!(said(place.run("snapshot status saved")).trim().ends_with(id));
    let status = said(place.run("status --kubeconfig data/kubeconfig"));
    assert!(status.contains(&format!("encrypted with key {id}, from the --seal-key-file of member x")), "{status}");
    assert!(status.contains(&format!("scheduled need key {id}\n")), "{status}");
    drop(running);
    assert!(said(place.run("snapshot save offline --data-dir data --seal-key-file key")).trim().ends_with(id));

    let restore = "snapshot restore offline --name x --data-dir new";
    for keys in ["", " --seal-key-file wrong"] {
        let refused = refusal(place.run(&format!("{restore}{keys}")));
        assert!(
            refused.starts_with(&format!("offline is encrypted with key {id}: pass the --seal-key-file")),
            "{refused}"
        );
    }
    said(place.run(&format!("{restore} --seal-key-file key")));
    assert!(!is_readable(place.0.path()), "in the member, its snapshots, its archive or the restored member");

    std::fs::remove_dir_all(place.at("data")).unwrap();
    std::fs::rename(place.at("new"), place.at("data")).unwrap();
    let _running = place.start(" --seal-key-file key", &[READY]);
    place.expect("s").await;
}

#[tokio::test]
async fn a_configuration_is_followed_unless_it_is_broken() {
    let place = Place::new();
    let keyed = format!("{{aescbc: {{keys: [{{name: k, secret: {KEY}}}]}}}}");
    place.configure("{identity: {}}");
    let running = place.start(FOLLOWING, &[READY]);
    place.keep("s").await;
    assert!(is_readable(&place.at("data")));
    place.configure(&keyed);
    running.says(SEALED);
    place.configure("{rot13: {}}");
    running.says("the previous keys stay in use");
    place.keep("t").await;
    assert!(!is_readable(&place.at("data")));
    place.configure(&format!("{{identity: {{}}}}, {keyed}"));
    running.says(SEALED);
    drop(running);
    let _running = place.start(" --unseal", &[READY]);
    place.expect("t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_service_may_change_its_key_and_die_and_its_backups_outlive_the_member() {
    let (place, scope) = (Place::new(), Scope::root("test"));
    let (key, socket) = (key_service::serve(&place.at("kms"), &scope), place.at("kms").display().to_string());
    // With a changed configuration the service is asked at once.
    let turn = |to: u8| {
        key.store(to, Ordering::SeqCst);
        place.configure(&format!("{{kms: {{apiVersion: v2, name: k, endpoint: 'unix://{socket}', timeout: 2{to}s}}}}"));
    };
    turn(key_service::DEAD);
    std::fs::create_dir(place.at("log")).unwrap();
    let running = place.start(&format!("{FOLLOWING} --archive-dir log"), &["waiting for kms provider k"]);
    turn(1);
    says_all(&running, &[READY, SEALED]);
    place.keep("early").await;
    said(place.run("snapshot save saved --kubeconfig data/kubeconfig"));
    turn(2);
    running.says(SEALED);
    assert!(place.passes("/healthz/kms-providers").await);
    turn(key_service::DEAD);
    running.says("this member keeps running");
    let last = place.keep("late").await;
    assert!(place.passes("/readyz").await && !place.passes("/healthz/kms-providers").await);
    turn(2);
    let restore = format!("snapshot restore saved --name x --data-dir new --archive log --force --to-revision {last}");
    assert!(refusal(place.run(&restore)).ends_with("give the old cluster's --encryption-provider-config"));
    let clock = Env::real().clock;
    let deadline = clock.now() + Duration::from_secs(60);
    while !place.run(&format!("{restore}{CONFIGURED}")).status().unwrap().success() {
        assert!(clock.now() < deadline, "the archive does not reach the last write");
    }
    drop(running);
    assert!(!is_readable(place.0.path()), "in the member, its snapshot, its archive or the restored member");
    std::fs::remove_dir_all(place.at("data")).unwrap();
    std::fs::rename(place.at("new"), place.at("data")).unwrap();
    let _running = place.start(CONFIGURED, &[READY]);
    place.expect("early").await;
    place.expect("late").await;
}
