//! Create, get, update and patch, and the shapes of their refusals.

use http::Method;
use serde_json::{Value, json};

use crate::world::{CONFIG_MAPS, World};

#[tokio::test(start_paused = true)]
async fn a_created_object_comes_back_whole() {
    let world = World::new().await;
    let created = world.config_map("c", &json!({"k": "v"})).await;
    insta::assert_snapshot!("created", created.golden());
    let got = world.get(&format!("{CONFIG_MAPS}/c")).await;
    assert_eq!((got.code, got.json()), (200, created.json()));
    assert_eq!(got.headers["content-type"], "application/json");
    assert!(got.headers.contains_key("audit-id"));
}

#[tokio::test(start_paused = true)]
async fn refusals_are_statuses() {
    let world = World::new().await;
    world.config_map("c", &Value::Null).await.expect(201);
    let config_map = |name: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
    let mut seen = Vec::new();
    let mut note = |what: &str, answer: crate::world::Answer| seen.push(format!("# {what}\n{}", answer.golden()));
    note("not found", world.get(&format!("{CONFIG_MAPS}/absent")).await);
    note("already exists", world.post(CONFIG_MAPS, &config_map("c")).await);
    note("invalid name", world.post(CONFIG_MAPS, &config_map("Not a name")).await);
    note("no such namespace", world.post("/api/v1/namespaces/nowhere/configmaps", &config_map("x")).await);
    note("unknown resource", world.get("/api/v1/namespaces/a/wonders").await);
    note("wrong kind", world.post(CONFIG_MAPS, &json!({"apiVersion": "v1", "kind": "Secret"})).await);
    note("wrong version", world.post(CONFIG_MAPS, &json!({"apiVersion": "apps/v1", "kind": "ConfigMap"})).await);
    let mut elsewhere = config_map("x");
    elsewhere["metadata"]["namespace"] = "b".into();
    note("other namespace", world.post(CONFIG_MAPS, &elsewhere).await);
    note("wrong method", world.call(Method::POST, &format!("{CONFIG_MAPS}/c"), &[], "{}").await);
    note("not JSON", world.call(Method::POST, CONFIG_MAPS, &[], "{oops").await);
    note("unknown content type", world.call(Method::POST, CONFIG_MAPS, &[("content-type", "text/csv")], "a,b").await);
    note("not acceptable", world.call(Method::GET, CONFIG_MAPS, &[("accept", "text/html")], "").await);
    note("apply", world.patch(&format!("{CONFIG_MAPS}/c"), "application/apply-patch+yaml", &json!({})).await);
    note("unknown patch", world.patch(&format!("{CONFIG_MAPS}/c"), "text/plain", &json!({})).await);
    note("bad option", world.post(&format!("{CONFIG_MAPS}?dryRun=Some"), &config_map("x")).await);
    insta::assert_snapshot!("refusals", seen.join("\n\n"));
}

#[tokio::test(start_paused = true)]
async fn a_path_outside_the_api_is_answered_by_a_text() {
    let world = World::new().await;
    for path in ["/nothing/here", "/apis/example.com", "/apis/example.com/v1/things", "/readyz/none"] {
        let answer = world.get(path).await.expect(404);
        assert_eq!(answer.body.as_ref(), b"404 page not found\n", "{path}");
        assert_eq!(answer.headers["content-type"], "text/plain; charset=utf-8", "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_body_over_the_limit_is_413_and_read_to_its_end() {
    let world = World::new().await;
    let answer = world.config_map("big", &json!({"k": "x".repeat(3 << 20)})).await.expect(413);
    assert_eq!(answer.field("/reason"), "RequestEntityTooLarge");
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_has_no_revision() {
    let world = World::new().await;
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "dry"}});
    let dry = world.post(&format!("{CONFIG_MAPS}?dryRun=All"), &map).await.expect(201);
    assert_eq!(dry.field("/metadata/resourceVersion"), Value::Null);
    assert!(dry.field("/metadata/uid").is_string());
}

#[tokio::test(start_paused = true)]
async fn updates_compare_versions_and_write_only_changes() {
    let world = World::new().await;
    let path = format!("{CONFIG_MAPS}/c");
    let first = world.config_map("c", &json!({"k": "1"})).await.json();
    let same = world.put(&path, &first).await.expect(200);
    assert_eq!(same.json(), first, "an update without change takes no revision");
    let mut changed = first.clone();
    changed["data"]["k"] = "2".into();
    let second = world.put(&path, &changed).await.expect(200);
    assert_ne!(second.version(), first["metadata"]["resourceVersion"].as_str().unwrap());
    let conflict = world.put(&path, &changed).await;
    insta::assert_snapshot!("conflict", conflict.golden());
    changed["metadata"].as_object_mut().unwrap().remove("resourceVersion");
    changed["data"]["k"] = "3".into();
    assert_eq!(world.put(&path, &changed).await.expect(200).field("/data/k"), "3");
    changed["metadata"]["uid"] = "another".into();
    assert_eq!(world.put(&path, &changed).await.expect(409).field("/reason"), "Conflict");
    changed["metadata"]["name"] = "d".into();
    assert_eq!(
        world.put(&path, &changed).await.expect(400).message(),
        "the name of the object (d) does not match the name on the URL (c)"
    );
}

#[tokio::test(start_paused = true)]
async fn a_patch_that_makes_something_else_is_shown_with_what_is_wrong() {
    let world = World::new().await;
    let path = format!("{CONFIG_MAPS}/c");
    world.config_map("c", &json!({"a": "1"})).await.expect(201);
    let whole = world.get(&path).await.body;
    let unfit = [
        (
            "merge-patch+json",
            json!({"data": 5}),
            "json: cannot unmarshal number into Go struct field ConfigMap.data of type map[string]string",
        ),
        (
            "json-patch+json",
            json!([{"op": "replace", "path": "/data", "value": 5}]),
            "json: cannot unmarshal number into Go struct field ConfigMap.data of type map[string]string",
        ),
        (
            "merge-patch+json",
            json!({"apiVersion": "apps/v1", "kind": "Deployment"}),
            "converting (v1.Deployment) to (core.ConfigMap): unknown conversion",
        ),
    ];
    for (kind, patch, why) in unfit {
        let refused = world.patch(&path, &format!("application/{kind}"), &patch).await.expect(422);
        assert!(refused.message().starts_with(" \"\" is invalid: patch: Invalid value: \"{"), "{}", refused.message());
        assert!(refused.message().ends_with(&format!(": {why}")), "{}", refused.message());
        assert_eq!(refused.field("/details/causes/0/field"), "patch");
        assert_eq!(refused.field("/details/name"), Value::Null, "it names no object");
    }
    let patch = json!({"data": {"k": {"a": [null, "x", 1.5]}}});
    let refused = world.patch(&path, "application/strategic-merge-patch+json", &patch).await.expect(422);
    let shown =
        " \"\" is invalid: patch: Invalid value: \"map[data:map[k:map[a:[<nil> x 1.5]]]]\": unrecognized type: string";
    assert_eq!(refused.message(), shown);
    world
        .patch(&format!("{path}?fieldValidation=Strict"), "application/merge-patch+json", &json!({"x": 1}))
        .await
        .expect(422);
    world.patch(&path, "application/strategic-merge-patch+json", &json!({"kind": "Secret"})).await.expect(200);
    assert_eq!(world.get(&path).await.body, whole, "nothing was changed");
}

#[tokio::test(start_paused = true)]
async fn what_is_no_patch_is_refused() {
    let world = World::new().await;
    let path = format!("{CONFIG_MAPS}/c");
    world.config_map("c", &json!({"a": "1"})).await.expect(201);
    let object = "map[string]interface {}";
    for (kind, patch, answer) in [
        (
            "merge-patch+json",
            json!([1]),
            format!("error decoding patch: json: cannot unmarshal array into Go value of type {object}"),
        ),
        ("merge-patch+json", Value::Null, "Invalid JSON Patch".to_owned()),
        (
            "strategic-merge-patch+json",
            json!("a"),
            format!("json: cannot unmarshal string into Go value of type {object}"),
        ),
        (
            "json-patch+json",
            json!({}),
            "error decoding patch: json: cannot unmarshal object into Go value of type []handlers.jsonPatchOp"
                .to_owned(),
        ),
    ] {
        let refused = world.patch(&path, &format!("application/{kind}"), &patch).await.expect(400);
        assert_eq!(refused.message(), answer, "{kind} {patch}");
    }
}

#[tokio::test(start_paused = true)]
async fn patches_in_three_languages() {
    let world = World::new().await;
    let path = format!("{CONFIG_MAPS}/c");
    world.config_map("c", &json!({"a": "1", "b": "1"})).await.expect(201);
    let merged = world.merge(&path, &json!({"data": {"a": null, "c": "2"}})).await.expect(200);
    assert_eq!(merged.field("/data"), json!({"b": "1", "c": "2"}));
    let operations = json!([
        {"op": "test", "path": "/data/b", "value": "1"},
        {"op": "replace", "path": "/data/b", "value": "3"},
    ]);
    let patched = world.patch(&path, "application/json-patch+json", &operations).await.expect(200);
    assert_eq!(patched.field("/data/b"), "3");
    let failed = world.patch(&path, "application/json-patch+json", &operations).await;
    assert_eq!(
        (failed.code, failed.message().as_str()),
        (422, "the server rejected our request due to an error in our request")
    );
    let forced =
        world.patch(&format!("{path}?force=true"), "application/json-patch+json", &json!([])).await.expect(422);
    assert!(forced.message().ends_with("force: Forbidden: may not be specified for non-apply patch"));
    let strategic = json!({"metadata": {"finalizers": ["example.com/x"]}, "data": {"d": "4"}});
    let patched = world.patch(&path, "application/strategic-merge-patch+json", &strategic).await.expect(200);
    assert_eq!(patched.field("/data"), json!({"b": "3", "c": "2", "d": "4"}));
    let stale = json!({"metadata": {"resourceVersion": merged.version()}, "data": {"e": "5"}});
    assert_eq!(world.merge(&path, &stale).await.expect(409).field("/reason"), "Conflict");
    let renamed = world.merge(&path, &json!({"metadata": {"name": "d"}})).await.expect(400);
    assert_eq!(renamed.message(), "the name of the object (d) does not match the name on the URL (c)");
}

/// kubectl patches old kinds as it patches today's.
#[tokio::test(start_paused = true)]
async fn a_kind_under_its_old_name_is_patched_by_the_new_ones_fields() {
    let world = World::new().await;
    let path = "/apis/apps/v1alpha1/namespaces/a/petsets";
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let set = json!({"metadata": {"name": "p"}, "spec": {"serviceName": "s", "template": template}});
    world.post(path, &set).await.expect(201);
    let change = json!({"spec": {"template": {"spec": {"containers": [{"name": "d", "image": "j"}]}}}});
    let patched =
        world.patch(&format!("{path}/p"), "application/strategic-merge-patch+json", &change).await.expect(200);
    assert_eq!(patched.field("/spec/template/spec/containers").as_array().unwrap().len(), 2);
    assert_eq!(patched.field("/kind"), "PetSet");
}

#[tokio::test(start_paused = true)]
async fn concurrent_patches_all_count() {
    let world = World::new().await;
    world.config_map("c", &json!({"seed": "0"})).await.expect(201);
    let path = format!("{CONFIG_MAPS}/c");
    let writers = (0..4).map(|writer| {
        let (world, path) = (&world, &path);
        async move {
            for round in 0..5 {
                let key = format!("k{writer}-{round}");
                world.merge(path, &json!({"data": {key: "x"}})).await.expect(200);
            }
        }
    });
    futures::future::join_all(writers).await;
    let data = world.get(&path).await.field("/data");
    assert_eq!(data.as_object().unwrap().len(), 21);
}

#[tokio::test(start_paused = true)]
async fn names_are_generated() {
    let world = World::new().await;
    let object = json!({"metadata": {"generateName": "run-"}});
    let first = world.post(CONFIG_MAPS, &object).await.expect(201).field("/metadata/name");
    let second = world.post(CONFIG_MAPS, &object).await.expect(201).field("/metadata/name");
    assert_ne!(first, second);
    assert!(first.as_str().unwrap().starts_with("run-") && first.as_str().unwrap().len() == 9, "{first}");
}

#[tokio::test(start_paused = true)]
async fn dry_run_writes_nothing() {
    let world = World::new().await;
    let object = json!({"metadata": {"name": "c"}, "data": {"k": "v"}});
    let dry = format!("{CONFIG_MAPS}?dryRun=All");
    let made = world.post(&dry, &object).await.expect(201);
    assert_eq!((made.field("/data/k"), made.version()), (json!("v"), String::new()));
    world.get(&format!("{CONFIG_MAPS}/c")).await.expect(404);
    world.post(CONFIG_MAPS, &object).await.expect(201);
    world.post(&dry, &object).await.expect(409);
    let patched = world.merge(&format!("{CONFIG_MAPS}/c?dryRun=All"), &json!({"data": {"k": "w"}})).await.expect(200);
    assert_eq!(patched.field("/data/k"), "w");
    let deleted = world.delete(&format!("{CONFIG_MAPS}/c?dryRun=All"), &Value::Null).await.expect(200);
    assert_eq!(deleted.field("/status"), "Success");
    assert_eq!(world.get(&format!("{CONFIG_MAPS}/c")).await.expect(200).field("/data/k"), "v");
}

#[tokio::test(start_paused = true)]
async fn status_is_another_door() {
    let world = World::new().await;
    let path = "/apis/apps/v1/namespaces/a/deployments";
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let deployment = json!({
        "metadata": {"name": "d"},
        "spec": {"replicas": 2, "selector": {"matchLabels": {"a": "b"}}, "template": template},
        "status": {"replicas": 9},
    });
    let created = world.post(path, &deployment).await.expect(201);
    assert_ne!(created.field("/status/replicas"), 9, "a create has no status");
    let door = format!("{path}/d/status");
    let change = json!({"metadata": {"annotations": {"x": "y"}}, "spec": {"replicas": 7}, "status": {"replicas": 5}});
    let after = world.merge(&door, &change).await.expect(200);
    assert_eq!((after.field("/spec/replicas"), after.field("/status/replicas")), (json!(2), json!(5)));
    assert_eq!(after.field("/metadata/annotations/x"), "y");
    let main = world
        .merge(&format!("{path}/d"), &json!({"spec": {"replicas": 3}, "status": {"replicas": 1}}))
        .await
        .expect(200);
    assert_eq!((main.field("/spec/replicas"), main.field("/status/replicas")), (json!(3), json!(5)));
    let scale = world.get(&format!("{path}/d/scale")).await.expect(200);
    insta::assert_snapshot!("scale", scale.golden());
    let table = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    let table = world.call(Method::GET, &format!("{path}/d/scale"), &table, "").await.expect(200);
    let names: Vec<Value> =
        table.field("/columnDefinitions").as_array().unwrap().iter().map(|column| column["name"].clone()).collect();
    assert_eq!(names, ["Name", "Desired", "Available", "Age"]);
    assert_eq!(table.field("/rows/0/cells"), json!(["d", 3, 5, "0s"]));
    assert_eq!(table.field("/rows/0/object/metadata/name"), "d");
    let scaled = world.merge(&format!("{path}/d/scale"), &json!({"spec": {"replicas": 4}})).await.expect(200);
    assert_eq!(scaled.field("/spec/replicas"), 4);
    let negative = world.merge(&format!("{path}/d/scale"), &json!({"spec": {"replicas": -1}})).await.expect(422);
    assert_eq!(negative.field("/details/causes/0/field"), "spec.replicas");
    assert_eq!(world.get(&format!("{path}/d")).await.field("/spec/replicas"), 4);
}

/// As kube-apiserver counts: from 1, from none, or not at all.
#[tokio::test(start_paused = true)]
async fn a_generation_counts_changes_of_what_is_wanted() {
    let world = World::new().await;
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"});
    let cases = [
        (
            "/apis/autoscaling/v2/namespaces/a/horizontalpodautoscalers",
            json!({"maxReplicas": 3, "scaleTargetRef": target}),
            json!({"maxReplicas": 4}),
            [json!(1), json!(2)],
        ),
        ("/apis/storage.k8s.io/v1/csidrivers", json!({}), json!({"podInfoOnMount": true}), [Value::Null, json!(1)]),
        (
            "/apis/resource.k8s.io/v1/devicetaintrules",
            json!({"taint": {"key": "a/b", "effect": "NoSchedule"}}),
            json!({"taint": {"effect": "NoExecute"}}),
            [json!(1), json!(2)],
        ),
        (
            "/api/v1/namespaces/a/services",
            json!({"ports": [{"port": 80}]}),
            json!({"selector": {"a": "b"}}),
            [Value::Null, Value::Null],
        ),
    ];
    for (path, spec, change, [first, second]) in cases {
        let created = world.post(path, &json!({"metadata": {"name": "x"}, "spec": spec})).await.expect(201);
        assert_eq!(created.field("/metadata/generation"), first, "{path}");
        let labelled = json!({"metadata": {"labels": {"a": "b"}, "annotations": {"a": "b"}}});
        let labelled = world.merge(&format!("{path}/x"), &labelled).await.expect(200);
        assert_eq!(labelled.field("/metadata/generation"), first, "{path}");
        let changed = world.merge(&format!("{path}/x"), &json!({"spec": change})).await.expect(200);
        assert_eq!(changed.field("/metadata/generation"), second, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_device_taint_tells_since_when_it_has_its_effect() {
    let world = World::new().await;
    let path = "/apis/resource.k8s.io/v1/devicetaintrules";
    let rule =
        |key: &str, effect: &str| json!({"metadata": {"name": "x"}, "spec": {"taint": {"key": key, "effect": effect}}});
    let since = |answer: crate::world::Answer| answer.field("/spec/taint/timeAdded");
    let began = since(world.post(path, &rule("a/b", "NoSchedule")).await.expect(201));
    assert!(began.is_string());
    world.server.env().clock.sleep(std::time::Duration::from_secs(60)).await;
    let other_key = json!({"spec": {"taint": {"key": "a/c"}}});
    assert_eq!(since(world.merge(&format!("{path}/x"), &other_key).await.expect(200)), began);
    let other_effect = json!({"spec": {"taint": {"effect": "NoExecute"}}});
    assert_ne!(since(world.merge(&format!("{path}/x"), &other_effect).await.expect(200)), began);
    for (key, effect, at) in
        [("-", "None", "spec.taint.key"), ("a", "Bad", "spec.taint.effect"), ("a", "", "spec.taint.effect")]
    {
        let refused = world.post(path, &rule(key, effect)).await.expect(422);
        assert_eq!(refused.field("/details/causes/0/field"), at, "{key} {effect}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_storage_migration_ends_once() {
    let world = World::new().await;
    let path = "/apis/storagemigration.k8s.io/v1/storageversionmigrations";
    let wish = |resource: Value| json!({"metadata": {"name": "x"}, "spec": {"resource": resource}});
    for (resource, at) in [
        (json!({}), "spec.resource.resource"),
        (json!({"resource": "B/d"}), "spec.resource.resource"),
        (json!({"resource": "pods", "group": "Bad_"}), "spec.resource.group"),
    ] {
        let refused = world.post(path, &wish(resource)).await.expect(422);
        assert_eq!(refused.field("/details/causes/0/field"), at);
    }
    world.post(path, &wish(json!({"resource": "configmaps"}))).await.expect(201);
    let changed = world.merge(&format!("{path}/x"), &json!({"spec": {"resource": {"resource": "pods"}}})).await;
    assert!(changed.expect(422).message().ends_with("field is immutable"));
    let state = |kinds: &[&str]| {
        let of = |kind: &&str| {
            json!({"type": kind, "status": "True", "reason": "Because", "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z"})
        };
        json!({"status": {"conditions": kinds.iter().map(of).collect::<Vec<_>>()}})
    };
    let door = format!("{path}/x/status");
    world.merge(&door, &state(&["Succeeded", "Running"])).await.expect(200);
    world.merge(&door, &state(&["Succeeded"])).await.expect(200);
    world.merge(&door, &state(&[])).await.expect(422);
}

#[tokio::test(start_paused = true)]
async fn some_kinds_are_created_by_put() {
    let world = World::new().await;
    let cases = [
        ("endpoints", json!({"metadata": {"name": "x"}}), 201),
        ("limitranges", json!({"metadata": {"name": "x"}, "spec": {"limits": []}}), 201),
        ("services", json!({"metadata": {"name": "x"}, "spec": {"ports": [{"port": 80}]}}), 201),
        ("configmaps", json!({"metadata": {"name": "x"}}), 404),
    ];
    for (plural, object, code) in cases {
        world.put(&format!("/api/v1/namespaces/a/{plural}/x"), &object).await.expect(code);
    }
}

#[tokio::test(start_paused = true)]
async fn whoever_uses_a_kind_on_its_way_out_is_told() {
    let world = World::new().await;
    let old = world.get("/api/v1/namespaces/a/endpoints").await.expect(200);
    let text = "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice";
    assert_eq!(old.headers["warning"], format!("299 - {text:?}"));
    let older = world.get("/apis/extensions/v1beta1/namespaces/a/deployments/x").await.expect(404);
    assert!(older.headers["warning"].to_str().unwrap().contains("use apps/v1 Deployment"));
    assert!(!world.get(CONFIG_MAPS).await.headers.contains_key("warning"));
}

#[tokio::test(start_paused = true)]
async fn a_scale_is_refused_before_it_is_done() {
    let world = World::new().await;
    let path = "/apis/apps/v1/namespaces/a/deployments";
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let spec = json!({"replicas": 1, "selector": {"matchLabels": {"a": "b"}}, "template": template});
    world.post(path, &json!({"metadata": {"name": "d"}, "spec": spec})).await.expect(201);
    let door = format!("{path}/d/scale");
    let headers = [("content-type", "application/merge-patch+json"), ("accept", "text/html")];
    let change = json!({"spec": {"replicas": 3}}).to_string();
    world.call(Method::PATCH, &door, &headers, change).await.expect(406);
    let odd = json!({"spec": {"replicas": 3, "replica": 4}});
    let strict = world.merge(&format!("{door}?fieldValidation=Strict"), &odd).await.expect(422);
    assert!(strict.message().contains("unknown field \"spec.replica\""), "{}", strict.message());
    let elsewhere = json!({"metadata": {"name": "d", "namespace": "b"}, "spec": {"replicas": 3}});
    assert_eq!(
        world.put(&door, &elsewhere).await.expect(400).message(),
        "the namespace of the provided object does not match the namespace sent on the request"
    );
    assert_eq!(world.get(&format!("{path}/d")).await.field("/spec/replicas"), 1);
    let warned = world.merge(&door, &odd).await.expect(200);
    assert_eq!(warned.headers["warning"], "299 - \"unknown field \\\"spec.replica\\\"\"");
    assert_eq!(warned.field("/spec/replicas"), 3);
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_updated_by_version_only() {
    let world = World::new().await;
    let leases = "/apis/coordination.k8s.io/v1/namespaces/a/leases";
    world.post(leases, &json!({"metadata": {"name": "l"}})).await.expect(201);
    let refused = world.put(&format!("{leases}/l"), &json!({"metadata": {"name": "l"}})).await.expect(422);
    assert_eq!(
        refused.message(),
        "leases.coordination.k8s.io \"l\" is invalid: metadata.resourceVersion: Invalid value: 0: must be specified for an update"
    );
}

/// The same, however it is spelled: nothing is written, and nobody is told of a change.
#[tokio::test(start_paused = true)]
async fn another_spelling_is_no_change() {
    let world = World::new().await;
    let path = "/apis/apps/v1/namespaces/a/deployments";
    let container = json!({"name": "c", "image": "i", "resources": {"requests": {"cpu": "1"}}});
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [container]}});
    let deployment =
        json!({"metadata": {"name": "d"}, "spec": {"selector": {"matchLabels": {"a": "b"}}, "template": template}});
    let created = world.post(path, &deployment).await.expect(201);
    let mut spelled = created.json();
    spelled["spec"]["paused"] = json!(false);
    spelled["spec"]["minReadySeconds"] = json!(0);
    spelled["spec"]["template"]["spec"]["volumes"] = json!([]);
    spelled["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"] = json!("1000m");
    let put = world.put(&format!("{path}/d"), &spelled).await.expect(200);
    assert_eq!(put.json(), created.json());
}

#[tokio::test(start_paused = true)]
async fn generations_count_what_counts_for_the_kind() {
    let world = World::new().await;
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let spec = json!({"selector": {"matchLabels": {"a": "b"}}, "template": template});
    let note = json!({"metadata": {"annotations": {"x": "y"}}});
    let label = json!({"metadata": {"labels": {"x": "y"}}});
    for (plural, by_note) in [("deployments", 2), ("replicasets", 1)] {
        let path = format!("/apis/apps/v1/namespaces/a/{plural}");
        world.post(&path, &json!({"metadata": {"name": "d"}, "spec": spec})).await.expect(201);
        let noted = world.merge(&format!("{path}/d"), &note).await.expect(200);
        assert_eq!(noted.field("/metadata/generation"), by_note, "{plural}");
        let labelled = world.merge(&format!("{path}/d"), &label).await.expect(200);
        assert_eq!(labelled.field("/metadata/generation"), by_note, "{plural}");
    }
    let slices = "/apis/discovery.k8s.io/v1/namespaces/a/endpointslices";
    world.post(slices, &json!({"metadata": {"name": "s"}, "addressType": "IPv4", "endpoints": []})).await.expect(201);
    let labelled = world.merge(&format!("{slices}/s"), &label).await.expect(200);
    assert_eq!(labelled.field("/metadata/generation"), 2);
    let noted = world.merge(&format!("{slices}/s"), &note).await.expect(200);
    assert_eq!(noted.field("/metadata/generation"), 2);
}

/// What `/status` lets through of metadata differs by kind: deployments keep labels, pods keep owners.
#[tokio::test(start_paused = true)]
async fn status_keeps_what_the_kind_keeps() {
    let world = World::new().await;
    world.default_account("a").await;
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let spec = json!({"selector": {"matchLabels": {"a": "b"}}, "template": template});
    let owner = json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "o", "uid": "u"}]);
    let change = json!({"metadata": {"labels": {"x": "y"}, "ownerReferences": owner}});
    let kinds = [
        ("/apis/apps/v1/namespaces/a/deployments", spec.clone(), Value::Null, owner.clone()),
        ("/apis/apps/v1/namespaces/a/replicasets", spec, json!({"x": "y"}), owner.clone()),
        ("/api/v1/namespaces/a/pods", template["spec"].clone(), json!({"x": "y"}), Value::Null),
    ];
    for (path, spec, labels, owners) in kinds {
        world.post(path, &json!({"metadata": {"name": "d"}, "spec": spec})).await.expect(201);
        let after = world.merge(&format!("{path}/d/status"), &change).await.expect(200);
        assert_eq!(
            (after.field("/metadata/labels"), after.field("/metadata/ownerReferences")),
            (labels, owners),
            "{path}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn unknown_fields_warn_or_refuse() {
    let world = World::new().await;
    let object = json!({"metadata": {"name": "c"}, "dada": {}});
    let warned = world.post(CONFIG_MAPS, &object).await.expect(201);
    assert_eq!(warned.headers["warning"], "299 - \"unknown field \\\"dada\\\"\"");
    let strict = world.post(&format!("{CONFIG_MAPS}?fieldValidation=Strict"), &object).await.expect(400);
    assert!(strict.message().contains("unknown field \"dada\""), "{}", strict.message());
}

#[tokio::test(start_paused = true)]
async fn an_old_version_needs_todays_rights_and_writes_no_status() {
    let (world, path) = (World::new().await, "/apis/extensions/v1beta1/namespaces/a/ingresses");
    let status = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}});
    let spec = json!({"backend": {"serviceName": "s", "servicePort": 80}});
    let ingress = json!({"metadata": {"name": "i"}, "spec": spec, "status": status});
    let ann = quorate_apiserver_pki::identity::Identity::new("ann", &[]);
    assert_eq!(
        world.by(ann, Method::POST, path, &ingress).await.expect(403).message(),
        "ingresses.networking.k8s.io is forbidden: User \"ann\" cannot create resource \"ingresses\" in API group \
         \"networking.k8s.io\" in the namespace \"a\""
    );
    let created = world.post(path, &ingress).await.expect(201);
    let patched = world.merge(&format!("{path}/i"), &ingress).await.expect(200);
    for answer in [created, patched] {
        assert_eq!(answer.json().pointer("/status/loadBalancer/ingress"), None);
    }
}
