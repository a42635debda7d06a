//! A pod's priority is a number that its class stands for; pods name classes, never numbers.

use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_storage::cached_list::CachedList;
use quorate_apiserver_storage::{Home, Storage, Stored, stored_status};
use quorate_raft_store::Consistency;
use serde::Deserialize;
use serde_json::Value;

use super::{AdmissionRequest, Operation};

const GROUP: &str = "scheduling.k8s.io";
const RESOURCE: &str = "priorityclasses";
const DEFAULT_POLICY: &str = "PreemptLowerPriority";

/// What a pod without class gets where no class is the default.
struct Class {
    name: String,
    value: i64,
    policy: String,
}

pub(super) fn classes() -> CachedList {
    CachedList::new(Home::new(GROUP, RESOURCE))
}

pub(super) async fn mutate(
    request: &AdmissionRequest<'_>,
    pod: &mut Object,
    storage: &Storage,
    classes: &CachedList,
) -> Result<(), Status> {
    if !request.is("", "pods") {
        return Ok(());
    }
    if let (Operation::Update, Some(old)) = (request.operation, request.old) {
        return keep(pod, old);
    }
    if request.operation != Operation::Create {
        return Ok(());
    }
    let class = class_of(request, pod, storage, classes).await?;
    refuse_contradiction(request, pod, &class)?;
    if !class.name.is_empty() {
        super::put(pod, "/spec/priorityClassName", class.name)?;
    }
    super::put(pod, "/spec/priority", class.value)?;
    super::put(pod, "/spec/preemptionPolicy", class.policy)
}

/// A new PodGroup gets its priority as a pod does.
pub(super) async fn mutate_group(
    request: &AdmissionRequest<'_>,
    group: &mut Object,
    storage: &Storage,
    classes: &CachedList,
) -> Result<(), Status> {
    let class = class_of(request, group, storage, classes).await?;
    if let Some(given) = group.get("/spec/priority").and_then(Value::as_i64).filter(|given| *given != class.value) {
        let why = format!(
            "priority set in the pod group ({given}) must match the priority computed ({}) based on the priority class \
             set in the spec",
            class.value
        );
        return Err(super::forbidden(request, Some(group), &why));
    }
    if !class.name.is_empty() {
        super::put(group, "/spec/priorityClassName", class.name)?;
    }
    super::put(group, "/spec/priority", class.value)
}

async fn class_of(
    request: &AdmissionRequest<'_>,
    object: &Object,
    storage: &Storage,
    classes: &CachedList,
) -> Result<Class, Status> {
    let named = object.get("/spec/priorityClassName").and_then(Value::as_str).unwrap_or_default();
    if named.is_empty() {
        return default_class(&classes.all(storage).await?);
    }
    let missing = || super::forbidden(request, Some(object), &format!("no PriorityClass with name {named} was found"));
    find(storage, named).await?.ok_or_else(missing)
}

/// Older clients know nothing of these fields and leave them out.
fn keep(pod: &mut Object, old: &Object) -> Result<(), Status> {
    for field in ["/spec/priority", "/spec/preemptionPolicy"] {
        if pod.get(field).is_none_or(Value::is_null)
            && let Some(value) = old.get(field)
        {
            super::put(pod, field, value.clone())?;
        }
    }
    Ok(())
}

fn refuse_contradiction(request: &AdmissionRequest<'_>, pod: &Object, class: &Class) -> Result<(), Status> {
    const TAIL: &str = "from the given PriorityClass name";
    if let Some(given) = pod.get("/spec/priority").and_then(Value::as_i64)
        && given != class.value
    {
        let why = format!(
            "the integer value of priority ({given}) must not be provided in pod spec; priority admission controller \
             computed {} {TAIL}",
            class.value
        );
        return Err(super::forbidden(request, Some(pod), &why));
    }
    if let Some(given) = pod.get("/spec/preemptionPolicy").and_then(Value::as_str)
        && given != class.policy
    {
        let why = format!(
            "the string value of PreemptionPolicy ({given}) must not be provided in pod spec; priority admission \
             controller computed {} {TAIL}",
            class.policy
        );
        return Err(super::forbidden(request, Some(pod), &why));
    }
    Ok(())
}

async fn find(storage: &Storage, name: &str) -> Result<Option<Class>, Status> {
    let home = Home::new(GROUP, RESOURCE);
    for consistency in [Consistency::Local, Consistency::Linearizable] {
        if let Some(stored) = storage.get(&home, "", name, consistency).await? {
            return Ok(Some(class(&stored.object().map_err(stored_status)?)));
        }
    }
    Ok(None)
}

/// The class marked as default; should several be, the one of least value.
fn default_class(all: &[Stored]) -> Result<Class, Status> {
    let defaults = defaults(all)?;
    let none = Class { name: String::new(), value: 0, policy: DEFAULT_POLICY.to_owned() };
    Ok(defaults.into_iter().min_by_key(|class| class.value).unwrap_or(none))
}

fn defaults(all: &[Stored]) -> Result<Vec<Class>, Status> {
    let mut found = Vec::new();
    // One in a cluster is marked at most, so the others are not read any further: this is asked at each pod's create.
    for stored in all {
        let may_be_marked =
            std::str::from_utf8(stored.body()).ok().is_none_or(|json| json.contains("\"globalDefault\":true"));
        if may_be_marked && stored.body_as::<Mark>().map_err(stored_status)?.global_default {
            found.push(class(&stored.object().map_err(stored_status)?));
        }
    }
    Ok(found)
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Mark {
    #[serde(default)]
    global_default: bool,
}

fn class(object: &Object) -> Class {
    Class {
        name: object.name().to_owned(),
        value: object.get("/value").and_then(Value::as_i64).unwrap_or(0),
        policy: object.get("/preemptionPolicy").and_then(Value::as_str).unwrap_or(DEFAULT_POLICY).to_owned(),
    }
}

fn is_default(class: &Object) -> bool {
    class.get("/globalDefault").and_then(Value::as_bool) == Some(true)
}

/// There is one default class at most.
pub(super) async fn validate(
    request: &AdmissionRequest<'_>,
    object: Option<&Object>,
    storage: &Storage,
    classes: &CachedList,
) -> Result<(), Status> {
    // Validation lets only the system's own classes have such a name. Upstream protects them from a delete by name only.
    if object.is_none() && !request.of_collection && request.is(GROUP, RESOURCE) && request.name.starts_with("system-")
    {
        return Err(super::forbidden(request, None, "this is a system priority class and cannot be deleted"));
    }
    let Some(class) = object.filter(|class| request.is(GROUP, RESOURCE) && is_default(class)) else { return Ok(()) };
    for other in defaults(&classes.all(storage).await?)? {
        if other.name != class.name() {
            let why = format!("PriorityClass {} is already marked as default. Only one default can exist", other.name);
            return Err(super::forbidden(request, Some(class), &why));
        }
    }
    Ok(())
}
