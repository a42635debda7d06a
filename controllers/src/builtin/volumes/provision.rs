//! The built-in provisioner: a `local` volume on the node that the scheduler chose for the claim.
//!
//! Only the object is created here. The node creates the directory when it first mounts the volume.

use quorate_api::name::ObjectKey;
use serde_json::{Value, json};

use super::{
    LOCAL_ACCOUNT, LOCAL_FINALIZER, LOCAL_NODE, LOCAL_PROVISIONER, at_uid, at_version, create_for, normal, target,
    warning,
};
use crate::builtin::reference;
use crate::control_loop::{Pass, Pure};
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::objects::Projected;
use crate::objects::persistent::{
    PROVISIONED_BY, PersistentVolume, PersistentVolumeClaim, SELECTED_NODE, STORAGE_PROVISIONER, StorageClass,
};
use crate::plan::{Action, Create, Plan};

/// On nodes: where the agent keeps the directories.
const VOLUMES_DIRECTORY: &str = "quorate.io/volumes-directory";
const NO_ATTRIBUTES: &str = "volumeAttributesClassName is not supported; remove it";

pub(crate) fn controller() -> Pure {
    Pure { name: "local_provisioner", account: LOCAL_ACCOUNT, component: LOCAL_ACCOUNT, wakes, plan }
}

fn wakes(cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    match change {
        Change::PersistentVolumeClaim(delta) => vec![delta.key.clone()],
        Change::StorageClass(delta) => {
            let claims = cache.claims.all();
            claims
                .iter()
                .filter(|claim| claim.class() == Some(delta.key.name.as_str()))
                .map(|claim| claim.key())
                .collect()
        }
        _ => Vec::new(),
    }
}

fn plan(pass: &Pass, key: &ObjectKey) -> Plan {
    let cache = &pass.cache;
    let Some(claim) = cache.claims.get(key).filter(|claim| !claim.is_deleting()) else { return Plan::nothing() };
    let claim = claim.as_ref();
    if !claim.spec.volume_name.is_empty() {
        let volume = cache.volumes.get(&ObjectKey::cluster(&claim.spec.volume_name));
        let Some(volume) = volume else { return Plan::nothing() };
        let is_ours = volume.annotations().get(PROVISIONED_BY).is_some_and(|name| name == LOCAL_PROVISIONER);
        let ignored = (is_ours && !claim.spec.volume_attributes_class_name.is_empty())
            .then(|| warning(claim, "VolumeModifyFailed", format!("{LOCAL_PROVISIONER}: {NO_ATTRIBUTES}")));
        return Plan::of(expand(&volume, claim).into_iter().chain(ignored).collect());
    }
    let name = format!("pvc-{}", claim.uid());
    let is_asked = claim.annotations().get(STORAGE_PROVISIONER).is_some_and(|asked| asked == LOCAL_PROVISIONER);
    let class = cache.storage_classes.get(&ObjectKey::cluster(claim.class().unwrap_or_default()));
    let Some(class) = class.filter(|_| is_asked && cache.volumes.get(&ObjectKey::cluster(&name)).is_none()) else {
        return Plan::nothing();
    };
    if let Some(why) = unsupported(claim, &class) {
        return Plan::of(vec![warning(claim, "ProvisioningFailed", format!("{LOCAL_PROVISIONER}: {why}"))]);
    }
    let Some(node) = claim.annotations().get(SELECTED_NODE) else { return Plan::nothing() };
    let found = cache.nodes.get(&ObjectKey::cluster(node));
    let Some(directory) = found.as_ref().and_then(|node| node.annotations().get(VOLUMES_DIRECTORY)) else {
        // Without the annotation the scheduler chooses again.
        let patch = json!({"metadata": {"annotations": {SELECTED_NODE: null}}});
        let text =
            format!("node {node:?} runs no Quorate agent that provides local volumes; another node will be tried");
        return Plan::of(vec![
            Action::merge(target(claim), at_version(claim, patch)),
            warning(claim, "ProvisioningFailed", text),
        ]);
    };
    let hostname = found.as_ref().and_then(|node| node.labels().get("kubernetes.io/hostname")).unwrap_or(node);
    let body = volume(&name, claim, &class, [node, hostname], directory);
    let create = Create { resource: Kind::PersistentVolume.resource(), namespace: None, body };
    let success = normal(claim, "ProvisioningSucceeded", format!("Successfully provisioned volume {name}"));
    Plan::of(vec![create_for(claim, "ProvisioningFailed", create), success])
}

fn unsupported(claim: &PersistentVolumeClaim, class: &StorageClass) -> Option<&'static str> {
    let spec = &claim.spec;
    let checks = [
        (!class.waits_for_consumer(), "the class needs volumeBindingMode: WaitForFirstConsumer"),
        (!class.parameters.is_empty(), "the class must have no parameters"),
        (spec.is_block(), "volumeMode Block is not supported; use Filesystem, or a class with a CSI driver"),
        (
            spec.access_modes.iter().any(|mode| mode.ends_with("Many")),
            "a directory is on one node; use the access mode ReadWriteOnce or ReadWriteOncePod, or a class with a CSI driver",
        ),
        (spec.selector.is_some(), "a claim with a selector binds only to an existing volume; remove the selector"),
        (spec.data_source_ref.is_some(), "data sources are not supported; remove dataSource and dataSourceRef"),
        (!spec.volume_attributes_class_name.is_empty(), NO_ATTRIBUTES),
    ];
    checks.into_iter().find_map(|(fails, why)| fails.then_some(why))
}

fn volume(
    name: &str,
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
    [node, hostname]: [&String; 2],
    directory: &str,
) -> Value {
    let on_node = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [hostname]});
    json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {
            "name": name, "finalizers": [LOCAL_FINALIZER],
            "annotations": {PROVISIONED_BY: LOCAL_PROVISIONER, LOCAL_NODE: node},
        },
        "spec": {
            "capacity": {"storage": claim.spec.resources.requests.get("storage")},
            "accessModes": claim.spec.access_modes,
            "claimRef": reference(Kind::PersistentVolumeClaim, claim),
            "storageClassName": class.name(),
            "persistentVolumeReclaimPolicy": class.reclaim_policy.as_deref().unwrap_or("Delete"),
            "mountOptions": class.mount_options,
            "local": {"path": format!("{directory}/{name}")},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
        },
    })
}

/// A directory has no size of its own, so expanding it only changes the recorded capacity.
fn expand(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Vec<Action> {
    let is_ours = volume.annotations().get(PROVISIONED_BY).is_some_and(|name| name == LOCAL_PROVISIONER);
    let recorded = claim.status.capacity.get("storage");
    if !is_ours || !volume.is_for(claim) || recorded.is_none_or(|size| size.value() >= claim.bytes()) {
        return Vec::new();
    }
    let capacity = json!({"storage": claim.spec.resources.requests.get("storage")});
    vec![
        Action::merge(target(volume), at_uid(volume, json!({"spec": {"capacity": capacity}}))),
        Action::merge_status(target(claim), at_uid(claim, json!({"status": {"capacity": capacity}}))),
    ]
}
