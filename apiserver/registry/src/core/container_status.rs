//! What the status of a container may say, and which ways its state may go.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::object::Object;
use quorate_api::validate as names;

use super::super::display::or;
use super::super::rules::{At, Errors};
use super::pod_spec::all_containers;

/// The lists of a pod's status, and the lists of its spec that they are about.
pub(super) const LISTS: [(&str, &str); 3] = [
    ("containerStatuses", "containers"),
    ("initContainerStatuses", "initContainers"),
    ("ephemeralContainerStatuses", "ephemeralContainers"),
];

/// Of items with one name the first counts.
pub(super) fn by_name<'a>(list: &At<'a>) -> BTreeMap<&'a str, At<'a>> {
    let mut found = BTreeMap::new();
    for item in list.items() {
        found.entry(item.field("name").text()).or_insert(item);
    }
    found
}

/// A container that ended stays ended unless a policy or a rule restarts it. Ephemeral ones are never restarted.
pub(super) fn transitions(new: &Object, old: &Object, errors: &mut Errors) {
    let spec = At::top(old, "spec");
    let mut rules = all_containers(&spec).flat_map(|container| container.field("restartPolicyRules").items());
    let all_may_restart = rules.any(|rule| rule.field("action").text() == "RestartAllContainers");
    for (list, of) in LISTS {
        let statuses = At::top(new, "status").field(list);
        let unended = statuses.items().filter(|status| !status.field("state").field("terminated").is_set());
        let unended: BTreeSet<&str> = unended.map(|status| status.field("name").text()).collect();
        let containers = by_name(&spec.field(of));
        for before in At::top(old, "status").field(list).items() {
            let (name, end) = (before.field("name").text(), before.field("state").field("terminated"));
            if !end.is_set() || !unended.contains(name) {
                continue;
            }
            let restarted = all_may_restart
                || containers
                    .get(name)
                    .is_some_and(|container| restarts(container, &spec, end.field("exitCode").number()));
            if !restarted || of == "ephemeralContainers" {
                errors.forbidden(&before.field("state"), "may not be transitioned to non-terminated state");
            }
        }
    }
}

fn restarts(container: &At<'_>, spec: &At<'_>, exit_code: i64) -> bool {
    let by_rule = container.field("restartPolicyRules").items().map(|rule| rule.field("exitCodes")).any(|codes| {
        codes.field("values").items().any(|code| code.number() == exit_code) == (codes.field("operator").text() == "In")
    });
    let policy = or(container.field("restartPolicy").text(), spec.field("restartPolicy").text());
    by_rule || policy == "Always" || (policy == "OnFailure" && exit_code != 0)
}

/// Whom the containers run as.
pub(super) fn users(status: &At<'_>, spec: &At<'_>, errors: &mut Errors) {
    let all = LISTS.into_iter().flat_map(|(list, _)| status.field(list).items());
    for user in all.map(|container| container.field("user").field("linux")).filter(At::is_set) {
        if spec.field("os").field("name").text() == "windows" {
            errors.forbidden(&user, "cannot be set for a windows pod");
            continue;
        }
        errors.within(&user.field("uid"), 0, u32::MAX.into());
        for group in std::iter::once(user.field("gid")).chain(user.field("supplementalGroups").items()) {
            errors.invalid_each(&group, names::group_id(group.number()));
        }
    }
}
