//! The declared rules of PodGroup, Workload and a Job's `spec.scheduling`.

use quorate_api::validate::name_is_path_segment;
use serde_json::Value;

use crate::declared::Check::{self, Each, Has, Immutable, Is, Keyed, MaxItems, Minimum, Required};
use crate::declared::Fields;
use crate::declared::formats::{long_name, short_name};
use crate::rules::{At, Errors};
use crate::scheduling::pod_group::MAX_GANG;
use crate::selectors::label_name;

const MAX_TEMPLATES: usize = 8;
const MAX_PRIORITY: i64 = 1_000_000_000;

pub(super) const POD_GROUP: Fields = &[
    ("workloadRef", &[Immutable, Has(WORKLOAD_REFERENCE)]),
    ("schedulingPolicy", POLICY),
    ("schedulingConstraints", &[Immutable, Has(CONSTRAINTS)]),
    ("disruptionMode", DISRUPTION_MODE),
    ("priorityClassName", CLASS),
    ("priority", PRIORITY),
];
pub(super) const WORKLOAD: Fields = &[
    ("controllerRef", &[Immutable, Has(CONTROLLER_REFERENCE)]),
    (
        "podGroupTemplates",
        &[
            Required,
            MaxItems(MAX_TEMPLATES),
            Check::Change(same_names),
            Keyed("schedulingv1beta1.PodGroupTemplate", &["name"], TEMPLATE),
        ],
    ),
];
/// The Job's strategy refuses changes.
pub(crate) const JOB_SCHEDULING: Fields = &[
    (
        "schedulingPolicy",
        &[
            Is(|policy, errors| union(policy, ["basic", "gang"], errors)),
            Has(&[("gang", &[Has(&[("minCount", &[Minimum(1), Is(fits_transaction)])])])]),
        ],
    ),
    ("schedulingConstraints", &[Has(CONSTRAINTS)]),
    ("disruptionMode", &[Is(|mode, errors| union(mode, ["single", "all"], errors))]),
];

const CONSTRAINTS: Fields = &[("topology", &[MaxItems(1), Each(&[("key", &[Required, Is(label_name)])])])];
const TEMPLATE: Fields = &[
    ("name", &[Required, Is(short_name)]),
    ("schedulingPolicy", POLICY),
    ("schedulingConstraints", &[Immutable, Has(CONSTRAINTS)]),
    ("disruptionMode", DISRUPTION_MODE),
    ("priorityClassName", CLASS),
    ("priority", PRIORITY),
];
const WORKLOAD_REFERENCE: Fields =
    &[("workloadName", &[Required, Is(long_name)]), ("templateName", &[Required, Is(short_name)])];
const CONTROLLER_REFERENCE: Fields =
    &[("apiGroup", &[Is(long_name)]), ("kind", &[Required, Is(segment)]), ("name", &[Required, Is(segment)])];
const POLICY: &[Check] = &[
    Is(|policy, errors| union(policy, ["basic", "gang"], errors)),
    Has(&[("basic", &[Immutable]), ("gang", &[Has(&[("minCount", &[Required, Minimum(1), Is(fits_transaction)])])])]),
];
const DISRUPTION_MODE: &[Check] = &[Immutable, Is(|mode, errors| union(mode, ["single", "all"], errors))];
const CLASS: &[Check] = &[Immutable, Is(long_name)];
const PRIORITY: &[Check] = &[Immutable, Is(user_priority)];

fn union(at: &At<'_>, [first, second]: [&str; 2], errors: &mut Errors) {
    let members = format!("`{first}`, `{second}`");
    match (at.field(first).is_set(), at.field(second).is_set()) {
        (false, false) => errors.invalid_value(at, "", format!("must specify one of: {members}")),
        (true, true) => {
            errors.invalid_value(
                at,
                format!("{{{first}, {second}}}"),
                format!("must specify exactly one of: {members}"),
            );
        }
        _ => {}
    }
}

fn fits_transaction(count: &At<'_>, errors: &mut Errors) {
    if usize::try_from(count.number()).is_ok_and(|count| count > MAX_GANG) {
        let why = "a gang is bound in one transaction; lower minCount, and the further pods are bound one by one";
        errors.invalid(count, format!("must be less than or equal to {MAX_GANG}: {why}"));
    }
}

fn user_priority(priority: &At<'_>, errors: &mut Errors) {
    if priority.number() > MAX_PRIORITY {
        errors.invalid(priority, format!("must be less than or equal to {MAX_PRIORITY}"));
    }
}

fn segment(name: &At<'_>, errors: &mut Errors) {
    errors.invalid_each(name, name_is_path_segment(name.text(), false));
}

fn same_names(new: &At<'_>, old: &At<'_>, errors: &mut Errors) {
    let has =
        |all: &At<'_>, item: &At<'_>| all.items().any(|own| own.field("name").text() == item.field("name").text());
    for added in new.items().filter(|item| !has(old, item)) {
        errors.forbidden(&added, "item may not be added");
    }
    for removed in old.items().filter(|item| !has(new, item)) {
        errors.invalid_value(new, Value::from(removed.field("name").text()), "item may not be removed");
    }
}
