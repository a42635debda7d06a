//! Reads all that a plan depends on, from the history and from the running cluster.
//!
//! What the caller may not read stays unknown, as does an object whose conversion webhook is down. Any other failure to read
//! the running cluster ends the undo. Objects are kept as outlines.

mod successors;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::identity;
use std::sync::Arc;

use anyhow::{Context, ensure};
use futures::future::BoxFuture;
use jiff::Timestamp;
use quorate_reflector::client::{Client, Error, Resource, text};
use serde_json::Value;

use super::kinds::Kinds;
use super::mounts::{ClaimUsers, ordinal_of};
use super::object::{Wanted, is_deleting, owners, uid};
use super::outline::shrunk;
use super::past::{History, Item, Past, Subject, When};
use super::stash::Stash;
use super::timeline::Timelines;

/// Requests at a time.
pub(crate) const PARALLEL: usize = 16;
/// Objects in a page of a list. A Helm record may have a megabyte.
const PAGE_SIZE: usize = 100;
const HELM_PAGE_SIZE: usize = 16;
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
    /// That object's Namespace at the chosen time, with its other workloads, claims and owned objects.
    pub(crate) others: Vec<Wanted>,
    pub(crate) later: Timelines,
    /// The member could not say what happened after the chosen time.
    pub(crate) lacks_later: bool,
    pub(crate) live: Live,
    /// What could not be read.
    pub(crate) warnings: Vec<String>,
    pub(crate) stash: Arc<Stash>,
}

/// The running cluster. A map of options lacks what the caller may not read, and has `None` for what does not exist.
#[derive(Debug, Default)]
pub(crate) struct Live {
    /// What has the name of a wanted object today, by that object's former uid.
    pub(crate) objects: BTreeMap<String, Value>,
    /// Why that cannot be read, by the same key.
    pub(crate) unreadable: BTreeMap<String, String>,
    /// The same as `objects` for owners that are not restored.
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
    stash: Stash,
) -> BoxFuture<'a, anyhow::Result<Facts>> {
    Box::pin(async move {
        let facts = Facts { stash: Arc::new(stash), ..Facts::default() };
        let mut reader = Reader { client, history, subject, time, facts };
        let knows_namespace = reader.former().await?;

        successors::read(client, &mut reader.facts).await?;
        reader.owners(kinds).await?;
        if !subject.namespace.is_empty() {
            reader.namespace(knows_namespace).await?;
        }

        reader.later().await;
        reader.volumes().await?;
        Ok(reader.facts)
    })
}

fn is_unreadable(error: &Error) -> bool {
    error.code() == Some(403) || error.message().contains("conversion webhook for ")
}

fn permitted<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if is_unreadable(&error) => Ok(None),
        result => result.map(Some),
    }
}

/// Whether its later versions decide how it comes back.
fn has_progress(wanted: &Wanted) -> bool {
    let records_work = wanted.runs_once() || wanted.is_custom() || wanted.records_leader(&wanted.object);
    !wanted.is_transient() && (records_work || wanted.is_claim())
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
    async fn ask(&self, subject: &Subject, when: When, filter: impl Fn(&Item) -> bool + Sync) -> anyhow::Result<Past> {
        let stash = &self.facts.stash;
        self.history.ask(subject, when, &|item| filter(&item).then(|| stash.stow_item(item)).transpose()).await
    }

    /// Returns whether the whole namespace was read.
    async fn former(&mut self) -> anyhow::Result<bool> {
        let Subject { resource, namespace, name, .. } = self.subject;
        let past = self.ask(self.subject, When::At(self.time), |_| true).await?;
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
        let may_matter = |item: &Item| {
            let other = Wanted::outline_of(item);
            other.is_workload()
                || other.is_claim()
                || other.kind() == ("", "Namespace")
                || !owners(&other.object).is_empty()
        };
        match self.ask(&Subject::namespace(namespace), When::At(self.time), may_matter).await {
            Ok(past) => {
                self.facts.others = objects(past).filter(|other| other.uid() != named.uid()).collect();
                self.facts.add_data_of_named();
                Ok(true)
            }
            Err(error) => {
                self.facts.warnings.push(format!("the rest of the namespace cannot be read: {error:#}"));
                let parent = Subject::object(&NAMESPACES, "", namespace);
                let past = self.ask(&parent, When::At(self.time), |_| true).await;
                self.facts.others = objects(past.unwrap_or_default()).collect();
                Ok(false)
            }
        }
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
            live.owners.extend(found.map(|found| (text(owner, "/uid").to_owned(), found.map(shrunk))));
        }
        Ok(())
    }

    /// What `keep` makes of each object.
    async fn list<T: Send>(
        &self,
        resource: &Resource,
        labels: &str,
        keep: impl Fn(Value) -> T + Sync,
    ) -> anyhow::Result<Option<Vec<T>>> {
        let client = self.client.clone().with_page_size(if labels.is_empty() { PAGE_SIZE } else { HELM_PAGE_SIZE });
        let mut kept = Vec::new();

        let listed = client.list_each(resource, &self.subject.namespace, labels, &mut |it| kept.push(keep(it))).await;
        Ok(permitted(listed).with_context(|| format!("cannot list {}", resource.plural))?.map(|_revision| kept))
    }

    async fn namespace(&mut self, knows_former: bool) -> anyhow::Result<()> {
        self.facts.live.namespace = permitted(self.client.get(&NAMESPACES.path("", &self.subject.namespace)).await)?;
        self.facts.live.stateful_sets = self.list(&STATEFUL_SETS, "", identity).await?.unwrap_or_default();
        self.facts.live.autoscalers = self.list(&AUTOSCALERS, "", identity).await?.unwrap_or_default();
        if knows_former {
            self.facts.live.pods = self.list(&PODS, "", shrunk).await?.unwrap_or_default();
            self.facts.live.claims = self.list(&CLAIMS, "", identity).await?;
        }

        for resource in [Resource::new("v1", "secrets", "Secret"), Resource::new("v1", "configmaps", "ConfigMap")] {
            if !self.facts.wanted.iter().any(|wanted| wanted.is_helm_record() && wanted.resource.kind == resource.kind)
            {
                continue;
            }
            let records = self.list(&resource, "owner=helm", |record| self.facts.stash.stow(record)).await?;
            for object in records.context("you may not list Helm's records")? {
                self.facts.live.helm_records.push(Wanted { resource: resource.clone(), object: object? });
            }
        }
        Ok(())
    }

    /// Each question costs a replay of the log, so it is asked only if the plan depends on it.
    async fn later(&mut self) {
        let depends_on_it = |wanted: &Wanted| match self.facts.live.objects.get(wanted.uid()) {
            None => has_progress(wanted),
            Some(_) => self.facts.detached_volume(wanted).is_some(),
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
        let followed = self.facts.wanted.iter().filter(|wanted| has_progress(wanted));
        let followed: BTreeSet<(&str, &str)> = followed.map(|it| (&*it.resource.plural, it.name())).collect();
        let is_followed = |item: &Item| {
            matches!(&*item.resource, "namespaces" | "persistentvolumes")
                || followed.contains(&(&*item.resource, &*item.name))
        };

        match self.ask(subject, When::Since(self.time), is_followed).await {
            Ok(past) => self.facts.later.add(past.items),
            Err(error) => {
                self.facts.lacks_later = true;
                self.facts.warnings.push(format!("the changes after that time cannot be read: {error:#}"));
            }
        }
    }

    async fn volumes(&mut self) -> anyhow::Result<()> {
        let detached = self.facts.wanted.iter().filter_map(|wanted| self.facts.detached_volume(wanted));
        let names: BTreeSet<String> = detached.map(str::to_owned).collect();

        for name in names {
            let Some(found) = permitted(self.client.get(&VOLUMES.path("", &name)).await)? else { continue };
            if found.is_none() && self.facts.later.of(&VOLUMES, &name).is_empty() {
                let past = self.ask(&Subject::object(&VOLUMES, "", &name), When::At(self.time), |_| true).await;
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
