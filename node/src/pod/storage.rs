//! What a pod may take of the node's disk, and the words in which it is told that it took more.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container as ContainerSpec, Pod};
use quorate_api::quantity::Quantity;

use crate::pod_spec::{ContainerKind, containers};

const RESOURCE: &str = "ephemeral-storage";
const ON_DISK: &str = "";

/// The kubelet's names for the limit of a volume, of the pod and of a container.
pub(crate) const LIMIT_SIGNALS: [&str; 3] = ["emptydirfs.limit", "ephemeralpodfs.limit", "ephemeralcontainerfs.limit"];

/// Bytes by name.
pub type Sizes = BTreeMap<String, u64>;

/// What a pod has on the node's disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Of its volumes, those that it owns.
    pub volumes: Sizes,
    /// Of what its containers have written beside them, and of their logs.
    pub containers: Sizes,
}

#[derive(Clone, Debug, Default)]
pub struct Limits {
    volumes: Vec<(String, Quantity)>,
    pod: Option<Quantity>,
    containers: Vec<(String, Quantity)>,
}

/// Volumes that are a directory on the node's disk for as long as the pod lives.
pub(crate) fn own_volumes(pod: &Pod) -> impl Iterator<Item = &str> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes
        .filter(|volume| {
            volume.empty_dir.as_ref().is_some_and(|source| source.medium.as_deref().unwrap_or_default() == ON_DISK)
        })
        .map(|volume| volume.name.as_str())
}

impl Limits {
    /// None for a pod that may take what it likes.
    pub fn of(pod: &Pod) -> Option<Self> {
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let volumes: Vec<(String, Quantity)> = volumes
            .filter_map(|volume| Some((volume.name.clone(), volume.empty_dir.as_ref()?.size_limit.as_ref()?)))
            .filter_map(|(name, limit)| Some((name, positive(&limit.0)?)))
            .collect();
        let mut all: Vec<(ContainerKind, String, Quantity)> = Vec::new();
        for (kind, container) in containers(pod) {
            all.extend(limit(&container).map(|limit| (kind, container.name.clone(), limit)));
        }
        // As upstream: what an init container has left counts towards the pod's limit alone.
        let lasting = all.iter().filter(|(kind, _, _)| matches!(kind, ContainerKind::Main | ContainerKind::Sidecar));
        let limits = Self {
            volumes,
            pod: of_pod(&all),
            containers: lasting.map(|(_, name, limit)| (name.clone(), limit.clone())).collect(),
        };
        (!limits.volumes.is_empty() || limits.pod.is_some()).then_some(limits)
    }

    /// Whether more has to be known than the sizes of volumes.
    pub(crate) fn need_containers(&self) -> bool {
        self.pod.is_some()
    }

    /// Why the pod has to go, in the words that clients know.
    pub fn exceeded(&self, usage: &Usage) -> Option<String> {
        self.breach(usage).map(|(_signal, message)| message)
    }

    /// [`Self::exceeded`], after the limit's name among [`LIMIT_SIGNALS`].
    pub(crate) fn breach(&self, usage: &Usage) -> Option<(&'static str, String)> {
        let [of_volume, of_whole, of_container] = LIMIT_SIGNALS;
        let of = |sizes: &Sizes, name: &str| sizes.get(name).copied().unwrap_or(0);
        if let Some((name, limit)) = self.volumes.iter().find(|(name, limit)| of(&usage.volumes, name) > bytes(limit)) {
            return Some((of_volume, format!("Usage of EmptyDir volume \"{name}\" exceeds the limit \"{limit}\". ")));
        }
        let whole = usage.volumes.values().chain(usage.containers.values()).sum::<u64>();
        if let Some(limit) = self.pod.as_ref().filter(|limit| whole > bytes(limit)) {
            let message = format!("Pod ephemeral local storage usage exceeds the total limit of containers {limit}. ");
            return Some((of_whole, message));
        }
        let (name, limit) = self.containers.iter().find(|(name, limit)| of(&usage.containers, name) > bytes(limit))?;
        Some((of_container, format!("Container {name} exceeded its local ephemeral storage limit \"{limit}\". ")))
    }
}

fn bytes(limit: &Quantity) -> u64 {
    limit.value().unsigned_abs()
}

fn positive(text: &str) -> Option<Quantity> {
    Quantity::parse(text).ok().filter(|limit| !limit.is_zero() && !limit.is_negative())
}

fn limit(container: &ContainerSpec) -> Option<Quantity> {
    positive(&container.resources.as_ref()?.limits.as_ref()?.get(RESOURCE)?.0)
}

/// What runs at the same time adds up; an init container runs beside the sidecars before it.
fn of_pod(limits: &[(ContainerKind, String, Quantity)]) -> Option<Quantity> {
    let add =
        |sum: Option<Quantity>, limit: &Quantity| Some(sum.map_or_else(|| limit.clone(), |s| s.saturating_add(limit)));
    let (mut together, mut sidecars, mut most): (Option<Quantity>, Option<Quantity>, Option<Quantity>) =
        (None, None, None);
    for (kind, _, limit) in limits {
        match kind {
            ContainerKind::Main => together = add(together, limit),
            ContainerKind::Sidecar => (together, sidecars) = (add(together, limit), add(sidecars, limit)),
            ContainerKind::Init => {
                let beside = add(sidecars.clone(), limit);
                most = larger(most, beside);
            }
            ContainerKind::Ephemeral => {}
        }
    }
    larger(together, most)
}

fn larger(a: Option<Quantity>, b: Option<Quantity>) -> Option<Quantity> {
    match (a, b) {
        (Some(a), Some(b)) => Some(if b.value() > a.value() { b } else { a }),
        (a, b) => a.or(b),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(spec: Value) -> Pod {
        serde_json::from_value(json!({"metadata": {"name": "p"}, "spec": spec})).unwrap()
    }

    fn limited(name: &str, limit: &str) -> Value {
        json!({"name": name, "resources": {"limits": {"ephemeral-storage": limit}}})
    }

    fn sizes(all: &[(&str, u64)]) -> Sizes {
        all.iter().map(|(name, size)| ((*name).to_owned(), size << 20)).collect()
    }

    #[test]
    fn a_pod_that_takes_more_than_it_may_is_told_what() {
        let pod = pod(json!({
            "containers": [limited("a", "2Mi"), limited("b", "1Mi")],
            "volumes": [{"name": "cache", "emptyDir": {"sizeLimit": "1Mi"}}, {"name": "free", "emptyDir": {}},
                {"name": "none", "emptyDir": {"sizeLimit": "0"}}, {"name": "fast", "emptyDir": {"medium": "Memory"}}]
        }));
        let limits = Limits::of(&pod).unwrap();
        assert!(limits.need_containers());
        assert_eq!(own_volumes(&pod).collect::<Vec<_>>(), ["cache", "free", "none"]);
        let told = |volumes: &[(&str, u64)], containers: &[(&str, u64)]| {
            limits.exceeded(&Usage { volumes: sizes(volumes), containers: sizes(containers) })
        };
        assert_eq!(told(&[("cache", 1)], &[("a", 1), ("b", 1)]), None);
        let of_volume = "Usage of EmptyDir volume \"cache\" exceeds the limit \"1Mi\". ";
        assert_eq!(told(&[("cache", 2)], &[]).as_deref(), Some(of_volume));
        let of_pod = "Pod ephemeral local storage usage exceeds the total limit of containers 3Mi. ";
        assert_eq!(told(&[("free", 4)], &[]).as_deref(), Some(of_pod));
        let of_container = "Container b exceeded its local ephemeral storage limit \"1Mi\". ";
        assert_eq!(told(&[], &[("b", 2)]).as_deref(), Some(of_container));
    }

    #[test]
    fn a_sidecar_is_held_to_its_own_limit() {
        let mut sidecar = limited("s", "5Mi");
        sidecar["restartPolicy"] = json!("Always");
        let limits =
            Limits::of(&pod(json!({"initContainers": [sidecar], "containers": [limited("c", "500Mi")]}))).unwrap();
        let exceeded = |size| limits.exceeded(&Usage { containers: sizes(&[("s", size)]), ..Usage::default() });

        assert_eq!(exceeded(5), None);
        assert_eq!(exceeded(6).as_deref(), Some("Container s exceeded its local ephemeral storage limit \"5Mi\". "));
    }

    #[test]
    fn what_runs_at_the_same_time_adds_up() {
        let whole = |spec: Value| Limits::of(&pod(spec)).and_then(|limits| limits.pod).map(|limit| limit.to_string());
        assert_eq!(whole(json!({"containers": [{"name": "c"}]})), None);
        let mut sidecar = limited("s", "1Mi");
        sidecar["restartPolicy"] = json!("Always");
        let spec = json!({"initContainers": [sidecar, limited("i", "5Mi")], "containers": [limited("c", "2Mi")]});
        assert_eq!(whole(spec.clone()).as_deref(), Some("6Mi"));
        let mut last = spec;
        last["initContainers"].as_array_mut().unwrap().reverse();
        assert_eq!(whole(last).as_deref(), Some("5Mi"), "before the sidecar");
    }
}
