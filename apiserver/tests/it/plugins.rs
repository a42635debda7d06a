//! PodSecurity, LimitRanger and ResourceQuota, and how plugins are chosen. Their rules one by one are compared with
//! kube-apiserver's by the differential scripts of the same names.

use quorate_apiserver_admission::Plugins;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_services::Services;
use quorate_env::{Env, Scope};
use quorate_raft_store::{Config as StoreConfig, Store};
use serde_json::{Value, json};

use crate::world::{Answer, CONFIG_MAPS, World, configured};

const PODS: &str = "/api/v1/namespaces/a/pods";
pub(crate) const QUOTA: &str = "/api/v1/namespaces/a/resourcequotas/q";

fn choose(on: &str, off: &str) -> Result<Plugins, String> {
    let names = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
    Plugins::choose(&names(on), &names(off)).map_err(|error| error.to_string())
}

/// Pods need no account in it.
async fn world(on: &str, configuration: Option<(&str, Value)>) -> World {
    let mut plugins = choose(on, "ServiceAccount").unwrap();
    if let Some((name, configuration)) = configuration {
        plugins.configure(name, configuration).unwrap();
    }
    let (env, scope) = (Env::real(), Scope::root("test"));
    let store = Store::open(StoreConfig::in_memory("m1"), env.clone(), scope.child("store")).await.unwrap();
    let world = World::of(
        Server::start(
            configured(|config| config.plugins = plugins),
            Services::default().routes(),
            store,
            env,
            scope.child("api"),
        )
        .unwrap(),
    );
    world.namespace("a").await;
    world
}

fn pod(name: &str, mut spec: Value) -> Value {
    spec["containers"] = json!([{"name": "c", "image": "i:1"}]);
    json!({"metadata": {"name": name}, "spec": spec})
}

fn why(answer: Answer) -> String {
    answer.expect(403).message().split_once(" is forbidden: ").unwrap().1.to_owned()
}

fn warnings(answer: &Answer) -> Vec<String> {
    let all = answer.headers.get_all("warning").iter();
    all.map(|text| text.to_str().unwrap().trim_start_matches("299 - ").replace(['"', '\\'], "")).collect()
}

/// With the status that the controller would give it.
pub(crate) async fn quota(world: &World, name: &str, hard: &str) {
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {name: hard}}});
    world.post("/api/v1/namespaces/a/resourcequotas", &quota).await.expect(201);
    world
        .merge(&format!("{QUOTA}/status"), &json!({"status": {"hard": {name: hard}, "used": {name: "0"}}}))
        .await
        .expect(200);
}

#[tokio::test]
async fn pod_security_has_defaults_exemptions_and_labels() {
    let settings = json!({"kind": "PodSecurityConfiguration", "defaults": {"enforce": "baseline"}, "exemptions": {"namespaces": ["b"]}});
    let world = world("", Some(("PodSecurity", settings))).await;
    let loose = pod("p", json!({"hostPID": true}));
    assert_eq!(
        why(world.post(PODS, &loose).await),
        r#"violates PodSecurity "baseline:latest": host namespaces (hostPID=true)"#
    );
    world.namespace("b").await;
    world.post("/api/v1/namespaces/b/pods", &loose).await.expect(201);
    let label = async |name: &str, level: &str| {
        let labels = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": level}}});
        world.merge(&format!("/api/v1/namespaces/{name}"), &labels).await
    };
    let ignored = "namespace b is exempt from Pod Security, and the policy (enforce=restricted:latest) will be ignored";
    assert_eq!(warnings(&label("b", "restricted").await), [ignored]);
    label("a", "lax").await.expect(422);
    label("a", "privileged").await.expect(200);
    world.post(PODS, &loose).await.expect(201);
    let existing = "existing pods in namespace a violate the new PodSecurity enforce level baseline:latest";
    assert_eq!(warnings(&label("a", "baseline").await), [existing, "p: host namespaces"]);
    let template = json!({"metadata": {"name": "t"}, "template": loose});
    let made = world.post("/api/v1/namespaces/a/podtemplates", &template).await.expect(201);
    assert_eq!(warnings(&made), ["would violate PodSecurity baseline:latest: host namespaces (hostPID=true)"]);
}

#[tokio::test]
async fn defaults_of_a_range_are_debited_and_only_by_writes_that_happen() {
    let world = world("", None).await;
    quota(&world, "cpu", "1").await;
    let plain = |name| pod(name, json!({}));
    assert_eq!(why(world.post(PODS, &plain("p")).await), "failed quota: q: must specify cpu for: c");
    let range = json!({"metadata": {"name": "r"}, "spec": {"limits": [{"type": "Container", "max": {"cpu": "400m"}}]}});
    world.post("/api/v1/namespaces/a/limitranges", &range).await.expect(201);
    world.post(&format!("{PODS}?dryRun=All"), &plain("p")).await.expect(201);
    for (name, code) in [("p", 201), ("p", 409), ("r", 201)] {
        world.post(PODS, &plain(name)).await.expect(code);
    }
    let mut last = plain("s");
    assert_eq!(
        why(world.post(PODS, &last).await),
        "exceeded quota: q, requested: cpu=400m, used: cpu=800m, limited: cpu=1"
    );
    last["spec"]["containers"][0]["resources"] = json!({"limits": {"cpu": "2"}});
    assert_eq!(why(world.post(PODS, &last).await), "maximum cpu usage per Container is 400m, but limit is 2");
}

#[tokio::test]
async fn a_lowered_limit_holds_at_once_and_a_raised_one_with_its_status() {
    let world = world("", None).await;
    quota(&world, "pods", "2").await;
    let limit = |pods: &str| json!({"spec": {"hard": {"pods": pods}}});
    let plain = |name| pod(name, json!({}));
    world.post(PODS, &plain("a")).await.expect(201);

    world.merge(QUOTA, &limit("1")).await.expect(200);
    let refusal = why(world.post(PODS, &plain("b")).await);
    assert_eq!(refusal, "exceeded quota: q, requested: pods=1, used: pods=1, limited: pods=1");

    world.merge(QUOTA, &limit("3")).await.expect(200);
    world.post(PODS, &plain("b")).await.expect(201);
    let refusal = why(world.post(PODS, &plain("c")).await);
    assert_eq!(refusal, "exceeded quota: q, requested: pods=1, used: pods=2, limited: pods=2");
}

#[tokio::test]
async fn what_is_limited_needs_a_quota() {
    let scope = json!({"scopeName": "Terminating", "operator": "Exists"});
    let limited =
        json!([{"resource": "configmaps", "matchContains": ["count/"]}, {"resource": "pods", "matchScopes": [scope]}]);
    let world =
        world("", Some(("ResourceQuota", json!({"kind": "ResourceQuotaConfiguration", "limitedResources": limited}))))
            .await;
    let map = json!({"metadata": {"name": "c"}});
    assert_eq!(why(world.post(CONFIG_MAPS, &map).await), "insufficient quota to consume: count/configmaps");
    quota(&world, "count/configmaps", "1").await;
    world.post(CONFIG_MAPS, &map).await.expect(201);
    let ending = pod("p", json!({"activeDeadlineSeconds": 1}));
    assert_eq!(
        why(world.post(PODS, &ending).await),
        "insufficient quota to match these scopes: [{Terminating Exists []}]"
    );
    world.post(PODS, &pod("p", json!({}))).await.expect(201);
}

#[tokio::test]
async fn plugins_are_chosen_by_name() {
    assert_eq!(choose("Priority", "Priority").unwrap_err(), "admission plugin Priority is both enabled and disabled");
    assert!(
        choose("Nothing", "").is_err()
            && choose("", "NamespaceLifecycle").is_err()
            && choose("", "EventRateLimit").is_ok()
    );
    let on = "AlwaysPullImages,DenyServiceExternalIPs,ExtendedResourceToleration,LimitPodHardAntiAffinityTopology";
    let world = world(on, None).await;
    let mut sent = pod("p", json!({}));
    sent["spec"]["containers"][0]["resources"] = json!({"limits": {"example.com/gpu": "1"}});
    let made = world.post(PODS, &sent).await.expect(201);
    let changed = ["/spec/containers/0/imagePullPolicy", "/spec/tolerations/2/key"].map(|at| made.field(at));
    assert_eq!(changed, ["Always", "example.com/gpu"]);
    let apart =
        json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "zone"}]}});
    world.post(PODS, &pod("z", json!({"affinity": apart}))).await.expect(403);
    let service = json!({"metadata": {"name": "s"}, "spec": {"ports": [{"port": 1}], "externalIPs": ["192.0.2.1"]}});
    let refused = world.post("/api/v1/namespaces/a/services", &service).await;
    assert_eq!(why(refused), "Use of external IPs is denied by admission control");
}

#[tokio::test(start_paused = true)]
async fn events_are_limited_by_origin_and_refusals_are_counted() {
    let limits =
        json!({"kind": "Configuration", "limits": [{"type": "SourceAndObject", "qps": 1, "burst": 2, "cacheSize": 2}]});
    let mut plugins = choose("EventRateLimit", "").unwrap();
    plugins.configure("EventRateLimit", limits).unwrap();
    let world = World::with(configured(|config| config.plugins = plugins)).await;
    let codes = async |origins: &str| {
        let mut codes = Vec::new();
        for name in origins.chars() {
            let event = json!({"metadata": {"generateName": "e"}, "involvedObject": {"namespace": "a", "name": name}});
            codes.push(world.post("/api/v1/namespaces/a/events", &event).await.code);
        }
        codes
    };
    // For `z` the fuller bucket of `y` is forgotten.
    assert_eq!(codes("xxxyzxyy").await, [201, 201, 429, 201, 201, 429, 201, 201]);
    tokio::time::advance(std::time::Duration::from_secs(1)).await;
    assert_eq!(codes("xx").await, [201, 429]);
    let metrics = String::from_utf8(world.get("/metrics").await.body.to_vec()).unwrap();
    let counts = metrics
        .lines()
        .filter_map(|line| line.strip_prefix("apiserver_admission_")?.split_once("_admission_duration_seconds_count"));
    let expected = [
        ("controller", r#"{name="EventRateLimit",operation="CREATE",rejected="false",type="validate"} 7"#),
        ("controller", r#"{name="EventRateLimit",operation="CREATE",rejected="true",type="validate"} 3"#),
        ("step", r#"{operation="CREATE",rejected="false",type="admit"} 11"#),
        ("step", r#"{operation="CREATE",rejected="false",type="validate"} 8"#),
        ("step", r#"{operation="CREATE",rejected="true",type="validate"} 3"#),
    ];
    assert_eq!(counts.filter(|(of, line)| *of == "step" || line.contains("Event")).collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn a_plugin_without_defaults_needs_settings_and_always_deny_denies() {
    let (env, scope) = (Env::real(), Scope::root("test"));
    let store = Store::open(StoreConfig::in_memory("m1"), env.clone(), scope.child("store")).await.unwrap();
    let open = |on: &str| {
        let config = configured(|config| config.plugins = choose(on, "").unwrap());
        Server::start(config, Services::default().routes(), store.clone(), env.clone(), scope.child("api"))
            .map_err(|error| error.to_string())
    };
    for name in ["EventRateLimit", "ImagePolicyWebhook"] {
        assert_eq!(
            open(name).err(),
            Some(format!("admission plugin {name} needs its entry in --admission-control-config-file"))
        );
    }
    let world = World::of(open("AlwaysDeny").unwrap());
    let refused = world.post("/api/v1/namespaces", &json!({"metadata": {"name": "a"}})).await;
    assert_eq!(why(refused), "admission control is denying all modifications");
}

#[tokio::test]
async fn tolerations_are_held_against_the_namespaces_list_or_else_the_clusters() {
    const NAME: &str = "PodTolerationRestriction";
    let faulty = json!({"kind": "Configuration", "default": [{"key": "a", "operator": "exists"}]});
    assert_eq!(
        choose(NAME, "").unwrap().configure(NAME, faulty).unwrap_err().to_string(),
        r#"default[0].operator: Unsupported value: "exists": supported values: "Equal", "Exists""#
    );
    let of_key = |key: &str| json!({"key": key, "operator": "Exists"});
    let usual = json!({"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300});
    let settings = json!({"kind": "Configuration", "default": null, "whitelist": [usual, of_key("a")]});
    let world = world(NAME, Some((NAME, settings))).await;
    let create = async |key: &str| world.post(PODS, &pod(key, json!({"tolerations": [of_key(key)]}))).await;
    let conflict = "pod tolerations (possibly merged with namespace default tolerations) conflict with its";
    create("a").await.expect(201);
    assert_eq!(create("b").await.message(), format!("{conflict} cluster whitelist"));
    let own = json!([usual, {"Key": "b", "operator": "Exists", "value": null}]).to_string();
    let annotations = json!({"scheduler.alpha.kubernetes.io/tolerationsWhitelist": own});
    world.merge("/api/v1/namespaces/a", &json!({"metadata": {"annotations": annotations}})).await.expect(200);
    create("b").await.expect(201);
    assert_eq!(create("c").await.message(), format!("{conflict} namespace whitelist"));
}

#[tokio::test]
async fn defaults_of_limit_ranges_are_bounded_in_sum() {
    let world = world("", None).await;
    let defaults: Value = (0..100).map(|index| (format!("a.io/{index:060}"), "1")).collect();
    let range = json!({"metadata": {"name": "l"}, "spec": {"limits": [{"type": "Container", "default": defaults}]}});
    world.post("/api/v1/namespaces/a/limitranges", &range).await.expect(201);
    world.post(PODS, &pod("few", json!({}))).await.expect(201);
    let many: Value = (0..30).map(|index| json!({"name": format!("c{index}"), "image": "i"})).collect();
    let refused = world.post(PODS, &pod("many", json!({"initContainers": many}))).await;
    assert_eq!(why(refused), "the limit ranges have too many defaults for its containers");
}
