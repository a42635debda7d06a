//! Audit. `tests/peers/admission` holds whole events against kube-apiserver's.

use std::time::Duration;

use http::{Method, Response};
use quorate_apiserver_admission::Plugins;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_server::audit::{self, Delivery, Log, Mode, Policy, Truncate, Webhook};
use quorate_apiserver_server::config::ServerConfig;
use quorate_env::Scope;
use serde_json::{Value, json};

use crate::remote::{Asked, Remote};
use crate::webhooks::register;
use crate::world::{CONFIG_MAPS, World, configured};

const POLICY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
omitManagedFields: true
rules: [{level: RequestResponse, resources: [{resources: [configmaps]}]}]";
pub(crate) const BLOCKING: Delivery = Delivery {
    mode: Mode::Blocking,
    buffer: 100,
    batch: 2,
    wait: Duration::from_secs(600),
    throttle: None,
    truncate: None,
};

async fn world(log: Option<(Log, Delivery)>, webhook: Option<(Webhook, Delivery)>) -> World {
    let audit = audit::Config { policy: Policy::parse(POLICY.as_bytes()).unwrap(), log, webhook };
    World::with(configured(|config| config.audit = Some(audit))).await
}

async fn posting_to(remote: &Remote, delivery: Delivery) -> World {
    let dir = tempfile::tempdir().unwrap();
    let webhook = Webhook { kubeconfig: remote.kubeconfig(dir.path(), "/"), initial_backoff: Duration::from_millis(1) };
    world(None, Some((webhook, delivery))).await
}

async fn logged(legacy_format: bool) -> String {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let world = world(Some((Log { path: path.clone(), legacy_format, ..Log::default() }, BLOCKING)), None).await;
    let headers = [("audit-id", "id"), ("user-agent", "a\"b"), ("content-type", "application/json")];
    let made = world.call(Method::POST, CONFIG_MAPS, &headers, "{\"metadata\":\n{\"name\":\"c\"}}").await.expect(201);
    drop(world.open(&format!("{CONFIG_MAPS}?watch=1"), &headers).await);
    let secrets = "/api/v1/namespaces/a/secrets";
    world.get(secrets).await.expect(200);
    let glass = [
        ("impersonate-user", "ann"),
        ("impersonate-group", "system:masters"),
        ("impersonate-group", "quorate:break-glass"),
    ];
    world.call(Method::POST, secrets, &[headers, glass].concat(), r#"{"metadata":{"name":"s"}}"#).await.expect(201);
    std::fs::read_to_string(path).unwrap().replace(made.field("/metadata/uid").as_str().unwrap(), "UID")
}

#[tokio::test(start_paused = true)]
async fn the_log_has_every_stage_and_broken_glass_whatever_the_policy() {
    insta::assert_snapshot!(logged(false).await + &logged(true).await);
}

#[tokio::test]
async fn a_rotated_file_is_compressed_in_the_background() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log { path: dir.path().join("audit.log"), max_bytes: 1, compress: true, ..Log::default() };
    let world = world(Some((log, BLOCKING)), None).await;

    world.config_map("c", &json!({})).await.expect(201);

    let extensions = || {
        let paths = std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
        let mut found: Vec<_> = paths.map(|path| path.extension().unwrap().to_owned()).collect();
        found.sort();
        found
    };
    world.await_field("/version", "", |_| extensions() == ["gz", "log"]).await;
}

#[tokio::test]
async fn a_batch_is_truncated_and_posted_again_after_a_failure() {
    let (sender, mut posts) = tokio::sync::mpsc::channel::<Value>(8);
    let remote = Remote::start(move |asked: Asked| {
        sender.try_send(asked.json()).unwrap();
        async { Response::builder().status(503).body(Body::empty()).unwrap() }
    });
    let (remote, truncate) = (remote.await, Some(Truncate { event_bytes: 2000, batch_bytes: 4000 }));
    let world = posting_to(&remote, Delivery { mode: Mode::Batch, truncate, ..BLOCKING }).await;
    world.config_map("c", &json!({"a": "x".repeat(2000)})).await.expect(201);
    let both = async { (posts.recv().await.unwrap(), posts.recv().await.unwrap()) };
    let (first, second) = world.server.env().clock.timeout(Duration::from_secs(30), both).await.unwrap();
    assert_eq!((&first, &first["kind"]), (&second, &json!("EventList")));
    let brief =
        |event: &Value| json!([event["stage"], event["requestObject"], event["annotations"]["audit.k8s.io/truncated"]]);
    let events: Value = first["items"].as_array().unwrap().iter().map(brief).collect();
    assert_eq!(events, json!([["RequestReceived", null, null], ["ResponseComplete", null, "true"]]));
}

#[tokio::test]
async fn a_sink_that_hangs_costs_events_and_only_a_strict_one_requests() {
    let remote = Remote::start(|_| std::future::pending()).await;
    let world = posting_to(&remote, Delivery { mode: Mode::Batch, buffer: 2, ..BLOCKING }).await;
    for name in ["a", "b", "c", "d", "e"] {
        world.config_map(name, &json!({})).await.expect(201);
    }
    let metrics = String::from_utf8(world.get("/metrics").await.body.to_vec()).unwrap();
    let counts: Vec<_> = metrics.lines().filter(|line| line.starts_with("apiserver_audit_e")).collect();
    assert_eq!(counts, ["apiserver_audit_error_total{plugin=\"webhook\"} 6", "apiserver_audit_event_total 10"]);

    let strict = posting_to(&remote, Delivery { mode: Mode::BlockingStrict, ..BLOCKING }).await;
    let head = strict.server.storage().store().head();
    let refused = strict.config_map("c", &json!({})).await.expect(500);
    assert_eq!(refused.message(), "Internal error occurred: failed to store audit event");
    assert_eq!(strict.server.storage().store().head(), head);
}

#[tokio::test]
async fn what_is_queued_at_shutdown_reaches_the_webhook() {
    let (remote, dir, scope) = (Remote::json(Asked::json).await, tempfile::tempdir().unwrap(), Scope::root("test"));
    let webhook = Webhook { kubeconfig: remote.kubeconfig(dir.path(), "/"), initial_backoff: Duration::from_secs(1) };
    let webhook = Some((webhook, Delivery { mode: Mode::Batch, batch: 100, ..BLOCKING }));
    let audit = Some(audit::Config { policy: Policy::parse(POLICY.as_bytes()).unwrap(), log: None, webhook });
    let world = World::within(configured(|config| config.audit = audit), &scope).await;
    world.config_map("c", &json!({})).await.expect(201);
    scope.close(Duration::from_secs(30)).await;
    let batches: Vec<_> = remote.asked().iter().map(|post| post.json()["items"].as_array().unwrap().len()).collect();
    assert_eq!(batches, [2]);
}

/// Creates a pod of each image. Of each event the code, and the annotations whose keys begin with `prefix`.
async fn annotated(
    mut config: ServerConfig,
    prepare: impl AsyncFnOnce(&World),
    images: &[&str],
    prefix: &str,
) -> Vec<String> {
    const PODS_ONLY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules: [{level: Metadata, resources: [{resources: [pods]}]}]";
    let (sink, dir, scope) = (Remote::json(Asked::json).await, tempfile::tempdir().unwrap(), Scope::root("test"));
    let webhook = Webhook { kubeconfig: sink.kubeconfig(dir.path(), "/"), initial_backoff: Duration::from_secs(1) };
    let webhook = Some((webhook, Delivery { mode: Mode::Batch, batch: 100, ..BLOCKING }));
    config.audit = Some(audit::Config { policy: Policy::parse(PODS_ONLY.as_bytes()).unwrap(), log: None, webhook });
    let world = World::within(config, &scope).await;
    world.default_account("a").await;
    prepare(&world).await;
    for image in images {
        let pod = json!({"metadata": {"name": image}, "spec": {"containers": [{"name": "c", "image": image}]}});
        world.post("/api/v1/namespaces/a/pods", &pod).await;
    }
    scope.close(Duration::from_secs(30)).await;
    let line = |event: &Value| {
        let all = event["annotations"].as_object().into_iter().flatten();
        let own: Value = all.filter_map(|(key, value)| Some((key.strip_prefix(prefix)?, value.clone()))).collect();
        format!("{} {own}", event["responseStatus"]["code"])
    };
    let batch = sink.asked()[0].json();
    batch["items"].as_array().unwrap().iter().map(line).collect()
}

#[tokio::test]
async fn images_that_pass_unchecked_are_recorded_so() {
    const OPEN: &str = r#"201 {"failed-open":"true"}"#;
    // The image, the answer's code and body, how often it is asked for, and the record.
    const CASES: [(&str, u16, &str, usize, &str); 5] = [
        ("no", 200, r#"{"status":{"auditAnnotations":{"a":"b","c/d":"e"}}}"#, 1, r#"403 {"a":"b"}"#),
        ("list", 200, "[]", 1, OPEN),
        ("listed-status", 200, r#"{"status":[true]}"#, 1, OPEN),
        ("gateway", 502, "", 3, OPEN),
        ("unavailable", 503, "", 1, OPEN),
    ];
    fn is_about(asked: &Asked, image: &str) -> bool {
        asked.json()["spec"]["containers"][0]["image"] == image
    }
    let remote = Remote::start(|asked: Asked| {
        let (_, code, body, ..) = CASES.into_iter().find(|case| is_about(&asked, case.0)).unwrap();
        std::future::ready(Response::builder().status(code).body(Body::full(body)).unwrap())
    });
    let (remote, dir) = (remote.await, tempfile::tempdir().unwrap());
    let settings =
        json!({"kubeConfigFile": remote.kubeconfig(dir.path(), "/"), "defaultAllow": true, "retryBackoff": 1});
    let mut plugins = Plugins::choose(&["ImagePolicyWebhook".to_owned()], &[]).unwrap();
    plugins.configure("ImagePolicyWebhook", json!({"imagePolicy": settings})).unwrap();
    let (config, images) = (configured(|config| config.plugins = plugins), CASES.map(|case| case.0));
    let records = annotated(config, async |_: &World| {}, &images, "imagepolicywebhook.image-policy.k8s.io/").await;
    assert_eq!(records, CASES.map(|case| case.4));
    let posts = images.map(|image| remote.asked().iter().filter(|asked| is_about(asked, image)).count());
    assert_eq!(posts, CASES.map(|case| case.3));
}

#[tokio::test]
async fn a_webhook_that_was_not_given_its_time_is_recorded() {
    let remote = Remote::start(|_| std::future::pending()).await;
    let config = configured(|config| config.webhook_budget = Duration::from_millis(1));
    let prepare = async |world: &World| register(world, &remote, "validating", "late", json!({})).await;
    assert_eq!(annotated(config, prepare, &["i"], "late.example.com/").await, [r#"500 {"cut-short-by":"budget"}"#]);
}
