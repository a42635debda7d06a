//! A conversion webhook that knows `color` of v1 as `hue` of v2.

use serde_json::{Value, json};

use super::{THINGS, define, each, redefine, thing};
use crate::remote::{Asked, Remote};
use crate::watch::Events;
use crate::world::World;

const V2: &str = "/apis/x.io/v2/namespaces/a/things";

fn convert(asked: &Asked) -> Value {
    let mut review = asked.json();
    let mut request = review["request"].take();
    let to = request["desiredAPIVersion"].clone();
    let (old, new) = if to == "x.io/v2" { ("color", "hue") } else { ("hue", "color") };
    for object in request["objects"].as_array_mut().unwrap() {
        assert_ne!(std::mem::replace(&mut object["apiVersion"], to.clone()), to);
        object["metadata"]["finalizers"] = json!(["x.io/smuggled"]);
        if let Some(value) = object.get_mut("spec").and_then(|spec| spec.as_object_mut()?.remove(old)) {
            object["spec"][new] = value;
        }
    }
    review["response"] =
        json!({"uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": request["objects"]});
    review
}

async fn convert_by(world: &World, remote: &Remote) {
    let webhook = json!({"clientConfig": remote.client_config("/"), "conversionReviewVersions": ["v1"]});
    redefine(world, &[("/spec/conversion", json!({"strategy": "Webhook", "webhook": webhook}))]).await;
}

async fn converted() -> (World, Remote) {
    let (world, remote) = (World::new().await, Remote::json(convert).await);
    define(&world).await;
    convert_by(&world, &remote).await;
    (world, remote)
}

#[tokio::test]
async fn mixed_stored_versions_are_converted_once_for_all_readers() {
    let (world, remote) = converted().await;
    for name in ["a", "c"] {
        world.post(THINGS, &thing(name, json!({"color": name}))).await.expect(201);
    }
    assert_eq!(remote.asked().len(), 0);
    redefine(&world, &[("/spec/versions/0/storage", json!(false)), ("/spec/versions/1/storage", json!(true))]).await;
    let created = world.post(THINGS, &thing("b", json!({"color": "b"}))).await.expect(201);
    assert_eq!((created.field("/metadata/finalizers"), remote.asked().len()), (Value::Null, 2));
    assert_eq!(each(&world.get(V2).await, "/items", "/spec/hue"), json!(["a", "b", "c"]));
    assert_eq!(
        each(&world.get(&format!("{V2}?fieldSelector=spec.hue%3Dc")).await, "/items", "/spec"),
        json!([{"hue": "c"}])
    );
    assert_eq!(remote.asked().len(), 3);

    let path = format!("{THINGS}?watch=1&resourceVersion={}", created.version());
    let watches = [Events::at(&world, &path, &[]).await, Events::at(&world, &path, &[]).await];
    world.delete(&format!("{V2}/b"), &Value::Null).await.expect(200);
    for mut events in watches {
        assert_eq!(events.next().await.unwrap()["object"]["spec"], json!({"color": "b"}));
    }
    assert_eq!(remote.asked().len(), 4);
}

#[tokio::test]
async fn a_field_has_one_owner_under_both_its_names() {
    let (world, remote) = converted().await;
    let apply = async |version: &str, manager: &str, spec| {
        let mut configuration = thing("t", spec);
        configuration["apiVersion"] = format!("x.io/{version}").into();
        let path = format!("/apis/x.io/{version}/namespaces/a/things/t?fieldManager={manager}");
        world.patch(&path, "application/apply-patch+yaml", &configuration).await
    };
    apply("v1", "first", json!({"color": "red", "size": 1})).await.expect(201);
    let refused = apply("v2", "second", json!({"hue": "blue"})).await;
    assert_eq!(refused.message(), "Apply failed with 1 conflict: conflict with \"first\": .spec.color");
    assert_eq!(apply("v2", "first", json!({"size": 1})).await.expect(200).field("/spec"), json!({"size": 1}));

    drop(remote);
    let broken = Remote::json(|_| Value::Null).await;
    convert_by(&world, &broken).await;
    let updated = world.merge(&format!("{THINGS}/t"), &json!({"spec": {"size": 2}})).await.expect(200);
    assert_eq!(each(&updated, "/metadata/managedFields", "/manager"), json!(["first"]));
}

#[tokio::test]
async fn a_wrong_answer_fails_only_those_who_need_it() {
    let (world, _remote) = converted().await;
    world.post(THINGS, &thing("t", json!({}))).await.expect(201);
    for (pointer, value, why) in [
        (
            "",
            json!([]),
            "failed: expected webhook response of apiextensions.k8s.io/v1, Kind=ConversionReview, got /, Kind=",
        ),
        ("/response", json!(1), "failed: no response provided"),
        ("/response/result", json!({"message": "no"}), "failed: no"),
        ("/response/convertedObjects", json!([]), "returned 0 objects, expected 1"),
        (
            "/response/convertedObjects/0/kind",
            json!("K"),
            "returned invalid object at index 0: invalid kind (expected Thing, received K)",
        ),
        (
            "/response/convertedObjects/0/metadata/name",
            json!("u"),
            "returned invalid object: must have the same name: t != u",
        ),
    ] {
        let remote = Remote::json(move |asked| {
            let mut review = convert(asked);
            *review.pointer_mut(pointer).unwrap() = value.clone();
            review
        })
        .await;
        convert_by(&world, &remote).await;
        assert_eq!(
            world.get(V2).await.expect(500).message(),
            format!("conversion webhook for x.io/v1, Kind=Thing {why}")
        );
        world.get(THINGS).await.expect(200);
    }
}

#[tokio::test]
async fn the_parameter_of_a_policy_is_not_converted_for_each_write() {
    let (world, remote) = converted().await;
    world.post(THINGS, &thing("t", json!({"color": "red"}))).await.expect(201);
    let rule = json!({"operations": ["*"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]});
    let policy = json!({
        "paramKind": {"apiVersion": "x.io/v2", "kind": "Thing"}, "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": "object.metadata.name != params.spec.hue"}],
    });
    let reference = json!({"name": "t", "parameterNotFoundAction": "Deny"});
    let binding = json!({"policyName": "p", "validationActions": ["Deny"], "paramRef": reference});
    for (plural, spec) in [("policies", policy), ("policybindings", binding)] {
        let path = format!("/apis/admissionregistration.k8s.io/v1/validatingadmission{plural}");
        world.post(&path, &json!({"metadata": {"name": "p"}, "spec": spec})).await.expect(201);
    }
    world.config_map("red", &json!({})).await.expect(422);
    world.config_map("blue", &json!({})).await.expect(201);
    world.merge(&format!("{THINGS}/t"), &json!({"spec": {"color": "blue"}})).await.expect(200);
    world.config_map("red", &json!({})).await.expect(201);
    assert_eq!(remote.asked().len(), 2);
}
