//! Fields whose feature is off in a server with upstream's defaults: what clients send of them is dropped, unless the
//! stored object has such a field already.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use quorate_api::lookup::entry;
use quorate_api::name::Gvk;
use quorate_api::object::Object;
use serde_json::{Map, Value};

use crate::kinds;

/// Places in a pod spec. `*` is each item of a list or map, `|` separates names.
const POD_SPEC_FIELDS: &[&str] = &[
    "evictionResponders",
    "containers|initContainers|ephemeralContainers/*/lifecycle/stopSignal",
    "containers|initContainers|ephemeralContainers/*/lifecycle/postStart|preStop/httpGet/protocol",
    "containers|initContainers|ephemeralContainers/*/livenessProbe|readinessProbe|startupProbe/grpc/mode",
    "containers|initContainers|ephemeralContainers/*/livenessProbe|readinessProbe|startupProbe/httpGet/protocol",
    "containers|initContainers|ephemeralContainers/*/volumeMounts/*/bindMountOptions",
    "volumes/*/configMap|downwardAPI|projected|secret/defaultUser",
    "volumes/*/configMap|downwardAPI|secret/items/*/user",
    "volumes/*/emptyDir/mode",
    "volumes/*/projected/sources/*/clusterTrustBundle|podCertificate|serviceAccountToken/user",
    "volumes/*/projected/sources/*/configMap|downwardAPI|secret/items/*/user",
];

/// Where a Job, or the template of a CronJob, asks for a PodGroup.
const JOB_SCHEDULING: [(&str, &str); 2] = [("Job", "spec/scheduling"), ("CronJob", "spec/jobTemplate/spec/scheduling")];

/// By group and kind.
static GATES: LazyLock<BTreeMap<(&str, &str), Gates>> =
    LazyLock::new(|| kinds::all().map(|kind| ((kind.group, kind.name), Gates::of(kind))).collect());

/// The gated fields of one kind.
struct Gates {
    places: Vec<String>,
    steps: Steps,
}

/// All places as one tree. Nearly no object has a gated field, and one walk shows that.
#[derive(Default)]
struct Steps {
    is_place: bool,
    named: Vec<(String, Steps)>,
    each: Option<Box<Steps>>,
}

impl Gates {
    fn of(kind: &kinds::Kind) -> Self {
        let in_pod_spec =
            kind.pod_spec.iter().flat_map(|spec| POD_SPEC_FIELDS.iter().map(move |field| format!("{spec}/{field}")));
        let places: Vec<String> = kind.gated.iter().map(|place| (*place).to_owned()).chain(in_pod_spec).collect();

        let mut steps = Steps::default();
        for place in &places {
            steps.insert(&place.split('/').collect::<Vec<_>>());
        }

        Self { places, steps }
    }
}

impl Steps {
    fn insert(&mut self, place: &[&str]) {
        match place {
            [] => self.is_place = true,
            ["*", rest @ ..] => self.each.get_or_insert_default().insert(rest),
            [names, rest @ ..] => {
                for name in names.split('|') {
                    let known = self.named.iter().position(|(own, _)| own == name);
                    let index = known.unwrap_or_else(|| {
                        self.named.push((name.to_owned(), Self::default()));
                        self.named.len() - 1
                    });
                    self.named[index].1.insert(rest);
                }
            }
        }
    }

    fn reach(&self, value: &Value) -> bool {
        match value {
            _ if self.is_place => true,
            Value::Object(fields) => self.reach_into(fields),
            Value::Array(items) => self.each.as_ref().is_some_and(|each| items.iter().any(|item| each.reach(item))),
            _ => false,
        }
    }

    fn reach_into(&self, fields: &Map<String, Value>) -> bool {
        self.named.iter().any(|(name, steps)| entry(fields, name).is_some_and(|field| steps.reach(field)))
            || self.each.as_ref().is_some_and(|each| fields.values().any(|field| each.reach(field)))
    }
}

/// Drops from a write of a kind's object what a server with default features does not know, and the scheduling group
/// unless `pod_groups` are served. Returns a warning for each field that was dropped.
pub fn drop_fields(kind: &Gvk, new: &mut Object, old: Option<&Object>, pod_groups: bool) -> Vec<String> {
    let Some(gates) = GATES.get(&(kind.group.as_str(), kind.kind.as_str())) else { return Vec::new() };
    let (mut unknown, mut off) = (Vec::new(), Vec::new());
    if gates.steps.reach_into(new.as_map()) {
        for place in &gates.places {
            drop_field(place, new, old, &mut unknown);
        }
    }
    if !pod_groups {
        drop_groups(kind, new, old, &mut off);
    }
    let unknown =
        unknown.into_iter().map(|path| format!("{path}: dropped, because Quorate does not support this field"));
    unknown.chain(off.into_iter().map(|path| format!("{path}: dropped, because of --pod-groups=false"))).collect()
}

fn drop_groups(kind: &Gvk, new: &mut Object, old: Option<&Object>, dropped: &mut Vec<String>) {
    if let Some(spec) = kinds::pod_spec(&kind.group, &kind.kind) {
        drop_field(&format!("{spec}/schedulingGroup"), new, old, dropped);
    }
    for (_, place) in JOB_SCHEDULING.iter().filter(|(name, _)| kind.group == "batch" && kind.kind == *name) {
        drop_field(place, new, old, dropped);
    }
}

fn drop_field(place: &str, new: &mut Object, old: Option<&Object>, dropped: &mut Vec<String>) {
    // All objects begin as maps, so the first step is taken here.
    let Some((first, rest)) = place.split_once('/') else { return };
    if old.and_then(|old| old.as_map().get(first)).is_some_and(|value| has(value, rest)) {
        return;
    }
    if let Some(value) = new.as_map_mut().get_mut(first) {
        if has(value, rest) {
            paths(value, rest, first, dropped);
        }
        strip(value, rest);
    }
}

/// The paths of the values at the place, for a `value` at `path`.
fn paths(value: &Value, place: &str, path: &str, found: &mut Vec<String>) {
    let (step, rest) = place.split_once('/').map_or((place, None), |(step, rest)| (step, Some(rest)));
    let mut visit = |value: &Value, path: String| match rest {
        Some(rest) => paths(value, rest, &path, found),
        None => found.extend((!value.is_null()).then_some(path)),
    };
    match value {
        Value::Array(items) if step == "*" => {
            items.iter().enumerate().for_each(|(index, item)| visit(item, format!("{path}[{index}]")));
        }
        Value::Object(entries) if step == "*" => {
            entries.iter().for_each(|(key, entry)| visit(entry, format!("{path}[{key}]")));
        }
        _ => step.split('|').for_each(|name| visit(&value[name], format!("{path}.{name}"))),
    }
}

/// Whether a value is at the place, or at one of them.
fn has(value: &Value, place: &str) -> bool {
    let (step, rest) = place.split_once('/').map_or((place, None), |(step, rest)| (step, Some(rest)));
    let found = |value: &Value| rest.map_or(!value.is_null(), |rest| has(value, rest));
    match value {
        Value::Array(items) if step == "*" => items.iter().any(found),
        Value::Object(entries) if step == "*" => entries.values().any(found),
        Value::Object(fields) => step.split('|').filter_map(|name| fields.get(name)).any(found),
        _ => false,
    }
}

fn strip(value: &mut Value, place: &str) {
    let (step, rest) = place.split_once('/').map_or((place, None), |(step, rest)| (step, Some(rest)));
    match value {
        Value::Array(items) if step == "*" => {
            if let Some(rest) = rest {
                for item in items {
                    strip(item, rest);
                }
            }
        }
        Value::Object(entries) if step == "*" => {
            if let Some(rest) = rest {
                entries.values_mut().for_each(|entry| strip(entry, rest));
            }
        }
        Value::Object(fields) => {
            for name in step.split('|') {
                match rest {
                    None => drop(fields.remove(name)),
                    // Upstream leaves no empty lifecycle behind.
                    Some("stopSignal")
                        if fields
                            .get(name)
                            .and_then(Value::as_object)
                            .is_some_and(|own| own.keys().eq(["stopSignal"])) =>
                    {
                        drop(fields.remove(name));
                    }
                    Some(rest) => {
                        if let Some(field) = fields.get_mut(name) {
                            strip(field, rest);
                        }
                    }
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_is_off_is_dropped_unless_it_is_there_already() {
        let deployment = |mode: Option<&str>, others: Value| {
            let mut dir = json!({"medium": "Memory"});
            if let Some(mode) = mode {
                dir["mode"] = mode.into();
            }
            let spec = json!({"containers": [{"name": "c", "volumeMounts": [others]}], "volumes": [{"emptyDir": dir}]});
            Object::from_value(json!({"spec": {"template": {"spec": spec}}})).unwrap()
        };
        let kind = Gvk::new("apps", "v1", "Deployment");
        let mount = json!({"name": "v", "bindMountOptions": ["noexec"]});
        let mut new = deployment(Some("0700"), mount.clone());
        let warnings = drop_fields(&kind, &mut new, None, true);
        let paths: Vec<&str> = warnings.iter().filter_map(|warning| Some(warning.split_once(':')?.0)).collect();
        let wanted = ["containers[0].volumeMounts[0].bindMountOptions", "volumes[0].emptyDir.mode"];
        assert_eq!(paths, wanted.map(|path| format!("spec.template.spec.{path}")));
        assert_eq!(new, deployment(None, json!({"name": "v"})));
        let mut kept = deployment(Some("0711"), mount);
        drop_fields(&kind, &mut kept, Some(&deployment(Some("0700"), json!({"name": "v"}))), true);
        assert_eq!(kept, deployment(Some("0711"), json!({"name": "v"})));
    }

    #[test]
    fn a_lease_is_held_not_elected() {
        let mut lease =
            Object::from_value(json!({"spec": {"holderIdentity": "a", "strategy": "x", "preferredHolder": "b"}}))
                .unwrap();
        drop_fields(&Gvk::new("coordination.k8s.io", "v1", "Lease"), &mut lease, None, true);
        assert_eq!(lease.into_value(), json!({"spec": {"holderIdentity": "a"}}));
    }
}
