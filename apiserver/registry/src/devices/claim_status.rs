//! The status of a ResourceClaim: what is allocated, for whom, and what drivers report of it.

use std::collections::BTreeSet;

use quorate_api::field::FieldError;
use quorate_api::object::Object;
use serde_json::Value;

use super::claim::Requests;
use super::names::{binding_conditions, pool_name};
use super::{class, limits, taint};
use crate::conditions;
use crate::core::pod_spec::affinity::node_selector;
use crate::core::pod_spec::volume_sources::csi_driver_name;
use crate::display::{field, items_at};
use crate::formats::sloppy_cidr;
use crate::keep::keep_metadata;
use crate::lists::bounded;
use crate::naming::dns_label;
use crate::rules::{At, Errors};

/// Driver, pool, device and share.
pub type DeviceId = [String; 4];

pub fn device_id(device: &Value) -> DeviceId {
    ["driver", "pool", "device", "shareID"].map(|name| field(device, name).to_owned())
}

fn allocated(claim: &Object) -> BTreeSet<DeviceId> {
    items_at(claim, "/status/allocation/devices/results").iter().map(device_id).collect()
}

/// Whoever releases a device need not know of its driver's report, which goes with it.
pub(super) fn prepare(new: &mut Object, old: &Object) {
    keep_metadata(new, old);
    let released = &allocated(old) - &allocated(new);
    if let Some(reports) = new.get_mut("/status/devices").and_then(Value::as_array_mut) {
        reports.retain(|report| !released.contains(&device_id(report)));
    }
}

pub(super) fn validate(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let status = At::top(new, "status");
    let (consumers, allocation) = (status.field("reservedFor"), status.field("allocation"));
    for consumer in bounded(&consumers, limits::CONSUMERS, &mut errors) {
        for name in ["resource", "name", "uid"] {
            errors.need(&consumer.field(name));
        }
    }
    let allocated = allocated(new);
    status.field("devices").items().for_each(|item| report(&item, &allocated, &mut errors));
    let is_new = |consumer: &Value| !items_at(old, "/status/reservedFor").contains(consumer);
    if !consumers.is_empty() && !allocation.is_set() {
        errors.forbidden(&consumers, "may not be specified when `allocated` is not set");
    } else if new.is_deleting() && items_at(new, "/status/reservedFor").iter().any(is_new) {
        let detail = "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set";
        errors.forbidden(&consumers, detail);
    }
    if old.get("/status/allocation").is_none() {
        first_allocation(&allocation, &Requests::of(&At::top(new, "spec")), &mut errors);
    }
    errors.into_vec()
}

fn first_allocation(allocation: &At<'_>, requests: &Requests<'_>, errors: &mut Errors) {
    let (devices, nodes) = (allocation.field("devices"), allocation.field("nodeSelector"));
    for result in bounded(&devices.field("results"), limits::REQUESTS, errors) {
        requests.reference(&result.field("request"), errors);
        dns_label(&result.field("device"), errors);
        binding_conditions(&result, errors);
        taint::tolerations(&result, errors);
    }
    requests.configurations(&devices.field("config"), limits::ALLOCATED_CONFIGS, errors);
    if nodes.is_set() {
        node_selector(&nodes, errors);
    }
}

fn report(report: &At<'_>, allocated: &BTreeSet<DeviceId>, errors: &mut Errors) {
    csi_driver_name(&report.field("driver"), errors);
    pool_name(&report.field("pool"), errors);
    dns_label(&report.field("device"), errors);
    if let Some(id) = report.value().map(device_id).filter(|id| !allocated.contains(id)) {
        let [driver, pool, device, share] = id.map(Value::from);
        let shown = format!(r#"{{"Driver":{driver},"Pool":{pool},"Device":{device},"ShareID":{share}}}"#);
        errors.push(FieldError::invalid(report.path(), "", "must be an allocated device in the claim").showing(shown));
    }
    let (list, data) = (report.field("conditions"), report.field("data"));
    if list.len() > limits::CONDITIONS {
        errors.too_many(&list, limits::CONDITIONS);
    }
    conditions::validate(&list, errors);
    if data.is_set() {
        class::driver_data(&data, errors);
    }
    for address in bounded(&report.field("networkData").field("ips"), limits::IPS, errors) {
        match sloppy_cidr(address.text()).map(|parsed| parsed.to_string()) {
            None => {
                errors.invalid(&address, "must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)");
            }
            Some(text) if text != address.text() => {
                errors.invalid(&address, format!("must be in canonical form (\"{text}\")"));
            }
            Some(_) => {}
        }
    }
}
