//! Which clusters get an object and with how many replicas, under all that a policy and its record say.

use serde_json::Value;

use super::kinds;
use super::template::Template;
use crate::placement::behaviour::Behaviour;
use crate::placement::decision::Assignment;
use crate::placement::divide::divide;
use crate::placement::record::Record;

pub(super) type Shares<'a> = Vec<(&'a str, Option<u32>)>;

pub(super) fn of<'a>(template: &Template, record: &'a Record, behaviour: &Behaviour) -> Shares<'a> {
    let (plain, object) = (template.shares(record), template.key.to_string());
    if !record.divided || !template.is_workload() {
        return plain;
    }
    let pinned = record.pinned.get(&object);
    let names = pinned.unwrap_or(&record.clusters).iter().map(|assignment| assignment.name.as_str());
    if behaviour.runs_in_each_cluster(&template.body) {
        return names.map(|name| (name, template.replicas())).collect();
    }
    let (Some(limits), Some(total)) = (record.limits.get(&object).filter(|_| pinned.is_none()), template.replicas())
    else {
        return plain;
    };
    let limit = |assignment: &Assignment| Assignment {
        max_replicas: limits.get(&assignment.name).copied().into_iter().chain(assignment.max_replicas).min(),
        ..assignment.clone()
    };
    let limited = divide(total, &record.clusters.iter().map(limit).collect::<Vec<_>>(), &tie_breaker(template));
    // A limit says where replicas are better off, and must not leave any without a cluster.
    let is_complete = limited.iter().sum::<u32>() >= plain.iter().filter_map(|(_, replicas)| *replicas).sum::<u32>();
    if is_complete { names.zip(limited.into_iter().map(Some)).collect() } else { plain }
}

pub(super) fn tie_breaker(template: &Template) -> String {
    format!("{}/{}", template.key.namespace, template.key)
}

/// The metadata and spec of a workload's pods, if the hub can tell them.
pub(super) fn pod_template(template: &Template) -> Option<&Value> {
    let spec = kinds::pod_spec(&template.kind.id).or(template.replicas().map(|_| "/spec/template/spec"))?;
    template.body.pointer(spec.strip_suffix("/spec")?).filter(|pod| pod["spec"]["containers"].is_array())
}
