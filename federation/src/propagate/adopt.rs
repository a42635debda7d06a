//! Turns the objects of a member's namespace into templates on the hub. Behind `quorate federation adopt`.
//!
//! It only reads the member, with the caller's own rights there. The templates have no effect until the caller writes
//! their Placement, so an import that fails halfway changes nothing that runs, and can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};

use super::kinds::{self, DEFINITIONS, Kind, ObjectKey};
use super::rollout::Error;
use super::template::{POD_SECURITY, Template, remove};
use super::{LOCAL_LABEL, MANAGED_LABEL, claims, render, usage};
use crate::client::{self, Client, Resource, items, text};
use crate::cluster::CLUSTERS;
use crate::placement::behaviour::is_token_secret;
use crate::placement::decide::listed;
use crate::placement::policy::Policy;
use crate::placement::{CLUSTER_PLACEMENTS, PLACEMENTS};

const NAMESPACES: Resource = Resource::new("v1", "namespaces", "Namespace");
/// Without it, the first `kubectl apply` on the hub would remove no field.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Prefixes of the annotations that a cluster's controllers write, and that the hub must not hold to their present values.
const CLUSTER_ANNOTATIONS: [&str; 6] = [
    "pv.kubernetes.io/",
    "volume.kubernetes.io/",
    "volume.beta.kubernetes.io/storage-provisioner",
    "deprecated.daemonset.template.generation",
    "cloud.google.com/neg-status",
    "rollout.argoproj.io/revision",
];

/// A member's API through the hub, which impersonates the caller there.
pub(super) fn member_client(hub: &Client, cluster: &str) -> Client {
    client::below(hub, format!("{}/proxy", CLUSTERS.path("", cluster))).repeating()
}

#[derive(Debug, Default)]
pub struct Import {
    /// The templates that the hub lacks, in the order of their creation.
    missing: Vec<Template>,
    /// Object, action and details.
    pub rows: Vec<[String; 3]>,
}

impl Import {
    /// Writes nothing. Refuses if the hub has anything that would change what runs in the member.
    pub async fn plan(hub: &Client, cluster: &str, namespace: &str) -> Result<Self, Error> {
        let objects = Box::pin(read(&member_client(hub, cluster), namespace)).await?;
        let Some((own, _)) = objects.iter().find(|(template, _)| template.key.is_namespace()) else {
            return Err(Error::Refused(format!("{cluster} has no namespace {namespace:?} that can be placed")));
        };
        let on_hub = Box::pin(read(hub, namespace)).await?;
        let find = |key: &ObjectKey| on_hub.iter().map(|(template, _)| template).find(|it| it.key == *key);
        refuse_if_placed(hub, find(&own.key).unwrap_or(own)).await?;

        let last_applied = objects.iter().filter_map(|(template, object)| {
            Some((template.key.clone(), object["metadata"]["annotations"].get(LAST_APPLIED)?.clone()))
        });
        let mut last_applied: BTreeMap<_, _> = last_applied.collect();

        let mut import = Self::default();
        let templates = import.select(objects);
        let mut collisions = Vec::new();
        for (existing, object) in &on_hub {
            match templates.iter().find(|template| template.key == existing.key) {
                Some(new) if new.key.is_namespace() || is_equivalent(existing, new) => {}
                None if !items(object, "/metadata/ownerReferences").is_empty() => {}
                _ => collisions.push(existing.key.to_string()),
            }
        }
        if !collisions.is_empty() {
            return Err(Error::Refused(format!(
                "the hub's {} would change what runs in {cluster}; delete that on the hub, or send it with \
                 `quorate federation place {namespace} --clusters {cluster} --adopt`",
                listed(collisions, ", ")
            )));
        }

        let definitions: BTreeSet<_> = templates.iter().filter_map(|it| it.kind.definition.as_ref()).collect();
        for name in definitions {
            if hub.get(&DEFINITIONS.path("", name)).await?.is_none() {
                return Err(Error::Refused(format!(
                    "the hub lacks the CustomResourceDefinition {name}; create it there, or label its objects {LOCAL_LABEL}=true"
                )));
            }
        }

        import.missing = templates.into_iter().filter(|template| find(&template.key).is_none()).collect();
        for template in &mut import.missing {
            let annotations = &mut template.body["metadata"]["annotations"];
            annotations[render::IMPORTED] = json!("true");
            if let Some(manifest) = last_applied.remove(&template.key) {
                annotations[LAST_APPLIED] = manifest;
            }
        }
        // These would default or refuse the objects that follow them.
        import.missing.sort_by_key(|template| matches!(&*template.kind.id, kinds::QUOTA | "limitrange"));
        Ok(import)
    }

    /// Keeps what users have written, and lists the rest unless an owner accounts for it.
    fn select(&mut self, mut objects: Vec<(Template, Value)>) -> Vec<Template> {
        objects.retain(|(template, object)| {
            template.key.is_namespace() || items(object, "/metadata/ownerReferences").is_empty()
        });
        let mounted = objects.iter().flat_map(|(it, _)| usage::mounted_claims(&it.kind.id, &it.body));
        let mut mounted: BTreeSet<String> = mounted.map(str::to_owned).collect();
        for (set, _) in objects.iter().filter(|(it, _)| &*it.kind.id == kinds::STATEFUL_SET) {
            mounted.retain(|claim| !claims::is_claim_of(claim, &set.key.name));
        }

        let mut templates = Vec::new();
        for (mut template, object) in objects {
            let metadata = &object["metadata"];
            let reason = match &*template.kind.id {
                kinds::NAMESPACE => "",
                _ if metadata["labels"][MANAGED_LABEL].is_string() => "a hub manages it",
                "pod" | "job.batch" => "it runs once",
                kinds::CLAIM if !mounted.contains(&*template.key.name) => "it stays with its volume",
                "secret"
                    if is_token_secret(&object)
                        || metadata["annotations"]["cert-manager.io/certificate-name"].is_string() =>
                {
                    "the cluster issues it"
                }
                _ => "",
            };
            let action = if reason.is_empty() { "adopt" } else { "leave" };
            self.rows.push([template.key.to_string(), action.to_owned(), reason.to_owned()]);

            if reason.is_empty() {
                remove_cluster_state(&mut template, &object);
                templates.push(template);
            }
        }
        templates
    }

    /// Creates the templates.
    pub async fn perform(&self, hub: &Client) -> Result<(), Error> {
        for Template { key, kind, body, .. } in &self.missing {
            let result = if key.is_default_account() {
                hub.apply(&kind.path(key), "quorate", body).await
            } else {
                hub.create(&kind.resource.collection(if kind.namespaced { &key.namespace } else { "" }), body).await
            };
            result.map_err(|error| Error::Refused(format!("cannot create {key} on the hub: {error}; nothing is adopted, so correct that and repeat the command")))?;
        }
        Ok(())
    }
}

fn is_equivalent(left: &Template, right: &Template) -> bool {
    let content = |template: &Template| {
        let mut body = template.body.clone();
        remove(&mut body, "/metadata");
        body
    };
    content(left) == content(right) && render::contains(&left.body["metadata"], &right.body["metadata"])
}

fn remove_cluster_state(template: &mut Template, object: &Value) {
    if &*template.kind.id == kinds::CLAIM {
        remove(&mut template.body, "/spec/volumeName");
    }

    let metadata = &mut template.body["metadata"];
    if let Some(annotations) = metadata["annotations"].as_object_mut() {
        annotations
            .retain(|name, _| !CLUSTER_ANNOTATIONS.iter().chain(&render::ANNOTATIONS).any(|it| name.starts_with(it)));
    }
    if let Some(labels) = metadata["labels"].as_object_mut() {
        labels.retain(|name, _| {
            name != MANAGED_LABEL && (name != POD_SECURITY || object["metadata"]["labels"][name].is_string())
        });
    }
}

/// The Namespace and whatever in it can be a template, each with the whole object.
async fn read(cluster: &Client, namespace: &str) -> Result<Vec<(Template, Value)>, Error> {
    let Some(own) = cluster.get(&NAMESPACES.path("", namespace)).await? else { return Ok(Vec::new()) };
    let definitions = cluster.list(&DEFINITIONS, "", "").await?.items;

    let mut found = Vec::new();
    for kind in definitions.iter().filter_map(Kind::custom).chain(Kind::built_in()).map(Arc::new) {
        let objects = match &*kind.id {
            kinds::NAMESPACE => vec![own.clone()],
            _ if !kind.namespaced => continue,
            _ => match cluster.list(&kind.resource, namespace, "").await {
                Err(error) if error.is_not_found() => continue,
                list => list?.items,
            },
        };
        for mut object in objects {
            object["apiVersion"] = json!(kind.resource.api_version);
            object["kind"] = json!(kind.resource.kind);
            found.extend(Template::new(&kind, &object).map(|template| (template, object)));
        }
    }
    found.sort_by(|left, right| left.0.key.cmp(&right.0.key));
    Ok(found)
}

/// A policy that covers the namespace would copy each template as soon as it is created.
async fn refuse_if_placed(hub: &Client, namespace: &Template) -> Result<(), Error> {
    let name = text(&namespace.body, "/metadata/name");
    let mut policies = hub.list(&PLACEMENTS, name, "").await?.items;
    policies.extend(hub.list(&CLUSTER_PLACEMENTS, "", "").await?.items);

    match policies.iter().map(Policy::parse).find(|it| it.name.namespace == name || it.covers(Some(&namespace.body))) {
        Some(policy) => Err(Error::Refused(format!(
            "{} already places {name}; set its spec.adopt, and apply the manifests to the hub",
            policy.name
        ))),
        None => Ok(()),
    }
}
