//! Volumes and claims: upstream's `DefaultStorageClass`, `StorageObjectInUseProtection` and
//! `PersistentVolumeClaimResize`, and the time of a volume's phase.

use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_api::time::Time;
use quorate_apiserver_registry::core::persistent_volume_claim::{CLASS_ANNOTATION, class, requested_size};
use quorate_apiserver_registry::display::{bool_at, items_at};
use quorate_apiserver_storage::{Home, Storage};
use quorate_env::Env;
use serde_json::{Value, json};

use super::timing::Stopwatch;
use super::{AdmissionRequest, Operation, Plugin};

const STORAGE: &str = "storage.k8s.io";
const CLAIMS: &str = "persistentvolumeclaims";
const PROTECTED: [(&str, &str, &str); 3] = [
    ("", CLAIMS, "kubernetes.io/pvc-protection"),
    ("", "persistentvolumes", "kubernetes.io/pv-protection"),
    (STORAGE, "volumeattributesclasses", "kubernetes.io/vac-protection"),
];
const IS_DEFAULT: &[&str] =
    &["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];
const SINCE: &str = "/status/lastPhaseTransitionTime";
const NOT_EXPANDABLE: &str = "only dynamically provisioned pvc can be resized and the storageclass that provisions the \
    pvc must support resize";

pub(super) async fn mutate(
    request: &AdmissionRequest<'_>,
    object: &mut Object,
    storage: &Storage,
    env: &Env,
    watch: &mut Stopwatch<'_>,
) -> Result<(), Status> {
    if let Some(old) =
        request.old.filter(|_| request.subresource == "status" && request.row.is("", "persistentvolumes"))
    {
        return phase_time(object, old, env);
    }
    let protected = PROTECTED.iter().find(|(group, plural, _)| request.is(group, plural));
    let Some((_, plural, finalizer)) = protected.filter(|_| request.operation == Operation::Create) else {
        return Ok(());
    };
    let finalizers = items_at(object, "/metadata/finalizers");
    if request.meets(Plugin::StorageObjectInUseProtection) && !finalizers.iter().any(|held| held == finalizer) {
        let all = [finalizers, &[json!(finalizer)]].concat();
        watch.lap(Plugin::StorageObjectInUseProtection, super::put(object, "/metadata/finalizers", all))?;
    }
    let classless = object.annotation(CLASS_ANNOTATION).is_none()
        && object.get("/spec/storageClassName").is_none_or(Value::is_null);
    if *plural == CLAIMS
        && classless
        && request.meets(Plugin::DefaultStorageClass)
        && let Some(name) = watch.lap(
            Plugin::DefaultStorageClass,
            super::default_class(storage, &Home::new(STORAGE, "storageclasses"), IS_DEFAULT).await,
        )?
    {
        super::put(object, "/spec/storageClassName", name)?;
    }
    Ok(())
}

/// A new time that the writer gives is kept; otherwise the time moves with the phase.
fn phase_time(volume: &mut Object, old: &Object, env: &Env) -> Result<(), Status> {
    if volume.get(SINCE).is_some_and(|given| !given.is_null() && Some(given) != old.get(SINCE)) {
        return Ok(());
    }
    let stays = volume.get("/status/phase") == old.get("/status/phase");
    super::put(volume, SINCE, if stays { json!(old.get(SINCE)) } else { json!(Time::from_timestamp(env.clock.wall())) })
}

/// A claim grows only in a class that allows it. Validation has seen to it that the claim is bound.
pub(super) async fn validate(request: &AdmissionRequest<'_>, claim: &Object, storage: &Storage) -> Result<(), Status> {
    let Some(old) = request.old.filter(|old| request.is("", CLAIMS) && requested_size(claim) > requested_size(old))
    else {
        return Ok(());
    };
    let name = class(claim);
    let found = super::find(storage, &Home::new(STORAGE, "storageclasses"), &name).await?;
    if name == class(old) && found.is_some_and(|class| bool_at(&class, "/allowVolumeExpansion") == Some(true)) {
        return Ok(());
    }
    Err(super::forbidden(request, Some(claim), NOT_EXPANDABLE))
}
