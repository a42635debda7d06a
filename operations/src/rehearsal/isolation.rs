//! Removes from a rehearsal the objects that lead to production, and restricts pods to the chosen namespaces.
//!
//! Every step can be repeated, and a key of the store records that all are done.

use std::collections::BTreeSet;

use anyhow::Context;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_api::quorate::network::WIREGUARD_PEERS_ANNOTATION;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_server::server::Server;
use quorate_raft_store::{Consistency, Op, Transaction};
use quorate_reflector::client::{Client, Request, Resource, items, text};
use serde_json::{Value, json};

use super::LABEL;

const DONE_KEY: &str = "local/-/rehearsal/isolated";
const NAME: &str = "quorate-rehearsal";
/// Does not exist; clients see it in the error.
const NO_SERVICE: &str = "a-rehearsal-calls-no-webhook-of-production";
/// No restored webhook is called, and no restored policy can object.
const GROUPS: [&str; 2] = ["system:masters", "quorate:break-glass"];
const PARALLEL_REQUESTS: usize = 16;
const ADMISSION: &str = "admissionregistration.k8s.io/v1";

type Namespaces = BTreeSet<String>;
type Rule = fn(&Value, &Namespaces) -> Option<Change>;

#[derive(Debug, PartialEq)]
enum Change {
    Patch(Value),
    Delete,
}

const RULES: [(Resource, Rule); 9] = [
    (Resource::new("apiextensions.k8s.io/v1", "customresourcedefinitions", "CustomResourceDefinition"), conversion),
    (Resource::new(ADMISSION, "mutatingwebhookconfigurations", "MutatingWebhookConfiguration"), webhooks),
    (Resource::new(ADMISSION, "validatingwebhookconfigurations", "ValidatingWebhookConfiguration"), webhooks),
    (Resource::new("apiregistration.k8s.io/v1", "apiservices", "APIService"), api_service),
    (Resource::new("v1", "namespaces", "Namespace"), namespace),
    (Resource::new("v1", "pods", "Pod"), pod),
    (Resource::new("v1", "nodes", "Node"), |_, _| Some(Change::Delete)),
    (Resource::new("storage.k8s.io/v1", "volumeattachments", "VolumeAttachment"), |_, _| Some(Change::Delete)),
    (Resource::new("discovery.k8s.io/v1", "endpointslices", "EndpointSlice"), endpoint_slice),
];

pub(super) async fn run(server: &Server, chosen: &Namespaces) -> anyhow::Result<()> {
    let store = server.storage().store();
    let done = store.get(DONE_KEY, Consistency::Linearizable).await?.0;
    let cluster = store.status().cluster_id.context("the cluster has no id yet")?;

    let identity = Identity::new("system:quorate-rehearsal", &GROUPS).authenticated();
    let client = Client::new(kube::Client::new(server.in_process(identity, None), "default"), server.env().clone());
    for (plural, object) in policy() {
        client.apply(&format!("/apis/{ADMISSION}/{plural}/{NAME}"), NAME, &object).await?;
    }
    if done.is_some_and(|done| done.value == cluster) {
        return Ok(());
    }

    for (resource, rule) in RULES {
        enforce(&client, &resource, rule, chosen).await.with_context(|| resource.collection(""))?;
    }
    for name in chosen {
        if client.get(&format!("/api/v1/namespaces/{name}")).await?.is_none() {
            tracing::error!("--rehearsal-namespaces: the backup has no namespace {name}");
        }
    }

    let mark = Op::Put { key: DONE_KEY.into(), value: cluster.into(), ttl: None };
    store.commit(Transaction { then: vec![mark], ..Transaction::default() }).await?;
    Ok(())
}

async fn enforce(client: &Client, resource: &Resource, rule: Rule, chosen: &Namespaces) -> anyhow::Result<()> {
    let mut planned = Vec::new();
    let mut plan =
        |object: Value| planned.extend(rule(&object, chosen).map(|change| requests(resource, &object, change)));
    client.list_each(resource, "", "", &mut plan).await?;

    let send = |requests: Vec<Request>| async move {
        for request in requests {
            match client.request(&request).await {
                Err(error) if !error.is_not_found() => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    };
    Ok(stream::iter(planned).map(Ok).try_for_each_concurrent(PARALLEL_REQUESTS, send).await?)
}

/// Finalizers go first: their controllers would release production's machines and disks, or count a Job's pod as failed.
fn requests(resource: &Resource, object: &Value, change: Change) -> Vec<Request> {
    let path = resource.path(text(object, "/metadata/namespace"), text(object, "/metadata/name"));
    let delete = Request::delete(&path, &json!({"apiVersion": "v1", "kind": "DeleteOptions", "gracePeriodSeconds": 0}));

    match change {
        Change::Patch(patch) => vec![Request::merge_patch(&path, &patch)],
        Change::Delete if items(object, "/metadata/finalizers").is_empty() => vec![delete],
        Change::Delete => vec![Request::merge_patch(&path, &json!({"metadata": {"finalizers": null}})), delete],
    }
}

/// A webhook with a URL is production's, and one whose pods do not run would refuse every write.
fn webhooks(configuration: &Value, chosen: &Namespaces) -> Option<Change> {
    let all = items(configuration, "/webhooks");
    let kept: Vec<&Value> =
        all.iter().filter(|hook| chosen.contains(text(hook, "/clientConfig/service/namespace"))).collect();

    (kept.len() < all.len()).then(|| Change::Patch(json!({"webhooks": kept})))
}

/// Conversions then fail. Without a webhook they would succeed, and pass off one version's fields as another's.
fn conversion(definition: &Value, chosen: &Namespaces) -> Option<Change> {
    let target = definition.pointer("/spec/conversion/webhook/clientConfig")?;
    let nowhere = json!({"url": null, "service": {"namespace": "kube-system", "name": NO_SERVICE, "path": null}});

    (!chosen.contains(text(target, "/service/namespace")))
        .then(|| Change::Patch(json!({"spec": {"conversion": {"webhook": {"clientConfig": nowhere}}}})))
}

/// Its server is production's, or does not run and would keep every namespace from being deleted.
fn api_service(api: &Value, chosen: &Namespaces) -> Option<Change> {
    let namespace = api["spec"]["service"]["namespace"].as_str()?;

    (!chosen.contains(namespace)).then_some(Change::Delete)
}

/// A label that comes from the backup counts for nothing.
fn namespace(namespace: &Value, chosen: &Namespaces) -> Option<Change> {
    let wanted = json!(chosen.contains(text(namespace, "/metadata/name")).then_some("run"));

    (namespace["metadata"]["labels"][LABEL] != wanted)
        .then(|| Change::Patch(json!({"metadata": {"labels": {LABEL: wanted}}})))
}

/// A node of the same name would start a bound pod. In a chosen namespace, one that no controller replaces stays for that.
fn pod(pod: &Value, chosen: &Namespaces) -> Option<Change> {
    let has_finished = matches!(text(pod, "/status/phase"), "Succeeded" | "Failed");
    let is_bare = items(pod, "/metadata/ownerReferences").iter().all(|owner| owner["controller"] != true);
    let stays = has_finished || (is_bare && chosen.contains(text(pod, "/metadata/namespace")));

    (!stays).then_some(Change::Delete)
}

/// The addresses of production's pods, the endpoints in other member clusters of a federation, and the tunnels to them.
fn endpoint_slice(slice: &Value, _chosen: &Namespaces) -> Option<Change> {
    let manager = slice["metadata"]["labels"]["endpointslice.kubernetes.io/managed-by"].as_str();
    let is_derived = matches!(manager, Some("endpointslice-controller.k8s.io" | "quorate-federation-services"));
    let has_tunnels = slice["metadata"]["annotations"][WIREGUARD_PEERS_ANNOTATION].is_string();

    (is_derived || has_tunnels).then_some(Change::Delete)
}

fn policy() -> [(&'static str, Value); 2] {
    let object = |kind: &str, spec: Value| json!({"apiVersion": ADMISSION, "kind": kind, "metadata": {"name": NAME}, "spec": spec});
    let message = format!("this cluster is a rehearsal: pods start only in namespaces with the label {LABEL}=run");
    let policy = json!({
        "matchConstraints": {
            "namespaceSelector": {"matchExpressions": [{"key": LABEL, "operator": "NotIn", "values": ["run"]}]},
            "resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}],
        },
        "validations": [{"expression": "false", "reason": "Forbidden", "message": message}],
    });
    let binding = json!({"policyName": NAME, "validationActions": ["Deny"]});

    [
        ("validatingadmissionpolicies", object("ValidatingAdmissionPolicy", policy)),
        ("validatingadmissionpolicybindings", object("ValidatingAdmissionPolicyBinding", binding)),
    ]
}
