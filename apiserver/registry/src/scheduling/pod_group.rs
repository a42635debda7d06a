//! PodGroup: pods that are scheduled together. Workload: the templates from which a controller makes PodGroups.
//!
//! As upstream's with the gates `GenericWorkload` and `TopologyAwareWorkloadScheduling`. The rules on single fields are in `declared`.

use std::collections::BTreeSet;

use jiff::Timestamp;
use quorate_api::object::Object;
use quorate_api::quorate::scheduling::ROLE_MIN_COUNTS_ANNOTATION;
use quorate_api::validate::label_value;
use serde_json::{Value, json};

use super::super::conditions;
use super::super::defaulting::{default_value, ensure};
use super::super::display::{
    AGE, NAME, NAME_AND_AGE, NONE, age, field, items_at, name, name_and_age, number_at, or, text, text_at,
};
use super::super::rules::{At, Errors};
use super::super::strategy::{Column, Strategy};

/// The largest `minCount`: so many pods are bound in one transaction.
pub const MAX_GANG: usize = 500;
/// Keeps a deleted PodGroup while it has pods that have not ended.
pub const FINALIZER: &str = "scheduling.k8s.io/podgroup-protection";

pub(crate) static POD_GROUP: Strategy = Strategy {
    default: |group| default_value(ensure(group.as_map_mut(), "spec"), "disruptionMode", json!({"single": {}})),
    validate_create: |group| Errors::of(group, roles),
    validate_update: |group, _| Errors::of(group, roles),
    validate_status: |group, _| {
        Errors::of(group, |group, errors| conditions::validate(&At::top(group, "status").field("conditions"), errors))
    },
    columns: COLUMNS,
    cells,
    allow_unconditional_update: false,
    ..Strategy::DEFAULT
};

pub(crate) static WORKLOAD: Strategy = Strategy {
    validate_create: |workload| Errors::of(workload, one_priority),
    validate_update: |workload, _| Errors::of(workload, one_priority),
    columns: NAME_AND_AGE,
    cells: name_and_age,
    allow_unconditional_update: false,
    ..Strategy::DEFAULT
};

const COLUMNS: &[Column] = &[
    NAME,
    text("Policy", "Whether its pods are scheduled one by one (Basic) or together (Gang)."),
    text("Workload", "The Workload whose template it was made from."),
    text("Status", "Whether it has been scheduled."),
    AGE,
];

fn cells(group: &Object, now: Timestamp) -> Vec<Value> {
    let condition = |kind: &str| items_at(group, "/status/conditions").iter().find(|own| own["type"] == kind);
    let status = match (condition("DisruptionTarget"), condition("PodGroupInitiallyScheduled")) {
        (Some(disrupted), _) => field(disrupted, "reason"),
        (None, Some(scheduled)) if scheduled["status"] == "True" => "Scheduled",
        (None, Some(_)) => "Unschedulable",
        (None, None) => "Pending",
    };
    let policy = if group.get("/spec/schedulingPolicy/gang").is_some_and(Value::is_object) { "Gang" } else { "Basic" };
    let workload = or(text_at(group, "/spec/workloadRef/workloadName"), NONE);
    vec![name(group), policy.into(), workload.into(), status.into(), age(group, now)]
}

fn roles(group: &Object, errors: &mut Errors) {
    let roles = At::top(group, "metadata").field("annotations").key(ROLE_MIN_COUNTS_ANNOTATION);
    if !roles.is_set() {
        return;
    }
    let (mut names, mut sum) = (BTreeSet::new(), 0);
    for pair in roles.text().split(',') {
        let parsed =
            pair.split_once('=').and_then(|(name, count)| Some((name.trim(), count.trim().parse::<u16>().ok()?)));
        match parsed {
            Some((name, count)) if !name.is_empty() && label_value(name).is_empty() && names.insert(name) => {
                sum += i64::from(count);
            }
            _ => return errors.invalid(&roles, "must name each role once with its count, as in driver=1,executor=2"),
        }
    }
    let min_count = number_at(group, "/spec/schedulingPolicy/gang/minCount");
    if sum > min_count {
        errors.invalid(
            &roles,
            format!("the counts add up to {sum}: set spec.schedulingPolicy.gang.minCount to at least that"),
        );
    }
}

fn one_priority(workload: &Object, errors: &mut Errors) {
    let templates = items_at(workload, "/spec/podGroupTemplates");
    let differ = |pair: &[Value]| ["priorityClassName", "priority"].iter().any(|name| pair[0][name] != pair[1][name]);
    if templates.windows(2).any(differ) {
        errors.invalid_value(&At::top(workload, "spec"), Value::Null, "detected multiple priority configurations");
    }
}
