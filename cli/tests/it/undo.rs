//! A member keeps backups without a flag. They bring back a deleted namespace, and a store that is lost.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use quorate_apiserver_pki::write_private;
use quorate_env::Env;
use quorate_reflector::client::{Client, items};
use serde_json::{Value, json};

use crate::api;
use crate::process::{Running, free_address, quorate, refusal, said};

const DEADLINE: Duration = Duration::from_secs(120);
const KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
const SHOP: &str = "/api/v1/namespaces/shop";
const APPS: &str = "/apis/apps/v1/namespaces/shop";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";

/// The working directory of all commands.
struct Place(tempfile::TempDir);

impl Place {
    fn at(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn run(&self, words: &str) -> Command {
        let mut command = quorate(words);
        command.current_dir(self.0.path()).env("KUBECONFIG", "data/kubeconfig");
        command
    }

    async fn up(&self, flags: &str) -> (Running, Client) {
        let words =
            format!("up --name x --data-dir data --log-level warn,quorate::command=info --listen {}", free_address());
        let running = Running::start(self.run(&format!("{words} {flags}")));
        running.says("ready: kubectl");
        let client = Client::new(api::client(&self.at("data/kubeconfig")).await, Env::real());
        until("a backup", async || self.backup(&client).await["restorableTo"].is_string()).await;
        (running, client)
    }

    async fn backup(&self, client: &Client) -> Value {
        get(client, "/quorate/v1/status").await["backups"][0].clone()
    }
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let clock = Env::real().clock;
    let deadline = clock.now() + DEADLINE;
    while !holds().await {
        assert!(clock.now() < deadline, "{what}");
        clock.sleep(Duration::from_millis(50)).await;
    }
}

async fn get(client: &Client, path: &str) -> Value {
    client.get(path).await.unwrap().unwrap_or_default()
}

/// A write in the same millisecond as the time of a restore counts as earlier.
async fn past_moment() -> jiff::Timestamp {
    let moment = now();
    until("the next millisecond", async || now().as_millisecond() > moment.as_millisecond()).await;
    moment
}

fn now() -> jiff::Timestamp {
    Env::real().clock.wall()
}

#[tokio::test]
async fn default_backups_are_verified_and_outlive_the_key_that_they_began_with() {
    let place = Place(tempfile::tempdir().unwrap());
    let (running, client) = place.up("--runtime none --without scheduler,controllers --backup-interval 8s").await;
    client.create(SECRETS, &json!({"metadata": {"name": "old"}})).await.unwrap();
    let (early, first) = (past_moment().await, std::fs::read_to_string(place.at("data/seal.keys")).unwrap());
    let write_keys = |keys: &str| write_private(&place.at("data/seal.keys"), keys.as_bytes(), &Env::real()).unwrap();
    let key_files = || {
        let names = std::fs::read_dir(place.at("data/backups")).unwrap().map(|entry| entry.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().starts_with("keys-")).collect::<Vec<_>>()
    };
    let before = key_files();
    write_keys(&format!("{KEY}\n{first}"));
    until("the backups follow the key", async || !key_files().contains(&before[0])).await;
    client.create(SECRETS, &json!({"metadata": {"name": "new"}})).await.unwrap();
    let late = past_moment().await;
    client.create(SECRETS, &json!({"metadata": {"name": "newest"}})).await.unwrap();
    until("a trial restore", async || place.backup(&client).await["verifiedAt"].is_string()).await;
    assert!(said(place.run("status")).contains("data/backups: restorable to 20"));
    let listed: Value = serde_json::from_str(&said(place.run("snapshot list data -o json"))).unwrap();
    assert!(items(&listed, "").iter().any(|row| row["verifiedAt"].is_string()), "{listed}");
    // It waits until the backups have the latest writes.
    assert!(said(place.run("history secret/new")).contains(" revision "));
    drop(running);

    let restore = format!("snapshot restore data --name x --data-dir data --force --to-time {early}");
    assert!(refusal(place.run(&restore)).contains("holds a store already"));
    std::fs::remove_dir_all(place.at("data/store")).unwrap();
    write_keys(&first);
    assert!(refusal(place.run(&restore)).contains("are encrypted as their store was"));
    write_keys(KEY);
    said(place.run(&restore));
    let (_running, client) = place.up("--runtime none --without scheduler,controllers").await;
    let secrets = get(&client, SECRETS).await;
    assert_eq!(items(&secrets, "/items").iter().map(|secret| &secret["metadata"]["name"]).collect::<Vec<_>>(), ["old"]);

    let history = said(place.run("history -n default"));
    assert!(history.lines().any(|line| line.split_whitespace().eq(["unknown", "deleted", "secret/new"])), "{history}");
    said(place.run(&format!("restore secret/new --to-time {late} --yes")));
    assert!(get(&client, &format!("{SECRETS}/new")).await.is_object(), "undo reaches back across the restore");
}

async fn fill_shop(client: &Client) {
    let create = async |collection: &str, object: Value| client.create(collection, &object).await.unwrap();
    create("/api/v1/namespaces", json!({"metadata": {"name": "shop", "labels": {"team": "a"}}})).await;
    let labels = json!({"app": "web"});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "web"}]}});
    let spec = json!({"selector": {"matchLabels": labels}, "template": template});
    let web = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec});
    let web = client.apply(&format!("{APPS}/deployments/web"), "helm", &web).await.unwrap();
    let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": web["metadata"]["uid"]});
    let secret = json!({"metadata": {"name": "password", "ownerReferences": [owner]}, "data": {"k": "c2VjcmV0"}});
    create(&format!("{SHOP}/secrets"), secret).await;
    create(&format!("{SHOP}/configmaps"), json!({"metadata": {"name": "settings"}, "data": {"colour": "blue"}})).await;
    let service =
        json!({"metadata": {"name": "web"}, "spec": {"type": "NodePort", "selector": labels, "ports": [{"port": 80}]}});
    create(&format!("{SHOP}/services"), service).await;
    for name in ["kept", "lost"] {
        let (modes, size) = (["ReadWriteOnce"], json!({"storage": "1Gi"}));
        let spec = json!({"accessModes": modes, "capacity": size, "hostPath": {"path": "/x"}, "persistentVolumeReclaimPolicy": "Retain"});
        create("/api/v1/persistentvolumes", json!({"metadata": {"name": name}, "spec": spec})).await;
        let spec =
            json!({"accessModes": modes, "resources": {"requests": size}, "storageClassName": "", "volumeName": name});
        create(&format!("{SHOP}/persistentvolumeclaims"), json!({"metadata": {"name": name}, "spec": spec})).await;
        await_bound(client, name).await;
    }
    until("the pod", async || !items(&get(client, &format!("{SHOP}/pods")).await, "/items").is_empty()).await;
}

async fn await_bound(client: &Client, claim: &str) {
    let path = format!("{SHOP}/persistentvolumeclaims/{claim}");
    until("the claim is bound", async || get(client, &path).await["status"]["phase"] == "Bound").await;
}

/// What users wrote, and the names of owners, which must exist.
async fn contents(client: &Client) -> Vec<Value> {
    let mut all = vec![get(client, SHOP).await];
    let kinds = [(APPS, "deployments"), (APPS, "replicasets"), (SHOP, "secrets"), (SHOP, "services")];
    for (group, kind) in kinds {
        all.extend(items(&get(client, &format!("{group}/{kind}")).await, "/items").to_vec());
    }
    all.push(get(client, &format!("{SHOP}/configmaps/settings")).await);
    let name_of = |uid: &Value| {
        all.iter().find(|object| object["metadata"]["uid"] == *uid).map(|owner| &owner["metadata"]["name"])
    };
    let content = |object: &Value| {
        let owners: Vec<_> =
            items(object, "/metadata/ownerReferences").iter().map(|owner| name_of(&owner["uid"])).collect();
        json!([object["metadata"]["name"], object["metadata"]["labels"], owners, object["spec"], object["data"]])
    };
    all.iter().map(content).collect()
}

#[tokio::test]
async fn a_deleted_namespace_comes_back_and_a_change_is_undone() {
    let place = Place(tempfile::tempdir().unwrap());
    let (_running, client) = place.up("--runtime none --without scheduler").await;
    fill_shop(&client).await;
    let (wanted, time) = (contents(&client).await, past_moment().await);
    let settings = format!("{SHOP}/configmaps/settings");
    client.patch(&format!("{settings}?fieldManager=mistake"), &json!({"data": {"colour": "red"}})).await.unwrap();
    let history = said(place.run("history cm/settings -n shop"));
    assert!(history.contains("changed by mistake\n  ~ data.colour: \"blue\" -> \"red\"\n"), "{history}");
    let one = format!("restore configmap/settings -n shop --to-time {time}");
    assert!(refusal(place.run(&one)).ends_with("pass --yes"));
    assert_eq!(get(&client, &settings).await["data"]["colour"], "red");
    said(place.run(&format!("{one} --yes")));
    assert_eq!(contents(&client).await, wanted);

    client.delete(SHOP, None).await.unwrap();
    until("the namespace is gone", async || get(&client, SHOP).await.is_null()).await;
    client.delete("/api/v1/persistentvolumes/lost", None).await.unwrap();
    until("the volume is gone", async || get(&client, "/api/v1/persistentvolumes/lost").await.is_null()).await;
    assert!(said(place.run("history deploy/web -n shop")).ends_with("deleted\n"));
    for (time, wanted) in [("2001-01-01T00:00:00Z", "the backups begin at"), ("2999-01-01T00:00:00Z", "in the future")]
    {
        assert!(refusal(place.run(&format!("restore -n shop --yes --to-time {time}"))).contains(wanted));
    }
    let told = said(place.run(&format!("restore --namespace shop --to-time {time} --yes")));
    assert!(told.contains("persistentvolumeclaim/lost: ITS DATA CANNOT COME BACK: volume lost was deleted"), "{told}");
    assert_eq!(contents(&client).await, wanted, "{told}");
    await_bound(&client, "kept").await;
    let web = get(&client, &format!("{APPS}/deployments/web")).await;
    assert!(items(&web, "/metadata/managedFields").iter().any(|entry| entry["manager"] == "helm"), "{web}");
}

#[tokio::test]
async fn history_shows_only_what_its_caller_may_read() {
    let place = Place(tempfile::tempdir().unwrap());
    let (_running, admin) = place.up("--runtime none --without scheduler,controllers").await;
    admin.create(SECRETS, &json!({"metadata": {"name": "hidden"}})).await.unwrap();
    admin.create("/api/v1/namespaces/default/configmaps", &json!({"metadata": {"name": "shown"}})).await.unwrap();
    let ask = async |query: &str| {
        let request = http::Request::get(format!("/quorate/v1/history?namespace=default&at={}{query}", now()));
        admin.kube().request_text(request.header("Impersonate-User", "ann").body(Vec::new()).unwrap()).await
    };
    let grant = async |name: &str, rule: Value| {
        admin
            .create(&format!("{RBAC}/clusterroles"), &json!({"metadata": {"name": name}, "rules": [rule]}))
            .await
            .unwrap();
        let (role, ann) = (json!({"kind": "ClusterRole", "name": name}), json!({"kind": "User", "name": "ann"}));
        let binding = json!({"metadata": {"name": name}, "roleRef": role, "subjects": [ann]});
        admin.create(&format!("{RBAC}/clusterrolebindings"), &binding).await.unwrap();
    };
    let is_forbidden =
        |answer: Result<String, kube::Error>| matches!(answer, Err(kube::Error::Api(status)) if status.code == 403);
    grant("maps", json!({"apiGroups": [""], "resources": ["configmaps"], "verbs": ["get", "list"]})).await;
    assert!(is_forbidden(ask("").await));
    grant("history", json!({"nonResourceURLs": ["/quorate/v1/history"], "verbs": ["get"]})).await;
    until("the right", async || ask("").await.is_ok()).await;
    let answer = ask("").await.unwrap();
    assert!(answer.contains("shown") && !answer.contains("hidden") && !answer.contains("secrets"), "{answer}");
    assert!(is_forbidden(ask("&resource=secrets&name=hidden").await));
    assert!(!ask("&resource=configmaps&name=*").await.unwrap().contains("shown"));
    ask("&resource=*&name=hidden").await.unwrap_err();
}
