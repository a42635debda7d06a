//! Volumes, claims, their classes, drivers and attachments.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::TypedObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_api::name::ObjectKey;
use quorate_api::quantity::Quantity;
use serde::Deserialize;
use serde_json::Value;

use super::{Condition, Projected, projected};

/// Older than `spec.storageClassName`, and takes precedence over it.
const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";
pub(crate) const IS_DEFAULT_CLASS: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];
/// On claims: the node that the scheduler chose for the first pod.
pub(crate) const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// On claims: the provisioner that is asked to create a volume.
pub(crate) const STORAGE_PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
/// On volumes: the provisioner that created it and will delete it.
pub(crate) const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PersistentVolume {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: StorageSpec,
    pub(crate) status: StorageStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PersistentVolumeClaim {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: StorageSpec,
    pub(crate) status: StorageStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct StorageSpec {
    pub(crate) volume_attributes_class_name: String,
    pub(crate) storage_class_name: Option<String>,
    pub(crate) access_modes: Vec<String>,
    pub(crate) volume_mode: String,
    // Claims only.
    pub(crate) volume_name: String,
    pub(crate) resources: Resources,
    pub(crate) selector: Option<Value>,
    pub(crate) data_source_ref: Option<TypedObjectReference>,
    // Volumes only.
    pub(crate) capacity: BTreeMap<String, Quantity>,
    pub(crate) claim_ref: Option<ClaimRef>,
    pub(crate) persistent_volume_reclaim_policy: String,
    pub(crate) csi: Option<CsiSource>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct Resources {
    pub(crate) requests: BTreeMap<String, Quantity>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct ClaimRef {
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// Empty while the volume is only reserved for a claim of this name.
    pub(crate) uid: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct CsiSource {
    pub(crate) driver: String,
    pub(crate) volume_handle: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct StorageClass {
    pub(crate) metadata: ObjectMeta,
    pub(crate) provisioner: String,
    pub(crate) parameters: BTreeMap<String, String>,
    pub(crate) reclaim_policy: Option<String>,
    pub(crate) mount_options: Vec<String>,
    pub(crate) volume_binding_mode: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct CsiDriver {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: CsiDriverSpec,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct CsiDriverSpec {
    pub(crate) attach_required: Option<bool>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct VolumeAttachment {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: AttachmentSpec,
    pub(crate) status: AttachmentStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct AttachmentSpec {
    pub(crate) node_name: String,
    pub(crate) source: AttachmentSource,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct AttachmentSource {
    pub(crate) persistent_volume_name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct AttachmentStatus {
    pub(crate) attached: bool,
    pub(crate) attach_error: Option<AttachmentError>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct AttachmentError {
    pub(crate) message: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct StorageStatus {
    pub(crate) phase: String,
    pub(crate) current_volume_attributes_class_name: String,
    pub(crate) modify_volume_status: Modification,
    pub(crate) access_modes: Vec<String>,
    pub(crate) capacity: BTreeMap<String, Quantity>,
    pub(crate) conditions: Vec<Condition>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Modification {
    pub(crate) target_volume_attributes_class_name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct VolumeAttributesClass {
    pub(crate) metadata: ObjectMeta,
}

projected!(VolumeAttributesClass, ClusterResourceScope);
projected!(PersistentVolume, ClusterResourceScope);
projected!(PersistentVolumeClaim, NamespaceResourceScope);
projected!(StorageClass, ClusterResourceScope);
projected!(CsiDriver, ClusterResourceScope);
projected!(VolumeAttachment, ClusterResourceScope);

impl StorageSpec {
    pub(crate) fn is_block(&self) -> bool {
        self.volume_mode == "Block"
    }
}

impl ClaimRef {
    pub(crate) fn key(&self) -> ObjectKey {
        ObjectKey::namespaced(&self.namespace, &self.name)
    }
}

impl PersistentVolume {
    pub(crate) fn is_free(&self) -> bool {
        self.spec.claim_ref.is_none() && self.status.phase == "Available" && !self.is_deleting()
    }

    pub(crate) fn class(&self) -> &str {
        self.annotations().get(CLASS_ANNOTATION).or(self.spec.storage_class_name.as_ref()).map_or("", String::as_str)
    }

    pub(crate) fn bytes(&self) -> i64 {
        self.spec.capacity.get("storage").map_or(0, Quantity::value)
    }

    /// Whether the volume is bound to this claim or reserved for its name.
    pub(crate) fn is_for(&self, claim: &PersistentVolumeClaim) -> bool {
        self.spec.claim_ref.as_ref().is_some_and(|own| {
            own.name == claim.name()
                && own.namespace == claim.namespace()
                && (own.uid.is_empty() || own.uid == claim.uid())
        })
    }
}

impl PersistentVolumeClaim {
    /// `None` asks for the default class, the empty name for no class.
    pub(crate) fn class(&self) -> Option<&str> {
        self.annotations().get(CLASS_ANNOTATION).or(self.spec.storage_class_name.as_ref()).map(String::as_str)
    }

    pub(crate) fn bytes(&self) -> i64 {
        self.spec.resources.requests.get("storage").map_or(0, Quantity::value)
    }
}

impl StorageClass {
    pub(crate) fn is_default(&self) -> bool {
        IS_DEFAULT_CLASS.iter().any(|key| self.annotations().get(*key).is_some_and(|value| value == "true"))
    }

    pub(crate) fn waits_for_consumer(&self) -> bool {
        self.volume_binding_mode == "WaitForFirstConsumer"
    }
}
