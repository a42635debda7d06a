//! ResourceSlice: the devices that a driver offers.

use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::quote::quote;
use serde_json::Value;

use super::names::{binding_conditions, is_semantic_version, pool_name, qualified_entries};
use super::{capacity, limits, taint};
use crate::core::pod_spec::affinity::node_selector;
use crate::core::pod_spec::volume_sources::csi_driver_name;
use crate::defaulting::{each, ensure};
use crate::display::{AGE, NAME, age, name, text, text_at};
use crate::lists::{bounded, name_of, repeated};
use crate::naming::{dns_label, subdomain};
use crate::rules::{At, Errors, NOT_POSITIVE};
use crate::strategy::{Generation, Strategy};

const MAX_DEVICES: usize = 128;
/// When one of them has taints or consumes counters.
const MAX_LARGE_DEVICES: usize = 64;
const MAX_PROPERTIES: usize = 32;
const MAX_ATTRIBUTE_VALUES: usize = 48;
const MAX_ATTRIBUTE_BYTES: usize = 64;
const MAX_TAINTS: usize = 16;
const NODE_FIELDS: [&str; 4] = ["nodeName", "nodeSelector", "allNodes", "perDeviceNodeSelection"];
const PER_DEVICE: &str = "`perDeviceNodeSelection` is set to true in the ResourceSlice spec";

pub(crate) static STRATEGY: Strategy = Strategy {
    default_times: |slice, now| {
        each(ensure(slice.as_map_mut(), "spec"), "devices", |device| {
            each(device, "taints", |item| taint::default_time(item, now));
        });
    },
    validate_create: |slice| validate(slice, None),
    validate_update: |new, old| validate(new, Some(old)),
    warnings: |slice, _| {
        let driver = text_at(slice, "/spec/driver");
        if driver == driver.to_lowercase() {
            return Vec::new();
        }
        vec![format!("spec.driver: driver names should be lowercase; {} contains uppercase characters", quote(driver))]
    },
    columns: &[
        NAME,
        text("Node", "The node that has the devices."),
        text("Driver", "Who manages them."),
        text("Pool", "The pool they belong to."),
        AGE,
    ],
    cells: |slice, now| {
        let cell = |pointer| Value::from(text_at(slice, pointer));
        vec![name(slice), cell("/spec/nodeName"), cell("/spec/driver"), cell("/spec/pool/name"), age(slice, now)]
    },
    unselectable: &["metadata.namespace"],
    field_labels: |slice| {
        vec![
            ("spec.nodeName", text_at(slice, "/spec/nodeName").to_owned()),
            ("spec.driver", text_at(slice, "/spec/driver").to_owned()),
            ("spec.pool.name", text_at(slice, "/spec/pool/name").to_owned()),
        ]
    },
    generation: Generation::OnSpecChange,
    return_deleted_object: true,
    ..Strategy::DEFAULT
};

fn validate(slice: &Object, old: Option<&Object>) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let (spec, before) = (At::top(slice, "spec"), old.map(|old| At::top(old, "spec")));
    let [pool, devices, counters] = ["pool", "devices", "sharedCounters"].map(|name| spec.field(name));
    csi_driver_name(&spec.field("driver"), &mut errors);
    pool_name(&pool.field("name"), &mut errors);
    if pool.field("resourceSliceCount").number() <= 0 {
        errors.invalid(&pool.field("resourceSliceCount"), NOT_POSITIVE);
    }
    if pool.field("generation").number() < 0 {
        errors.invalid(&pool.field("generation"), "must be greater than or equal to zero");
    }
    if let Some(before) = &before {
        errors.immutable(&pool.field("name"), &before.field("pool").field("name"));
        errors.immutable(&spec.field("driver"), &before.field("driver"));
        errors.immutable(&spec.field("nodeName"), &before.field("nodeName"));
    }
    nodes(&spec, Level::Slice, &mut errors);
    if devices.is_set() && counters.is_set() {
        errors.invalid_value(&spec, "", "only one of `sharedCounters` or `devices` is allowed");
    }
    let large = devices.items().any(|item| item.field("taints").is_set() || item.field("consumesCounters").is_set());
    let max = if large { MAX_LARGE_DEVICES } else { MAX_DEVICES };
    let stored: Vec<At<'_>> = before.iter().flat_map(|before| before.field("devices").items()).collect();
    for item in bounded(&devices, max, &mut errors) {
        let name = name_of(&item);
        let old = stored.iter().find(|old| name_of(old) == name);
        device(&item, old, spec.field("perDeviceNodeSelection").truth(), &mut errors);
    }
    if devices.len() <= max {
        repeated(&devices, name_of).for_each(|item| errors.duplicate_value(&item, name_of(&item)));
    }
    counter_sets(&counters, limits::COUNTER_SETS, &mut errors);
    errors.into_vec()
}

#[derive(Clone, Copy, PartialEq)]
enum Level {
    Slice,
    Device,
}

/// The nodes that reach the devices are given in exactly one way.
fn nodes(owner: &At<'_>, level: Level, errors: &mut Errors) {
    let mut ways = Vec::new();
    for name in NODE_FIELDS {
        let at = owner.field(name);
        match at.value() {
            Some(Value::String(node)) if node.is_empty() => match level {
                Level::Slice => errors.invalid(&at, "must be either unset or set to a non-empty string"),
                Level::Device => errors.invalid(&at, "must not be empty"),
            },
            Some(Value::String(_)) => subdomain(&at, errors),
            Some(Value::Bool(false)) => errors.invalid(&at, "must be either unset or set to true"),
            Some(Value::Object(_)) => {
                node_selector(&at, errors);
                let terms = at.field("nodeSelectorTerms");
                if level == Level::Slice && terms.len() != 1 {
                    errors.invalid_as(&terms, "[]core.NodeSelectorTerm", "must have exactly one node selector term");
                }
            }
            _ => {}
        }
        if !at.is_empty() || at.value().is_some_and(Value::is_object) {
            ways.push(name);
        }
    }
    let (rule, too_many) = match level {
        Level::Slice => (format!("`{}` is required", NODE_FIELDS.join("`, `")), ", but multiple fields are set"),
        Level::Device => (format!("`nodeName`, `nodeSelector`, or `allNodes` is required when {PER_DEVICE}"), ""),
    };
    match ways.len() {
        0 => errors.required(owner, &format!("exactly one of {rule}")),
        1 => {}
        _ => errors.invalid_value(
            owner,
            format!("{{`{}`}}", ways.join("`, `")),
            format!("exactly one of {rule}{too_many}"),
        ),
    }
}

fn device(device: &At<'_>, old: Option<&At<'_>>, selects_nodes: bool, errors: &mut Errors) {
    dns_label(&device.field("name"), errors);
    let (attributes, capacities) = (device.field("attributes"), device.field("capacity"));
    for (what, count, max) in [
        ("attributes and capacities", attributes.len() + capacities.len(), MAX_PROPERTIES),
        ("attribute values", attributes.len(), MAX_ATTRIBUTE_VALUES),
    ] {
        if count > max {
            errors.invalid_value(device, count, format!("the total number of {what} must not exceed {max}"));
        }
    }
    qualified_entries(&attributes, errors, attribute);
    let changed = |name: &str| old.is_none_or(|old| old.field(name).value() != device.field(name).value());
    if changed("capacity") {
        let shared = device.field("allowMultipleAllocations").truth();
        qualified_entries(&capacities, errors, |item, errors| capacity::validate(item, shared, errors));
    }
    if changed("taints") {
        bounded(&device.field("taints"), MAX_TAINTS, errors).for_each(|item| taint::validate(&item, errors));
    }
    counter_sets(&device.field("consumesCounters"), limits::CONSUMPTIONS, errors);
    if selects_nodes {
        nodes(device, Level::Device, errors);
    } else if NODE_FIELDS.iter().any(|name| device.field(name).is_set()) {
        let detail = format!("`nodeName`, `nodeSelector` and `allNodes` can only be set if {PER_DEVICE}");
        errors.invalid_value(device, Value::Null, detail);
    }
    binding_conditions(device, errors);
}

fn attribute(attribute: &At<'_>, errors: &mut Errors) {
    for name in ["string", "version"] {
        let value = attribute.field(name);
        if name == "version" && value.is_set() && !is_semantic_version(value.text()) {
            errors.invalid(&value, "must be a string compatible with semver.org spec 2.0.0");
        }
        if value.text().len() > MAX_ATTRIBUTE_BYTES {
            errors.too_long(&value, MAX_ATTRIBUTE_BYTES);
        }
    }
}

fn counter_sets(list: &At<'_>, max: usize, errors: &mut Errors) {
    for counters in bounded(list, max, errors).map(|set| set.field("counters")) {
        if counters.len() > limits::COUNTERS {
            errors.too_many(&counters, limits::COUNTERS);
        }
    }
}
