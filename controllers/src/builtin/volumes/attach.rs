//! Attach and detach: a VolumeAttachment for each CSI volume on each node whose pods need it.
//!
//! The driver's attacher acts on these objects. A volume is detached only after its node has stopped reporting it in
//! `status.volumesInUse`, unless a taint says that the machine is off, or the node has not been ready for [`UNMOUNT_LIMIT`].
//! A Node that is missing, or has not reported since it registered, counts as one that is not ready and uses all its volumes.
//! So does the machine that a volume was attached to, once another has taken its Node's name.
//!
//! A volume is a driver and a handle. Several PersistentVolumes may name the same one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_api::name::ObjectKey;
use quorate_api::quorate::node::MACHINE_ID_ANNOTATION;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::{target, warning};
use crate::control_loop::{Controller, Pass, PassError, Pure};
use crate::informer::{Cache, Change, Link};
use crate::kind::Kind;
use crate::objects::persistent::{CsiSource, PersistentVolume, VolumeAttachment};
use crate::objects::{Node, Pod, Projected};
use crate::plan::{Action, Create, Delete, Plan, Target};

const ACCOUNT: &str = "attachdetach-controller";
/// On nodes that leave attaching to this controller.
const MANAGED: &str = "volumes.kubernetes.io/controller-managed-attach-detach";
/// On a Node: its id for each driver, as JSON.
const DRIVER_IDS: &str = "csi.volume.kubernetes.io/nodeid";
/// On a VolumeAttachment: the one that its attacher has used.
const ATTACHED_ID: &str = "csi.alpha.kubernetes.io/node-id";
const NAME_PREFIX: &str = "kubernetes.io/csi/";
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// Set by a cloud's controller while the machine is stopped.
const SHUTDOWN: &str = "node.cloudprovider.kubernetes.io/shutdown";
/// How long a node that is not ready may keep a volume that no pod needs.
pub(crate) const UNMOUNT_LIMIT: Duration = Duration::from_secs(6 * 60);
const CONFIRM_AHEAD: Duration = Duration::from_secs(30);

/// Keys are the volumes' [`unique_name`]s, so that one pass decides on all attachments of a volume.
#[derive(Debug, Default)]
pub(crate) struct AttachDetach {
    /// Turns off the forced detach after [`UNMOUNT_LIMIT`].
    never_times_out: bool,
    /// By volume and node: since when an attachment has not been needed, by the grace clock.
    unneeded: Mutex<BTreeMap<String, BTreeMap<String, Timestamp>>>,
    /// Deleted Nodes with attachments, whose machines were off. The next leader does not know them, and waits for the timeout.
    deleted_while_off: Mutex<BTreeSet<String>>,
}

/// The name of a volume in a node's status.
fn unique_name(csi: &CsiSource) -> String {
    format!("{NAME_PREFIX}{}^{}", csi.driver, csi.volume_handle)
}

/// Nodes compute the same name to find their attachment.
fn attachment_name(csi: &CsiSource, node: &str) -> String {
    let digest = Sha256::digest(format!("{}{}{node}", csi.volume_handle, csi.driver));
    format!("csi-{}", hex::encode(digest))
}

fn volume_key(attachment: &VolumeAttachment) -> ObjectKey {
    ObjectKey::cluster(&attachment.spec.source.persistent_volume_name)
}

fn key_of(volume: &PersistentVolume) -> Option<ObjectKey> {
    volume.spec.csi.as_ref().map(|csi| ObjectKey::cluster(unique_name(csi)))
}

fn volumes_of(cache: &Cache, key: &ObjectKey) -> Vec<Arc<PersistentVolume>> {
    let Some((driver, handle)) = key.name.strip_prefix(NAME_PREFIX).and_then(|name| name.split_once('^')) else {
        return Vec::new();
    };
    cache.volumes.linked(&Link::Disk { driver: driver.to_owned(), handle: handle.to_owned() })
}

/// By node: the pods that need the volume attached, each with the PersistentVolume that it uses.
type Users<'a> = BTreeMap<String, Vec<(Arc<Pod>, &'a PersistentVolume)>>;

fn add_users<'a>(cache: &Cache, volume: &'a PersistentVolume, csi: &CsiSource, users: &mut Users<'a>) {
    let driver = cache.csi_drivers.get(&ObjectKey::cluster(&csi.driver));
    let is_required = driver.is_none_or(|driver| driver.spec.attach_required != Some(false));
    let claim = volume.spec.claim_ref.as_ref().and_then(|own| cache.claims.get(&own.key()));
    let Some(claim) =
        claim.filter(|claim| is_required && volume.is_for(claim) && claim.spec.volume_name == volume.name())
    else {
        return;
    };
    for pod in cache.pods_of_claim(&claim.key(), |pod| !pod.is_finished() && pod.uses(&*claim)) {
        let node = cache.nodes.get(&ObjectKey::cluster(&pod.spec.node_name));
        if node.is_some_and(|node| is_managed(&node)) {
            users.entry(pod.spec.node_name.clone()).or_default().push((pod, volume));
        }
    }
}

impl AttachDetach {
    pub(crate) fn new(never_times_out: bool) -> Self {
        Self { never_times_out, ..Self::default() }
    }

    fn deleted_while_off(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.deleted_while_off.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn track_deleted_nodes(&self, cache: &Cache, change: &Change) {
        let has_attachments = |node: &str| !cache.attachments.on_node(node).is_empty();

        match change {
            Change::Node(delta) => {
                let name = &delta.key.name;
                if delta.new.is_none() && delta.old.as_deref().is_some_and(is_off) && has_attachments(name) {
                    self.deleted_while_off().insert(name.clone());
                } else {
                    self.deleted_while_off().remove(name);
                }
            }
            Change::VolumeAttachment(delta) => {
                for attachment in delta.states().filter(|own| !has_attachments(&own.spec.node_name)) {
                    self.deleted_while_off().remove(&attachment.spec.node_name);
                }
            }
            _ => {}
        }
    }

    /// Whether the nodes that are about to lose the volume by timeout are not ready by the API's word too.
    async fn is_cache_confirmed(&self, pass: &Pass, key: &ObjectKey) -> bool {
        let waiting = self.unneeded.lock().unwrap_or_else(PoisonError::into_inner).get(&key.name).cloned();
        // A little early, because the plan reads the clock again.
        let due = UNMOUNT_LIMIT.saturating_sub(CONFIRM_AHEAD);
        let now = pass.grace.now(pass.now);
        for (name, since) in waiting.unwrap_or_default() {
            let is_due = Duration::try_from(now.duration_since(since)).is_ok_and(|waited| waited >= due);
            let node = pass.cache.nodes.get(&ObjectKey::cluster(&name));
            if !is_due || is_reporting(node.as_deref()) {
                continue;
            }

            let live = pass.grace.read(&Target::cluster(Kind::Node.resource(), &name), node).await;
            if !live.is_ok_and(|live| !is_reporting(live.as_deref())) {
                return false;
            }
        }
        true
    }

    pub(super) fn plan(&self, pass: &Pass, key: &ObjectKey) -> Plan {
        let mut unneeded = self.unneeded.lock().unwrap_or_else(PoisonError::into_inner);
        let before = unneeded.remove(&key.name).unwrap_or_default();
        let (cache, mut plan) = (&pass.cache, Plan::nothing());
        let volumes = volumes_of(cache, key);
        let Some(csi) = volumes.first().and_then(|volume| volume.spec.csi.as_ref()) else { return plan };
        let (mut users, now) = (Users::new(), pass.grace.now(pass.now));
        for volume in &volumes {
            add_users(cache, volume, csi, &mut users);
        }
        let links = volumes.iter().map(|volume| Link::Volume(volume.name().to_owned()));
        let present: Vec<_> = links.flat_map(|link| cache.attachments.linked(&link)).collect();
        for attachment in present.iter().filter(|own| !own.is_deleting()) {
            let name = &attachment.spec.node_name;
            // An attachment under another name is not this controller's to delete.
            if users.contains_key(name) || attachment.name() != attachment_name(csi, name) {
                continue;
            }
            let since = before.get(name).copied().unwrap_or(now);
            let waited = Duration::try_from(now.duration_since(since)).unwrap_or_default();
            let node = cache.nodes.get(&ObjectKey::cluster(name));
            let is_timed_out = waited >= UNMOUNT_LIMIT && !self.never_times_out;
            let is_off = node.as_deref().map_or_else(|| self.deleted_while_off().contains(name), is_off);
            let awaits_former =
                !is_timed_out && node.as_ref().is_some_and(|node| is_of_former_machine(attachment, node, csi));
            if !is_off && (awaits_former || holds(node.as_deref(), csi, is_timed_out)) {
                unneeded.entry(key.name.clone()).or_default().insert(name.clone(), since);
                if waited < UNMOUNT_LIMIT {
                    plan.look_again_in(UNMOUNT_LIMIT.saturating_sub(waited));
                }
            } else {
                let uid = Some(attachment.uid().to_owned());
                plan.actions.push(Action::Delete(Delete::of(target(attachment.as_ref()), uid)));
            }
        }
        plan.actions.extend(attach(cache, &volumes, csi, &users, &present));
        plan
    }
}

/// An agent sets the annotation once its Node lists the volumes in use.
fn is_managed(node: &Node) -> bool {
    node.annotations().contains_key(MANAGED)
}

fn is_reporting(node: Option<&Node>) -> bool {
    node.is_some_and(|node| is_managed(node) && node.is_ready())
}

fn is_off(node: &Node) -> bool {
    node.spec.taints.iter().any(|taint| taint.key == OUT_OF_SERVICE || (taint.key == SHUTDOWN && !node.is_ready()))
}

/// Whether the node may still be writing to the volume.
fn holds(node: Option<&Node>, csi: &CsiSource, is_timed_out: bool) -> bool {
    let is_unmounted =
        node.is_some_and(|node| is_managed(node) && !node.status.volumes_in_use.contains(&unique_name(csi)));

    !is_unmounted && (is_reporting(node) || !is_timed_out)
}

/// A reset changes a machine's id too, but not the id by which its driver knows it.
fn is_of_former_machine(attachment: &VolumeAttachment, node: &Node, csi: &CsiSource) -> bool {
    let (recorded, present) = (attachment.annotations(), node.annotations());
    let machines = recorded.get(MACHINE_ID_ANNOTATION).zip(present.get(MACHINE_ID_ANNOTATION));

    let by_driver = present.get(DRIVER_IDS).and_then(|ids| serde_json::from_str::<Value>(ids).ok()).unwrap_or_default();
    let is_same_to_driver = recorded.get(ATTACHED_ID).is_some_and(|id| by_driver[&csi.driver] == *id);
    machines.is_some_and(|(first, now)| first != now) && !is_same_to_driver
}

fn attach(
    cache: &Cache,
    volumes: &[Arc<PersistentVolume>],
    csi: &CsiSource,
    users: &Users<'_>,
    present: &[Arc<VolumeAttachment>],
) -> Vec<Action> {
    let allows_many = |volume: &PersistentVolume| volume.spec.access_modes.iter().any(|mode| mode.ends_with("Many"));
    // The PersistentVolumes that are attached or wanted must all allow it.
    let attached = volumes
        .iter()
        .filter(|volume| present.iter().any(|own| own.spec.source.persistent_volume_name == volume.name()));
    let is_shared =
        attached.map(Arc::as_ref).chain(users.values().flatten().map(|(_, volume)| *volume)).all(allows_many);
    let mut holder = present.first().map(|attachment| &attachment.spec.node_name);
    let mut actions = Vec::new();
    for (node, pods) in users {
        let Some(name) = pods.first().map(|(_, volume)| volume.name()) else { continue };
        let trouble = match (present.iter().find(|own| own.spec.node_name == *node), holder) {
            (Some(own), _) => {
                let error = own.status.attach_error.as_ref();
                error.map(|error| format!("AttachVolume.Attach failed for volume {name:?} : {}", error.message))
            }
            (None, Some(other)) if !is_shared => {
                Some(format!("Multi-Attach error for volume {name:?}: it is still attached to node {other:?}"))
            }
            (None, _) => {
                holder = Some(node);
                let mut body = json!({
                    "apiVersion": "storage.k8s.io/v1", "kind": "VolumeAttachment",
                    "metadata": {"name": attachment_name(csi, node)},
                    "spec": {"attacher": csi.driver, "nodeName": node, "source": {"persistentVolumeName": name}},
                });
                let known = cache.nodes.get(&ObjectKey::cluster(node));
                if let Some(id) = known.as_ref().and_then(|known| known.annotations().get(MACHINE_ID_ANNOTATION)) {
                    body["metadata"]["annotations"] = json!({MACHINE_ID_ANNOTATION: id});
                }
                actions.push(Action::Create(Create {
                    resource: Kind::VolumeAttachment.resource(),
                    namespace: None,
                    body,
                }));
                None
            }
        };
        if let Some(text) = trouble {
            actions.extend(pods.iter().map(|(pod, _)| warning(pod.as_ref(), "FailedAttachVolume", text.clone())));
        }
    }
    actions
}

impl Controller for AttachDetach {
    fn name(&self) -> &'static str {
        "attach_detach"
    }

    fn account(&self) -> &'static str {
        ACCOUNT
    }

    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        cache.reference(Kind::PersistentVolume, &volumes_of(cache, key).first()?.key())
    }

    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        self.track_deleted_nodes(cache, change);

        let csi_volumes = || cache.volumes.all().iter().filter_map(|own| key_of(own)).collect();
        let named = |name: &str| cache.volumes.get(&ObjectKey::cluster(name)).and_then(|own| key_of(&own));
        let attached = |own: &VolumeAttachment| named(&own.spec.source.persistent_volume_name);
        match change {
            Change::PersistentVolume(delta) => delta.states().filter_map(|own| key_of(own)).collect(),
            Change::VolumeAttachment(delta) => delta.states().filter_map(|own| attached(own)).collect(),
            Change::PersistentVolumeClaim(delta) => {
                delta.states().filter_map(|claim| named(&claim.spec.volume_name)).collect()
            }
            Change::Pod(delta) => {
                let claims = delta.states().flat_map(|pod| pod.claim_keys()).filter_map(|key| cache.claims.get(&key));
                claims.filter_map(|claim| named(&claim.spec.volume_name)).collect()
            }
            Change::CsiDriver(_) => csi_volumes(),
            Change::Node(delta) => {
                if delta.old.as_deref().is_some_and(is_managed) != delta.new.as_deref().is_some_and(is_managed) {
                    return csi_volumes();
                }
                cache.attachments.on_node(&delta.key.name).iter().filter_map(|own| attached(own)).collect()
            }
            _ => Vec::new(),
        }
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move {
            if !self.is_cache_confirmed(&pass, &key).await {
                return Ok(pass.grace.postponed());
            }
            Ok(pass.grace.awaited(self.plan(&pass, &key)))
        })
    }
}

/// Keeps `status.volumesAttached` of nodes, which a kubelet waits for. Keys are nodes.
pub(crate) fn node_status_controller() -> Pure {
    Pure {
        name: "attach_detach_node_status",
        kind: Kind::Node,
        account: ACCOUNT,
        component: ACCOUNT,
        wakes: |_, change| match change {
            Change::VolumeAttachment(delta) => {
                delta.states().map(|own| ObjectKey::cluster(&own.spec.node_name)).collect()
            }
            Change::Node(delta) if delta.old.is_none() => vec![delta.key.clone()],
            _ => Vec::new(),
        },
        plan: node_status,
    }
}

fn node_status(pass: &Pass, key: &ObjectKey) -> Plan {
    let cache = &pass.cache;
    let Some(node) = cache.nodes.get(key).filter(|node| is_managed(node)) else {
        return Plan::nothing();
    };
    let attached =
        cache.attachments.on_node(&key.name).into_iter().filter(|own| own.status.attached && !own.is_deleting());
    let volumes = attached.filter_map(|own| cache.volumes.get(&volume_key(&own)));
    let names: BTreeSet<String> = volumes.filter_map(|volume| volume.spec.csi.as_ref().map(unique_name)).collect();
    if node.status.volumes_attached.iter().map(|own| &own.name).eq(&names) {
        return Plan::nothing();
    }
    let listed: Vec<Value> = names.iter().map(|name| json!({"name": name, "devicePath": ""})).collect();
    Plan::of(vec![Action::merge_status(target(node.as_ref()), json!({"status": {"volumesAttached": listed}}))])
}

#[cfg(test)]
mod tests;
