//! Which clusters get an object and with how many replicas, under all that a policy and its record say.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::placement::behaviour::Behaviour;
use crate::placement::decision::Assignment;
use crate::placement::groups::fill;
use crate::placement::limits::Limits;
use crate::placement::record::Record;
use crate::propagate::inputs::kinds::{self, Kind};
use crate::propagate::inputs::template::Template;

pub(crate) type Shares<'a> = Vec<(&'a str, Option<u32>)>;

pub(crate) fn of<'a>(template: &Template, record: &'a Record, behaviour: &Behaviour) -> Shares<'a> {
    let (plain, object) = (template.shares(record), template.key.to_string());
    if !record.divided || !template.is_workload() {
        return plain;
    }
    let pinned = record.pinned.get(&object);
    let names = pinned.unwrap_or(&record.clusters).iter().map(|assignment| assignment.name.as_str());
    if behaviour.runs_in_each_cluster(&template.body) {
        return names.map(|name| (name, template.replicas())).collect();
    }
    if let Some(diversion) = record.diversion(&object, &template.uid) {
        return diversion.from.is_none().then_some((diversion.to.as_str(), None)).into_iter().collect();
    }
    if template.is_indivisible() && plain.is_empty() {
        let older = template.older_clusters(pinned.unwrap_or(&record.clusters), record);
        let chosen = choose_one(template, &older, record);
        return names.filter(|name| Some(*name) == chosen).map(|name| (name, None)).collect();
    }

    let limits = record.limits.get(&object);
    // A replica with a claim would overflow without its data.
    let overflows = !record.overflow.is_empty() && !record.stateful.contains(&object);
    let Some(total) = template.replicas().filter(|_| pinned.is_none() && (limits.is_some() || overflows)) else {
        return plain;
    };
    let limited = within_limits(template, record, limits.unwrap_or(&Limits::new()));

    // A limit says where replicas are better off, and must not leave any without a cluster.
    if behaviour.places_by_fit() {
        let floors =
            record.clusters.iter().zip(limited).map(|(it, share)| Assignment { min_replicas: share, ..it.clone() });
        let shares = fill(total, &floors.collect::<Vec<_>>(), &record.overflow, &tie_breaker(template));
        return names.zip(shares.into_iter().map(Some)).collect();
    }
    let is_complete = limited.iter().sum::<u32>() >= plain.iter().filter_map(|(_, replicas)| *replicas).sum::<u32>();
    if is_complete { names.zip(limited.into_iter().map(Some)).collect() } else { plain }
}

/// The part of [`of`] for these clusters, without a look at the others. `None` for an object that clusters may share.
pub(crate) fn of_whole<'a>(template: &Template, record: &Record, among: &'a BTreeSet<String>) -> Option<Shares<'a>> {
    if template.can_be_pinned() || matches!(&*template.kind.id, kinds::QUOTA | kinds::BUDGET) {
        return None;
    }

    Some(among.iter().filter(|name| record.involves(name)).map(|name| (name.as_str(), None)).collect())
}

/// The replicas of each of the record's clusters. They sum to less than the template's if the limits do.
pub(crate) fn within_limits(template: &Template, record: &Record, limits: &Limits) -> Vec<u32> {
    let limit = |assignment: &Assignment| Assignment {
        max_replicas: limits.get(&assignment.name).copied().into_iter().chain(assignment.max_replicas).min(),
        ..assignment.clone()
    };
    let clusters: Vec<_> = record.clusters.iter().map(limit).collect();
    fill(template.replicas().unwrap_or_default(), &clusters, &record.overflow, &tie_breaker(template))
}

/// Which of these clusters gets a workload that runs in only one.
pub(crate) fn choose_one<'a>(template: &Template, clusters: &'a [Assignment], record: &Record) -> Option<&'a str> {
    let shares = fill(1, clusters, &record.overflow, &tie_breaker(template));
    clusters.iter().zip(shares).find(|(_, share)| *share > 0).map(|(cluster, _)| cluster.name.as_str())
}

pub(crate) fn tie_breaker(template: &Template) -> String {
    format!("{}/{}", template.key.namespace, template.key)
}

/// The metadata and spec of a workload's pods, if the hub can tell them.
pub(crate) fn pod_template(template: &Template) -> Option<&Value> {
    pod_template_in(&template.kind, &template.body).filter(|_| template.is_workload())
}

/// As [`pod_template`], of a copy or of any custom resource.
pub(crate) fn pod_template_in<'a>(kind: &Kind, body: &'a Value) -> Option<&'a Value> {
    let spec = kinds::pod_spec(&kind.id).unwrap_or("/spec/template/spec");
    body.pointer(spec.strip_suffix("/spec")?).filter(|pod| pod["spec"]["containers"].is_array())
}
