//! The objects by which users configure Quorate, each with the parser of the component that reads it.
//!
//! The API server runs these parsers on every write, so a new setting needs its line here.

use quorate_api::object::Object;
use quorate_apiserver_admission::configuration::{Check, Validator};
use quorate_apiserver_registry::settings::Settings;
use quorate_federation::hub::validate_switch;
use quorate_node_network::{dns, network};
use quorate_scheduler::{reschedule, tenancy};

const SCHEDULING: &str = "scheduling.quorate.io";
const STORAGE: &str = "storage.k8s.io";

pub(super) fn all(is_hub: bool) -> Vec<Validator> {
    let of = |group, plural, check| Validator { resource: Some((group, plural)), check };
    let annotations = |group, plural, check| of(group, plural, Check::Annotations(check));

    let mut validators = vec![
        of("", "configmaps", Check::Data { namespace: dns::NAMESPACE, name: dns::NAME, check: dns_settings }),
        of(SCHEDULING, "quotapools", Check::Spec(tenancy::validate_pool)),
        of(SCHEDULING, "reschedulepolicies", Check::Spec(|spec, _old, _others| reschedule::validate_policy(spec))),
        of("", "nodes", Check::Labels(network::validate_node_label)),
        annotations("", "nodes", quorate_federation::services::validate_node_annotation),
        annotations("", "services", network::validate_service_annotation),
        annotations("", "pods", reschedule::validate_pod_annotation),
        annotations("", "pods", quorate_node::runtime::simulated::validate_annotation),
        annotations("", "persistentvolumeclaims", quorate_volume_backups::validate_annotation),
        annotations("", "persistentvolumes", quorate_node::volumes::validate_annotation),
        annotations(STORAGE, "csidrivers", quorate_node::volumes::validate_annotation),
        annotations(STORAGE, "storageclasses", quorate_volume_backups::validate_annotation),
        annotations(STORAGE, "storageclasses", quorate_controllers::validate_class_annotation),
        annotations("multicluster.x-k8s.io", "serviceexports", quorate_federation::services::validate_annotation),
    ];

    if is_hub {
        let checks = [Check::Labels(validate_switch), Check::Annotations(validate_switch)];
        validators.extend(checks.map(|check| Validator { resource: None, check }));
    }
    validators
}

fn dns_settings(config_map: &Object, cluster: &Settings) -> Result<(), String> {
    let config_map = serde_json::from_value(config_map.to_value()).map_err(|error| error.to_string())?;
    dns::validate(&config_map, &cluster.cluster_domain, cluster.cluster_dns)
}
