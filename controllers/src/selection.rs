//! Which controllers run, in the syntax of kube-controller-manager's `--controllers`.

use std::collections::BTreeSet;

/// Each name that users choose by, with the control loops that it stands for. One without loops is started by name.
const CONTROLLERS: [(&str, &[&str]); 39] = [
    ("certificatesigningrequest", &[]),
    ("clusterrole-aggregation", &["ClusterRoleAggregator"]),
    ("cronjob", &["cronjob"]),
    ("daemonset", &["daemonset"]),
    ("deployment", &["deployment"]),
    ("device-taint-eviction", &["device_taint_eviction"]),
    ("disruption", &["disruption"]),
    ("endpoints", &["endpoint"]),
    ("endpointslice", &["endpoint_slice"]),
    ("endpointslice-mirroring", &["endpoint_slice_mirroring"]),
    ("ephemeral-volume", &["ephemeral_volume"]),
    ("garbage-collector", &[]),
    ("horizontal-pod-autoscaler", &["horizontalpodautoscaler"]),
    ("job", &["job", "job_orphan_pod"]),
    ("legacy-serviceaccount-token-cleaner", &[]),
    (
        "local-storage",
        &["default_storage_class", "local_provisioner", "local_reclaim", "local_placement", "local_roll_call"],
    ),
    ("namespace", &["namespace"]),
    ("node-lifecycle", &["node_lifecycle_controller"]),
    ("persistentvolume-attach-detach", &["attach_detach", "attach_detach_node_status"]),
    ("persistentvolume-binder", &["persistentvolume_claims", "persistentvolume_volumes"]),
    ("persistentvolume-protection", &["pv_protection"]),
    ("persistentvolumeclaim-protection", &["pvc_protection", "pvc_unused"]),
    ("pod-garbage-collector", &["pod_garbage_collector"]),
    ("replicaset", &["replicaset"]),
    ("replicationcontroller", &["replicationmanager"]),
    ("resourceclaim", &["resource_claim", "resource_claim_release"]),
    ("resourcequota", &[]),
    ("root-ca-certificate-publisher", &["root_ca_cert_publisher"]),
    ("service-cidr", &["service_cidr"]),
    ("service-lb", &["load_balancer"]),
    ("serviceaccount", &["serviceaccount"]),
    ("serviceaccount-token", &["serviceaccount_tokens_secret"]),
    ("statefulset", &["statefulset"]),
    ("storage-version-migrator", &[]),
    ("taint-eviction", &["taint_eviction_controller"]),
    ("token-cleaner", &["token_cleaner"]),
    ("ttl-after-finished", &["ttl_jobs_to_delete"]),
    ("volume-backup", &[]),
    ("volumeattributesclass-protection", &["vac_protection"]),
];

/// By default all of them.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    disabled: BTreeSet<&'static str>,
}

impl Selection {
    /// `NAME` enables a controller, `-NAME` disables it, and `*` enables those that are not named.
    pub fn parse(list: &str) -> Result<Self, String> {
        let mut has_all = false;
        let mut enabled = BTreeSet::new();
        let mut disabled = BTreeSet::new();

        for word in list.split(',').map(str::trim) {
            match word.strip_prefix('-') {
                None if word == "*" => has_all = true,
                None => enabled.extend([find(word)?]),
                Some(name) => disabled.extend([find(name)?]),
            }
        }

        if let Some(name) = enabled.intersection(&disabled).next() {
            return Err(format!("{name} is both enabled and disabled; name it once"));
        }
        if !has_all && enabled.is_empty() {
            return Err(format!("no controller would run; write '*,{list}' for all others"));
        }

        disabled.extend(names().filter(|name| !has_all && !enabled.contains(name)));
        Ok(Self { disabled })
    }

    pub fn includes(&self, name: &str) -> bool {
        debug_assert!(names().any(|known| known == name), "unknown controller {name}");
        !self.disabled.contains(name)
    }

    pub(crate) fn includes_loop(&self, control_loop: &str) -> bool {
        !CONTROLLERS.iter().any(|(name, loops)| loops.contains(&control_loop) && self.disabled.contains(name))
    }
}

fn names() -> impl Iterator<Item = &'static str> {
    CONTROLLERS.into_iter().map(|(name, _)| name)
}

/// Upstream's names end in `-controller`, and many of its older ones have no hyphens.
fn find(word: &str) -> Result<&'static str, String> {
    let bare = word.strip_suffix("-controller").unwrap_or(word).replace('-', "");

    names()
        .find(|name| name.replace('-', "") == bare)
        .ok_or_else(|| format!("unknown controller {word:?}; use one of: {}", names().collect::<Vec<_>>().join(", ")))
}
