//! Whether a pod comes from the API or from a file on the node.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

pub(crate) const SOURCE_ANNOTATION: &str = "kubernetes.io/config.source";
pub(crate) const HASH_ANNOTATION: &str = "kubernetes.io/config.hash";
pub(crate) const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";
pub(crate) const FILE_ANNOTATION: &str = "quorate.io/static-pod-file";

/// Any user can set the annotation, but every pod from the API has a resource version.
pub(crate) fn is_static(pod: &Pod) -> bool {
    pod.metadata.resource_version.is_none() && pod.annotations().contains_key(FILE_ANNOTATION)
}

/// Earlier releases run the mirror pods that a kubelet has left as ordinary pods. So does a node without manifests.
pub(crate) fn is_mirror(pod: &Pod, has_manifests: bool) -> bool {
    let annotations = pod.annotations();
    annotations.contains_key(MIRROR_ANNOTATION) && (has_manifests || annotations.contains_key(FILE_ANNOTATION))
}
