//! A resize that the pod's node could never carry out is refused: upstream's `NodeDeclaredFeatureValidator` and
//! `PodResizeValidator`.

use quorate_api::object::Object;
use quorate_api::quote::quote;
use quorate_api::requests::{Resources, pod_requests};
use quorate_api::status::{Cause, Status};
use quorate_apiserver_registry::display::{items_at, text_at};
use quorate_apiserver_storage::{Home, Storage};

use super::{AdmissionRequest, Plugin};

pub(super) async fn validate(request: &AdmissionRequest<'_>, pod: &Object, storage: &Storage) -> Result<(), Status> {
    let Some(old) = request.old.filter(|_| request.subresource == "resize") else { return Ok(()) };
    let name = text_at(pod, "/spec/nodeName");
    let (features, room) =
        (request.meets(Plugin::NodeDeclaredFeatureValidator), request.meets(Plugin::PodResizeValidator));
    if !(features || room) || name.is_empty() || old.generation() == pod.generation() {
        return Ok(());
    }
    let refuse = |why: String| super::forbidden(request, Some(pod), &why);
    let cause = |reason: &str| Cause { reason: reason.to_owned(), message: String::new(), field: String::new() };
    let node = super::find(storage, &Home::new("", "nodes"), name).await?;
    let name = quote(name);
    let node = node.ok_or_else(|| refuse(format!("node {name} not found")))?;
    let missing = missing_features(pod, old, &node).join(", ");
    if features && !missing.is_empty() {
        return Err(refuse(format!("pod update requires features {missing} which are not available on node {name}")));
    }
    if !room {
        return Ok(());
    }
    if let Some((_, system)) = node.labels().iter().find(|(key, value)| *key == "kubernetes.io/os" && *value != "linux")
    {
        let why = format!("pod resize is only supported on linux nodes, node {name} is {}", quote(system));
        return Err(refuse(why).with_cause(cause("UnsupportedPlatform")));
    }
    // Without the status: what the pod holds now is no part of what it asks for.
    let wish = pod.get("/spec").map(|spec| ("spec".to_owned(), spec.clone())).into_iter().collect();
    let requested = pod_requests(&wish).map_err(Status::internal)?;
    let allocatable = Resources::from_json(node.get("/status/allocatable")).map_err(Status::internal)?;
    let short = ["cpu", "memory"].into_iter().filter(|name| requested.get(name) > allocatable.get(name));
    let short: Vec<String> = short
        .map(|name| format!("{name}, requested: {}, allocatable: {}", requested.get(name), allocatable.get(name)))
        .collect();
    if short.is_empty() {
        return Ok(());
    }
    let why = format!("node didn't have enough allocatable resources: {}", short.join("; "));
    Err(refuse(why).with_cause(cause("NodeCapacity")))
}

fn missing_features(pod: &Object, old: &Object, node: &Object) -> Vec<&'static str> {
    let mut first = items_at(pod, "/spec/initContainers").iter().zip(items_at(old, "/spec/initContainers"));
    let features = [
        ("InPlacePodLevelResourcesVerticalScaling", pod.get("/spec/resources") != old.get("/spec/resources")),
        (
            "InPlacePodVerticalScalingInitContainers",
            first.any(|(new, old)| old["restartPolicy"] != "Always" && new["resources"] != old["resources"]),
        ),
    ];
    let declared = |feature: &str| items_at(node, "/status/declaredFeatures").iter().any(|own| own == feature);
    features.into_iter().filter(|(feature, needed)| *needed && !declared(feature)).map(|(feature, _)| feature).collect()
}
