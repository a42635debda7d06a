//! Which IP families a service has: `clusterIP`, `clusterIPs`, `ipFamilies` and `ipFamilyPolicy`, validated and
//! completed from each other, from the stored service and from the cluster's families. Pure.

use std::collections::BTreeSet;

use quorate_api::field::{FieldError, FieldPath};
use serde_json::{Value, json};

use super::{needs_cluster_ip, update};
use crate::defaulting::{default_value, set, text};
use crate::display::items;
use crate::formats;
use crate::rules::{At, Errors};

pub(super) const FAMILIES: [&str; 2] = ["IPv4", "IPv6"];
const POLICY: &str = "ipFamilyPolicy";
const SINGLE: &str = "SingleStack";
const PREFER: &str = "PreferDualStack";
const REQUIRE: &str = "RequireDualStack";
/// The lists with an item for each family, and what messages call one and several of their items.
const LISTS: [(&str, &str, &str); 2] =
    [("clusterIPs", "cluster IP", "cluster IPs"), ("ipFamilies", "IP family", "IP families")];

pub(super) fn family_of(ip: &str) -> &'static str {
    FAMILIES[usize::from(formats::is_ipv6(ip))]
}

/// Afterwards `ipFamilies` is complete, and `clusterIPs` names addresses for its first items or is `None`. `served` are
/// the cluster's families, the primary first. The errors are those of the first stage that has any.
pub(super) fn settle(spec: &mut Value, old: Option<&Value>, served: &[&str]) -> Result<(), Vec<FieldError>> {
    match (old, text(spec, "clusterIP").to_owned()) {
        (Some(old), _) => update::keep_allocated(spec, old),
        (None, ip) if !ip.is_empty() && items(spec.get("clusterIPs")).is_empty() => {
            set(spec, "clusterIPs", json!([ip]));
        }
        (None, _) => {}
    }
    let old = old.unwrap_or(&Value::Null);
    // An unrelated update gives no second address, though the cluster may have got a second family meanwhile.
    let is_kept =
        ["type", "clusterIP", "clusterIPs", "ipFamilies", POLICY].iter().all(|field| spec[field] == old[field]);
    if !needs_cluster_ip(spec) || (is_kept && spec[POLICY] == PREFER) {
        return Ok(());
    }
    // Where the user's own endpoints are nobody knows, so both families are offered for them.
    let anywhere = spec["clusterIP"] == "None" && spec["selector"].as_object().is_none_or(|labels| labels.is_empty());
    default_value(spec, POLICY, old[POLICY].as_str().unwrap_or(if anywhere { REQUIRE } else { SINGLE }));
    stage(spec, well_formed)?;
    let is_single = spec[POLICY] == SINGLE;
    for (list, _, _) in LISTS {
        // To ask for one family is to let go of the second.
        if is_single
            && spec[list] == old[list]
            && let Some(all) = spec.get_mut(list).and_then(Value::as_array_mut)
        {
            all.truncate(1);
        }
    }
    stage(spec, |spec, errors| consistent(spec, old, served, errors))?;
    let available = if anywhere { &FAMILIES } else { served };
    stage(spec, |spec, errors| satisfiable(spec, available, errors))?;
    let texts = |list: &str| items(spec.get(list)).iter().filter_map(Value::as_str);
    let implied = texts("clusterIPs").filter(|ip| *ip != "None").map(|ip| -> &str { family_of(ip) });
    let mut seen = BTreeSet::new();
    let ranked = texts("ipFamilies")
        .chain(implied)
        .chain(served.iter().chain(available).copied())
        .filter(|family| seen.insert(*family));
    let families: Value = ranked.take(if is_single { 1 } else { FAMILIES.len() }).collect();
    set(spec, "ipFamilies", families);
    Ok(())
}

fn stage(spec: &Value, rules: impl FnOnce(&At<'_>, &mut Errors)) -> Result<(), Vec<FieldError>> {
    let mut errors = Errors::default();
    rules(&At::with_path(Some(spec), FieldPath::new("spec")), &mut errors);
    if errors.is_empty() { Ok(()) } else { Err(errors.into_vec()) }
}

fn well_formed(spec: &At<'_>, errors: &mut Errors) {
    let [one, all, families] = ["clusterIP", "clusterIPs", "ipFamilies"].map(|field| spec.field(field));
    match (one.is_empty(), all.is_empty()) {
        (false, true) => errors.required(&all, ""),
        (false, false) if all.index(0).text() != one.text() => {
            errors.invalid(&all, "first value must match `clusterIP`");
        }
        (true, false) => errors.invalid(&all, "must be empty when `clusterIP` is not specified"),
        _ => {}
    }
    let mut seen = BTreeSet::new();
    for family in families.items() {
        errors.one_of(&family, &FAMILIES);
        if !seen.insert(family.text()) {
            errors.duplicate(&family);
        }
    }
    errors.if_set_one_of(&spec.field(POLICY), &[PREFER, REQUIRE, SINGLE]);
    let (before, headless) = (errors.len(), all.index(0).text() == "None");
    if headless && all.len() > 1 {
        errors.invalid(&all, "'None' must be the first and only value");
    }
    all.items().skip(headless.into()).for_each(|ip| errors.invalid_each(&ip, formats::ip(ip.text())));
    let are_addresses = !headless && errors.len() == before;
    if all.len() > FAMILIES.len() {
        errors.invalid(&all, "may only hold up to 2 values");
    }
    if are_addresses && all.len() > 1 && !formats::is_dual_stack(all.items().map(|ip| ip.text())) {
        errors.invalid(&all, "may specify no more than one IP for each IP family");
    }
    for (index, (ip, family)) in all.items().zip(families.items().map(|family| family.text())).enumerate() {
        if are_addresses && FAMILIES.contains(&family) && family != family_of(ip.text()) {
            errors.invalid(&ip, format!("expected an {family} value as indicated by `ipFamilies[{index}]`"));
        }
    }
}

/// The lists are as long as the policy allows, and the addresses imply no family that the cluster lacks.
fn consistent(spec: &At<'_>, old: &Value, served: &[&str], errors: &mut Errors) {
    let policy = spec.field(POLICY);
    for (list, one, several) in LISTS {
        match (policy.text(), spec.field(list).len(), items(old.get(list)).len()) {
            (SINGLE, 2, _) => errors
                .invalid(&policy, format!("must be '{REQUIRE}' or '{PREFER}' when multiple {several} are specified")),
            (PREFER | REQUIRE, 1, 2) => {
                errors.invalid(&policy, format!("must be '{SINGLE}' to release the secondary {one}"));
            }
            _ => {}
        }
    }
    let all = spec.field("clusterIPs");
    for ip in all.items().skip(spec.field("ipFamilies").len()).filter(|ip| ip.text() != "None") {
        let family = family_of(ip.text());
        if !served.contains(&family) {
            errors.invalid(&all.filed_under(&ip), format!("{family} is not configured on this cluster"));
        }
    }
}

fn satisfiable(spec: &At<'_>, available: &[&str], errors: &mut Errors) {
    if spec.field(POLICY).text() == REQUIRE && available.len() < FAMILIES.len() {
        errors.invalid(&spec.field(POLICY), "this cluster is not configured for dual-stack services");
    }
    for family in spec.field("ipFamilies").items().filter(|family| !available.contains(&family.text())) {
        errors.invalid(&family, "not configured on this cluster");
    }
}
