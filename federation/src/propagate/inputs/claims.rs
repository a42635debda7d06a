//! Finds out which copies a member's claims depend on.
//!
//! Only the member knows: an operator's claims are not on the hub. A watch keeps the planner informed, so that it knows
//! before a cluster is lost, and each deletion that no user asked for looks once more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_env::Backoff;
use serde::Deserialize;
use serde_json::Value;

use super::kinds::{self, DEFINITIONS, ObjectKey, within};
use super::marks;
use crate::client::{Client, Error, Resource, items, text};
use crate::object::{self, Meta, Reference};
use crate::propagate::decisions::render;
use crate::propagate::link::{Link, Observed, digest};
use crate::propagate::{Catalog, MANAGED_LABEL, RETRY_MAX, RETRY_MIN};
use crate::watcher::{self, Event, Source};

pub(crate) const CLAIMS: Resource = Resource::new("v1", "persistentvolumeclaims", "PersistentVolumeClaim");
const VOLUMES: Resource = Resource::new("v1", "persistentvolumes", "PersistentVolume");
const NAMESPACES: Resource = Resource::new("v1", "namespaces", "Namespace");
const STATEFUL_SETS: Resource = Resource::new("apps/v1", "statefulsets", "StatefulSet");
/// The least time between two rounds of inspections, so that a burst of claims costs few lists.
const INSPECTION_INTERVAL: Duration = Duration::from_millis(100);

/// The claims of one namespace in one member. The namespace "" stands for all claims and volumes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Holdings {
    pub names: BTreeSet<String>,
    /// Those of them that are the hub's copies.
    pub copies: BTreeSet<String>,
    /// The UIDs of the objects whose deletion makes the garbage collector delete a claim.
    pub owners: BTreeSet<String>,
    /// Those of them that own the claim through a pod, so that stopping them deletes it too.
    pub pod_owners: BTreeSet<String>,
    /// The UIDs of the owners of StatefulSets that have claims.
    pub operators: BTreeSet<String>,
    /// The names and label values of the claims that nothing accounts for.
    pub unexplained: BTreeSet<String>,
}

impl Holdings {
    /// Whether deleting the copy could delete a claim. An operator needs no owner reference for that, so a custom
    /// resource also counts if an unexplained claim is named after it, or could be what its finalizer is for.
    pub(crate) fn depend_on(&self, key: &ObjectKey, is_custom: bool, copy: &Observed) -> bool {
        let word = format!("-{}-", key.name);
        let is_suspect = |text: &String| copy.marks.has_finalizers || format!("-{text}-").contains(&word);
        let is_operated = || self.operators.contains(&*copy.uid) || self.unexplained.iter().any(is_suspect);
        (self.owners.contains(&*copy.uid) || is_custom && !copy.marks.runs_no_pods && is_operated())
            && !quorate_env::bugs::happens("move-deletes-claim-owner")
    }

    /// Whether a StatefulSet of this name has left claims.
    pub(crate) fn are_left_by(&self, set: &str) -> bool {
        self.names.iter().any(|claim| is_claim_of(claim, set))
    }
}

/// Whether the claim is named like those of this StatefulSet.
pub(crate) fn is_claim_of(claim: &str, set: &str) -> bool {
    without_ordinal(claim).is_some_and(|stem| stem.ends_with(&format!("-{set}")))
}

/// The bound claims of a namespace, each with whether the hub created it.
pub(crate) type BoundClaims = BTreeMap<String, bool>;

/// The claim's value in [`BoundClaims`], if it is bound.
pub(crate) fn binding(claim: &Value) -> Option<bool> {
    let metadata = &claim["metadata"];
    let is_copy =
        metadata["labels"][MANAGED_LABEL].is_string() && metadata["annotations"][render::ORIGIN] != marks::ADOPTED;
    (claim["status"]["phase"] == "Bound").then_some(is_copy)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Seen {
    /// Of the claim's owners and labels.
    digest: u64,
    binding: Option<bool>,
}

/// A member's API, and the kinds whose paths need no discovery.
pub(crate) struct Member<'a> {
    pub rest: &'a Client,
    pub catalog: &'a Catalog,
}

fn without_ordinal(claim: &str) -> Option<&str> {
    claim.rsplit_once('-').filter(|(_, ordinal)| ordinal.parse::<u32>().is_ok()).map(|(stem, _)| stem)
}

/// What is known of one member's claims.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    /// By namespace and name. `None` until they are listed.
    seen: Option<BTreeMap<Arc<str>, BTreeMap<String, Seen>>>,
    stale: BTreeSet<Arc<str>>,
    holdings: BTreeMap<Arc<str>, Arc<Holdings>>,
}

impl Claims {
    /// `None` while it is unknown.
    pub(crate) fn of(&self, namespace: &str) -> Option<Arc<Holdings>> {
        let has_none = self.seen.as_ref().is_some_and(|seen| !seen.contains_key(namespace));
        self.holdings.get(namespace).cloned().or_else(|| has_none.then(Arc::default))
    }

    /// `None` while it is unknown.
    pub(crate) fn bound(&self, namespace: &str) -> Option<BoundClaims> {
        let claims = self.seen.as_ref()?.get(namespace).into_iter().flatten();
        Some(claims.filter_map(|(name, seen)| Some((name.clone(), seen.binding?))).collect())
    }

    pub(crate) fn is_stale(&self, namespace: &str) -> bool {
        self.stale.contains(namespace)
    }

    /// Returns whether it is news.
    pub(crate) fn record(&mut self, namespace: &Arc<str>, holdings: Arc<Holdings>) -> bool {
        let is_news = self.of(namespace).as_ref() != Some(&holdings);
        if holdings.names.is_empty() && self.seen.as_ref().is_some_and(|seen| !seen.contains_key(namespace)) {
            self.holdings.remove(namespace);
        } else {
            self.holdings.insert(Arc::clone(namespace), holdings);
        }
        is_news
    }

    fn see(&mut self, claim: &Value, exists: bool) {
        let (namespace, name): (Arc<str>, _) =
            (text(claim, "/metadata/namespace").into(), text(claim, "/metadata/name"));
        let (metadata, seen) = (&claim["metadata"], self.seen.get_or_insert_default());
        let new = exists.then(|| Seen {
            digest: digest(&format!("{}{}", metadata["ownerReferences"], metadata["labels"])),
            binding: binding(claim),
        });
        let claims = seen.entry(Arc::clone(&namespace)).or_default();
        let old = if let Some(new) = new { claims.insert(name.to_owned(), new) } else { claims.remove(name) };
        if claims.is_empty() {
            seen.remove(&namespace);
        }
        if old != new {
            self.stale.extend([namespace, "".into()]);
        }
    }
}

/// Keeps the link's [`Claims`] current until it is dropped.
pub(crate) async fn follow(link: &Link) {
    let mut sink = |event| {
        let claims = &mut link.copies.lock().claims;
        let listed = match event {
            Event::Changed(claim) => return see(link, claims, &claim, true),
            Event::Deleted(claim) => return see(link, claims, &claim, false),
            Event::Listed(listed) => listed,
            Event::Failed(error) if error.is_not_found() && claims.seen.is_none() => Vec::new(),
            Event::Failed(_) => return,
        };
        claims.seen = Some(BTreeMap::new());
        claims.stale.extend(claims.holdings.keys().cloned());
        for claim in &listed {
            claims.see(claim, true);
        }
        link.inspect.notify_one();
        link.hub.mark(|dirty| dirty.claims.extend([link.name.clone()]));
    };
    let source = Source::new(&link.rest, CLAIMS);
    tokio::join!(watcher::run(&source, &mut sink), refresh(link));
}

fn see(link: &Link, claims: &mut Claims, claim: &Value, exists: bool) {
    claims.see(claim, exists);
    // A decision may wait for this deletion, although it has no copy here.
    if !exists {
        link.hub.mark(|dirty| dirty.site(&text(claim, "/metadata/namespace").into(), &link.name));
    }
    link.inspect.notify_one();
}

async fn refresh(link: &Link) {
    let env = link.rest.env();
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX, env.random.clone());
    loop {
        link.inspect.notified().await;
        let mut failed = false;
        for namespace in take_stale(link) {
            if let Err(error) = Box::pin(inspect(link, &namespace)).await {
                tracing::debug!(%error, cluster = %link.name, %namespace, "retrying to read the owners of claims");
                link.copies.lock().claims.stale.insert(namespace);
                link.inspect.notify_one();
                failed = true;
            } else {
                // Even without news: the planner may have looked while the claims were unknown.
                link.hub.mark(|dirty| dirty.site(&namespace, &link.name));
            }
        }
        if !failed {
            backoff.reset();
        }
        env.clock.sleep(INSPECTION_INTERVAL.max(backoff.next_delay())).await;
    }
}

/// The changed namespaces that matter to the hub. The others stay stale until they get a copy.
fn take_stale(link: &Link) -> Vec<Arc<str>> {
    let catalog = Arc::clone(&link.hub.catalog.borrow());
    let copies = &mut *link.copies.lock();
    let (entries, claims) = (&copies.entries, &mut copies.claims);
    let is_custom = |key: &ObjectKey| catalog.get(&key.kind).is_some_and(|kind| kind.definition.is_some());
    let mut due = Vec::new();
    claims.stale.retain(|namespace| {
        let matters = claims.holdings.contains_key(namespace) && !namespace.is_empty()
            || within(entries, namespace).any(|(key, _)| !namespace.is_empty() || is_custom(key));
        due.extend(matters.then(|| Arc::clone(namespace)));
        !matters && (namespace.is_empty() || claims.seen.as_ref().is_some_and(|seen| seen.contains_key(namespace)))
    });
    due
}

/// Reads the namespace's claims and their owners from the member, and informs the planner.
pub(crate) async fn inspect(link: &Link, namespace: &Arc<str>) -> Result<Arc<Holdings>, Error> {
    let catalog = Arc::clone(&link.hub.catalog.borrow());
    let holdings = Arc::new(Box::pin(read(&Member { rest: &link.rest, catalog: &catalog }, namespace)).await?);
    if link.copies.lock().claims.record(namespace, Arc::clone(&holdings)) {
        link.hub.mark(|dirty| dirty.site(namespace, &link.name));
    }
    Ok(holdings)
}

pub(crate) async fn read(member: &Member<'_>, namespace: &str) -> Result<Holdings, Error> {
    let mut claims = list(member, &CLAIMS, namespace, Meta::of).await?;
    if namespace.is_empty() {
        claims.extend(list(member, &VOLUMES, "", Meta::of).await?);
    }
    claims.retain(|claim| !claim.is_deleting() && !is_ephemeral(claim));
    if namespace.is_empty() {
        claims.extend(Box::pin(containers(member, &claims)).await?);
        claims.retain(|claim| !claim.owner_references.is_empty());
    }
    let has_loose = claims.iter().any(is_loose);
    let sets = if has_loose {
        list(member, &STATEFUL_SETS, namespace, object::whole::<StatefulSet>).await?
    } else {
        Vec::new()
    };
    let mut holdings = Holdings::default();
    for claim in &claims {
        holdings.names.insert(claim.name.clone());
        holdings.copies.extend(claim.labels.contains_key(MANAGED_LABEL).then(|| claim.name.clone()));
        let by_pod = claim.owner_references.iter().any(|owner| owner.kind == "Pod");
        add_owners(member, claim, if by_pod { &mut holdings.pod_owners } else { &mut holdings.owners }).await?;
        if !is_loose(claim) {
            continue;
        }
        if let Some(set) = sets.iter().find(|set| set.has_claim(&claim.name)) {
            add_owners(member, &set.metadata, &mut holdings.operators).await?;
        } else {
            holdings.unexplained.extend(claim.labels.values().chain([&claim.name]).cloned());
        }
    }
    holdings.owners.extend(holdings.pod_owners.iter().cloned());
    Ok(holdings)
}

/// What deletes claims along with itself without owning them: their Namespaces, and the definitions of their owners.
async fn containers(member: &Member<'_>, claims: &[Meta]) -> Result<Vec<Meta>, Error> {
    let namespaces: BTreeSet<_> = claims.iter().map(|claim| &claim.namespace).collect();
    let mut found = if claims.is_empty() { Vec::new() } else { list(member, &NAMESPACES, "", Meta::of).await? };
    found.retain(|namespace| namespaces.contains(&namespace.name));
    let (mut owners, mut definitions) = (BTreeSet::new(), BTreeSet::new());
    for claim in claims {
        definitions.extend(add_owners(member, claim, &mut owners).await?);
    }
    for name in definitions {
        found.extend(get(member, &DEFINITIONS.path("", &name)).await?);
    }
    Ok(found)
}

/// One object that does not decode fails the list, and with it the deletion that asked for it.
async fn list<T>(
    member: &Member<'_>,
    resource: &Resource,
    namespace: &str,
    decode: fn(&Value) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    match member.rest.list(resource, namespace, "").await {
        Ok(list) => list.items.iter().map(decode).collect(),
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

async fn get(member: &Member<'_>, path: &str) -> Result<Option<Meta>, Error> {
    member.rest.get(path).await?.as_ref().map(Meta::of).transpose()
}

/// Neither an owner nor the hub accounts for the claim.
fn is_loose(claim: &Meta) -> bool {
    claim.owner_references.is_empty() && !claim.labels.contains_key(MANAGED_LABEL)
}

/// The claim of a generic ephemeral volume, which no pod outlives in any case.
fn is_ephemeral(claim: &Meta) -> bool {
    let [owner] = &claim.owner_references[..] else { return false };
    owner.kind == "Pod" && owner.controller && claim.name.starts_with(&format!("{}-", owner.name))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StatefulSet {
    metadata: Meta,
    spec: StatefulSetSpec,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct StatefulSetSpec {
    volume_claim_templates: Vec<ClaimTemplate>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ClaimTemplate {
    metadata: Meta,
}

impl StatefulSet {
    fn has_claim(&self, claim: &str) -> bool {
        let mut stems =
            self.spec.volume_claim_templates.iter().map(|it| format!("{}-{}", it.metadata.name, self.metadata.name));
        stems.any(|stem| without_ordinal(claim) == Some(&stem))
    }
}

/// Adds the UIDs of the object's owners, and of theirs. Each is read once, which also ends a cycle. Returns the names that
/// the definitions of their kinds have, if they are custom.
async fn add_owners(member: &Member<'_>, object: &Meta, found: &mut BTreeSet<String>) -> Result<Vec<String>, Error> {
    let (mut open, mut definitions) = (object.owner_references.clone(), Vec::new());
    while let Some(owner) = open.pop() {
        if !found.insert(owner.uid.clone()) {
            continue;
        }
        let Some(path) = path_of(member, &object.namespace, &owner).await? else { continue };
        let group = owner.api_version.split_once('/').map(|(group, _)| group).filter(|it| it.contains('.'));
        definitions.extend(group.zip(path.rsplit('/').nth(1)).map(|(group, plural)| format!("{plural}.{group}")));
        if let Some(object) = get(member, &path).await?.filter(|object| object.uid == owner.uid) {
            open.extend(object.owner_references);
        }
    }
    Ok(definitions)
}

/// `None` if the member does not serve the owner's kind.
async fn path_of(member: &Member<'_>, namespace: &str, owner: &Reference) -> Result<Option<String>, Error> {
    let (api_version, kind, name) = (&*owner.api_version, &*owner.kind, &*owner.name);
    let id = kinds::id(api_version, kind);
    if let Some(known) = member.catalog.get(&id) {
        return Ok(Some(known.path(&ObjectKey::new(&id, namespace, name))));
    }
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "./-".contains(letter);
    if !api_version.chars().all(is_plain) || api_version.contains("..") {
        return Ok(None);
    }
    let root = if api_version.contains('/') { "apis" } else { "api" };
    let served = member.rest.get(&format!("/{root}/{api_version}")).await?.unwrap_or_default();
    let found = items(&served, "/resources").iter().find(|it| it["kind"] == kind && !text(it, "/name").contains('/'));
    Ok(found.map(|found| {
        let (api_version, plural) = (api_version.to_owned().into(), text(found, "/name").to_owned().into());
        let resource = Resource { api_version, plural, kind: kind.to_owned().into() };
        resource.path(if found["namespaced"] == true { namespace } else { "" }, name)
    }))
}
