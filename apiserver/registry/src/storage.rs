//! The kinds of the storage group.

pub(crate) mod csi;
pub(crate) mod storage_class;
pub(crate) mod volume_attachment;

use k8s_openapi::api::storage::v1;

use crate::declared::Check::{Has, Immutable, Required};
use crate::declared::{DRIVER, Fields};
use crate::kinds::Kind;

pub(crate) const KINDS: &[Kind] = &[
    Kind::of::<v1::CSIDriver>(&csi::DRIVER),
    Kind::of::<v1::CSINode>(&csi::NODE).gated(&["status/storageHealth"]),
    Kind::of::<v1::CSIStorageCapacity>(&csi::CAPACITY),
    Kind::of::<v1::StorageClass>(&storage_class::STRATEGY).declared(STORAGE_CLASS),
    Kind::of::<v1::VolumeAttachment>(&volume_attachment::STRATEGY).declared(VOLUME_ATTACHMENT_RULES),
    Kind::of::<v1::VolumeAttributesClass>(&storage_class::ATTRIBUTES),
];

const VOLUME_ATTACHMENT_RULES: Fields = &[("spec", &[Immutable, Has(&[("attacher", DRIVER)])])];
const STORAGE_CLASS: Fields = &[
    ("provisioner", &[Required, Immutable]),
    ("parameters", &[Immutable]),
    ("reclaimPolicy", &[Immutable]),
    ("volumeBindingMode", &[Immutable]),
];
