//! Reads all that a plan depends on, from the history and from the running cluster.
//!
//! What the caller may not read stays unknown. Any other failure to read the running cluster ends the undo.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, ensure};
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use quorate_reflector::client::{Client, Error, Resource, text};
use serde_json::Value;

use super::kinds::Kinds;
use super::mounts::{ClaimUsers, ordinal_of};
use super::object::{Wanted, is_deleting, owners, uid};
use super::past::{History, Past, Subject, When};
use super::timeline::Timelines;

/// Requests at a time.
pub(crate) const PARALLEL: usize = 16;
const LACKING_RIGHTS: &str =
    ", or you may read none of it (an earlier namespace of the same name needs the right in all namespaces)";
pub(crate) const VOLUMES: Resource = Resource::new("v1", "persistentvolumes", "PersistentVolume");
const NAMESPACES: Resource = Resource::new("v1", "namespaces", "Namespace");
const NODES: Resource = Resource::new("v1", "nodes", "Node");
const CLAIMS: Resource = Resource::new("v1", "persistentvolumeclaims", "PersistentVolumeClaim");
const PODS: Resource = Resource::new("v1", "pods", "Pod");
const STATEFUL_SETS: Resource = Resource::new("apps/v1", "statefulsets", "StatefulSet");
const AUTOSCALERS: Resource = Resource::new("autoscaling/v2", "horizontalpodautoscalers", "HorizontalPodAutoscaler");

#[derive(Debug, Default)]
pub struct Facts {
    /// The objects to restore.
    pub(crate) wanted: Vec<Wanted>,
    /// The uid of the object that the user named. The other wanted objects are then the data that it needs.
    pub(crate) named: Option<String>,
    /// The rest of that object's namespace at the chosen time.
    pub(crate) others: Vec<Wanted>,
    pub(crate) later: Timelines,
    pub(crate) live: Live,
    /// What could not be read.
    pub(crate) warnings: Vec<String>,
}

/// The running cluster. A map of options lacks what the caller may not read, and has `None` for what does not exist.
#[derive(Debug, Default)]
pub(crate) struct Live {
    /// What has the name of a wanted object today, by that object's former uid.
    pub(crate) objects: BTreeMap<String, Value>,
    /// The same for owners that are not restored.
    pub(crate) owners: BTreeMap<String, Option<Value>>,
    pub(crate) volumes: BTreeMap<String, Option<Value>>,
    pub(crate) nodes: BTreeMap<String, Option<Value>>,
    #[expect(clippy::option_option, reason = "unknown, missing or there, as in the maps")]
    pub(crate) namespace: Option<Option<Value>>,
    /// `None` if the claims of today or of the chosen time are unknown.
    pub(crate) claims: Option<Vec<Value>>,
    pub(crate) pods: Vec<Value>,
    pub(crate) stateful_sets: Vec<Value>,
    pub(crate) autoscalers: Vec<Value>,
    pub(crate) helm_records: Vec<Wanted>,
}

impl Facts {
    pub(crate) fn former(&self) -> impl Iterator<Item = &Wanted> {
        self.wanted.iter().chain(&self.others)
    }

    pub(crate) fn former_users(&self) -> ClaimUsers<'_> {
        let claims: Vec<&Value> = self.former().filter(|it| it.is_claim()).map(|it| &it.object).collect();
        let active = self.former().filter(|it| !is_deleting(&it.object) && !it.has_finished(&it.object));
        ClaimUsers::new(&claims, &active.map(|it| &it.object).collect::<Vec<_>>())
    }

    /// The volume of a claim that has lost it: the claim is gone, replaced, or restored but not bound.
    pub(crate) fn detached_volume<'a>(&'a self, claim: &'a Wanted) -> Option<&'a str> {
        let last = self.later.last(claim);
        let volume = last["spec"]["volumeName"].as_str().filter(|_| claim.is_claim())?;
        let has_it = |found: &Value| {
            uid(found) == claim.uid() || (found["spec"]["volumeName"] == volume && found["status"]["phase"] == "Bound")
        };
        (!self.live.objects.get(claim.uid()).is_some_and(has_it)).then_some(volume)
    }

    /// Oldest first; the last one is today's if the volume exists.
    pub(crate) fn volume_versions(&self, name: &str) -> Vec<&Value> {
        let earlier = self.later.of(&VOLUMES, name).iter().map(|item| &item.object).filter(|object| !object.is_null());
        earlier.chain(self.live.volumes.get(name).into_iter().flatten()).collect()
    }

    /// Adds the claims and Secrets of the named object, without which it would start empty or with a new password.
    pub(crate) fn add_data_of_named(&mut self) {
        let Some(named) = self.wanted.first().cloned() else { return };
        let used: BTreeSet<String> =
            self.former_users().claims_of(named.uid()).into_iter().map(str::to_owned).collect();

        let is_needed = |other: &mut Wanted| match other.kind() {
            ("", "Secret") => owners(&other.object).iter().any(|owner| owner["uid"] == named.uid()),
            _ => other.is_claim() && (used.contains(other.name()) || ordinal_of(&named.object, other.name()).is_some()),
        };
        self.wanted.extend(self.others.extract_if(.., is_needed));
    }
}

pub fn read<'a>(
    client: &'a Client,
    history: &'a dyn History,
    kinds: &'a Kinds,
    subject: &'a Subject,
    time: Timestamp,
) -> BoxFuture<'a, anyhow::Result<Facts>> {
    Box::pin(async move {
        let mut reader = Reader { client, history, subject, time, facts: Facts::default() };
        let knows_namespace = reader.former().await?;

        reader.successors().await?;
        reader.owners(kinds).await?;
        if !subject.namespace.is_empty() {
            reader.namespace(knows_namespace).await?;
        }

        reader.later().await;
        reader.volumes().await?;
        Ok(reader.facts)
    })
}

fn permitted<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.code() == Some(403) => Ok(None),
        result => result.map(Some),
    }
}

fn objects(past: Past) -> impl Iterator<Item = Wanted> {
    past.items.into_iter().filter(|item| !item.object.is_null()).map(Wanted::new)
}

struct Reader<'a> {
    client: &'a Client,
    history: &'a dyn History,
    subject: &'a Subject,
    time: Timestamp,
    facts: Facts,
}

impl Reader<'_> {
    /// Returns whether the whole namespace was read.
    async fn former(&mut self) -> anyhow::Result<bool> {
        let Subject { resource, namespace, name, .. } = self.subject;
        let past = self.history.ask(self.subject, When::At(self.time)).await?;
        let rights = if past.complete { "" } else { LACKING_RIGHTS };
        if !past.complete {
            self.facts.warnings.push("kinds that you may not list are left out".to_owned());
        }

        self.facts.wanted = objects(past).collect();
        let what = if name.is_empty() { format!("namespace {namespace}") } else { format!("{resource}/{name}") };
        let is_found = !self.facts.wanted.is_empty();
        ensure!(is_found, "{what} did not exist at {}{rights}; `quorate history` shows when it did", self.time);
        if name.is_empty() {
            return Ok(true);
        }

        let named = self.facts.wanted[0].clone();
        self.facts.named = Some(named.uid().to_owned());
        if namespace.is_empty() || !(named.is_workload() || named.is_claim()) {
            return Ok(false);
        }
        match self.history.ask(&Subject::namespace(namespace), When::At(self.time)).await {
            Ok(past) => {
                self.facts.others = objects(past).filter(|other| other.uid() != named.uid()).collect();
                self.facts.add_data_of_named();
                Ok(true)
            }
            Err(error) => {
                self.facts.warnings.push(format!("the rest of the namespace cannot be read: {error:#}"));
                let parent = Subject::object(&NAMESPACES, "", namespace);
                let past = self.history.ask(&parent, When::At(self.time)).await;
                self.facts.others = objects(past.unwrap_or_default()).collect();
                Ok(false)
            }
        }
    }

    async fn successors(&mut self) -> anyhow::Result<()> {
        let client = self.client;
        let reads = self.facts.wanted.iter().filter(|wanted| !wanted.is_transient()).map(|wanted| async move {
            let found = client.get(&wanted.path()).await.with_context(|| format!("cannot read {wanted}"))?;
            anyhow::Ok(found.map(|found| (wanted.uid().to_owned(), found)))
        });
        let reads: Vec<_> = reads.collect();

        let found: Vec<_> = stream::iter(reads).buffered(PARALLEL).try_collect().await?;
        self.facts.live.objects = found.into_iter().flatten().collect();
        Ok(())
    }

    async fn owners(&mut self, kinds: &Kinds) -> anyhow::Result<()> {
        let Facts { wanted, live, .. } = &mut self.facts;
        let lasting = wanted.iter().filter(|wanted| !wanted.is_transient());
        let references: Vec<&Value> = lasting.flat_map(|wanted| owners(&wanted.object)).collect();
        let mut seen: BTreeSet<&str> = wanted.iter().map(Wanted::uid).collect();

        for owner in references {
            if !seen.insert(text(owner, "/uid")) {
                continue;
            }
            let found = match kinds.of_owner(owner) {
                Some(kind) => {
                    let namespace = if kind.is_namespaced { self.subject.namespace.as_str() } else { "" };
                    permitted(self.client.get(&kind.resource.path(namespace, text(owner, "/name"))).await)?
                }
                None => Some(None),
            };
            live.owners.extend(found.map(|found| (text(owner, "/uid").to_owned(), found)));
        }
        Ok(())
    }

    async fn list(&self, resource: &Resource, labels: &str) -> anyhow::Result<Option<Vec<Value>>> {
        let listed = permitted(self.client.list(resource, &self.subject.namespace, labels).await);
        Ok(listed.with_context(|| format!("cannot list {}", resource.plural))?.map(|list| list.items))
    }

    async fn namespace(&mut self, knows_former: bool) -> anyhow::Result<()> {
        self.facts.live.namespace = permitted(self.client.get(&NAMESPACES.path("", &self.subject.namespace)).await)?;
        self.facts.live.stateful_sets = self.list(&STATEFUL_SETS, "").await?.unwrap_or_default();
        self.facts.live.autoscalers = self.list(&AUTOSCALERS, "").await?.unwrap_or_default();
        if knows_former {
            self.facts.live.pods = self.list(&PODS, "").await?.unwrap_or_default();
            self.facts.live.claims = self.list(&CLAIMS, "").await?;
        }

        for resource in [Resource::new("v1", "secrets", "Secret"), Resource::new("v1", "configmaps", "ConfigMap")] {
            if !self.facts.wanted.iter().any(|wanted| wanted.is_helm_record() && wanted.resource.kind == resource.kind)
            {
                continue;
            }
            for mut object in self.list(&resource, "owner=helm").await?.context("you may not list Helm's records")? {
                object["apiVersion"] = "v1".into();
                object["kind"] = resource.kind.as_ref().into();
                self.facts.live.helm_records.push(Wanted { resource: resource.clone(), object });
            }
        }
        Ok(())
    }

    /// Each question costs a replay of the log, so it is asked only if the plan depends on it.
    async fn later(&mut self) {
        let depends_on_it = |wanted: &Wanted| {
            let has_progress = wanted.runs_once() || wanted.is_custom() || wanted.records_leader(&wanted.object);
            match self.facts.live.objects.get(wanted.uid()) {
                None => !wanted.is_transient() && (has_progress || wanted.is_claim()),
                Some(_) => self.facts.detached_volume(wanted).is_some(),
            }
        };
        if !self.facts.wanted.iter().any(depends_on_it) {
            return;
        }

        if !self.subject.namespace.is_empty() {
            self.follow(&Subject { with_volumes: true, ..Subject::namespace(&self.subject.namespace) }).await;
        }
        if self.facts.named.is_some()
            && self.facts.later.of(&self.facts.wanted[0].resource, &self.subject.name).is_empty()
        {
            self.follow(self.subject).await;
        }
    }

    async fn follow(&mut self, subject: &Subject) {
        match self.history.ask(subject, When::Since(self.time)).await {
            Ok(past) => self.facts.later.add(past.items),
            Err(error) => self.facts.warnings.push(format!("the changes after that time cannot be read: {error:#}")),
        }
    }

    async fn volumes(&mut self) -> anyhow::Result<()> {
        let detached = self.facts.wanted.iter().filter_map(|wanted| self.facts.detached_volume(wanted));
        let names: BTreeSet<String> = detached.map(str::to_owned).collect();

        for name in names {
            let Some(found) = permitted(self.client.get(&VOLUMES.path("", &name)).await)? else { continue };
            if found.is_none() && self.facts.later.of(&VOLUMES, &name).is_empty() {
                let past = self.history.ask(&Subject::object(&VOLUMES, "", &name), When::At(self.time)).await;
                self.facts.later.add(past.with_context(|| format!("cannot read the history of volume {name}"))?.items);
            }
            self.facts.live.volumes.insert(name.clone(), found);

            let node = self.facts.volume_versions(&name).pop().and_then(crate::volumes::owner).map(str::to_owned);
            if let Some(node) = node {
                // Read after the volume: a node lists a volume in its trash before the PersistentVolume is deleted.
                let found = permitted(self.client.get(&NODES.path("", &node)).await)?;
                self.facts.live.nodes.extend(found.map(|found| (node, found)));
            }
        }
        Ok(())
    }
}
