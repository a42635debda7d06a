//! Which nodes a decision looks at. In a large cluster it scores a rotating sample of the feasible ones.

use serde_json::Value;

use crate::pod::PodInfo;
use crate::profile::Profile;
use crate::view::{NodeRef, View};

/// Upstream's `minFeasibleNodesToFind`. Smaller clusters are searched whole.
const MIN_FEASIBLE: usize = 100;
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// How many feasible nodes to find. A pod with preferences gets upstream's share of the cluster, since few nodes may meet them;
/// and so does packing, which fills one node in each sample.
pub(crate) fn size(nodes: usize, pod: &PodInfo, profile: &Profile) -> usize {
    let has_preferences = pod.affinity.weighs() || !pod.list(&["affinity", "nodeAffinity", PREFERRED]).is_empty();
    if !has_preferences && !profile.fit.packs && profile.percentage.is_none() {
        return MIN_FEASIBLE;
    }
    let percent = profile.percentage.unwrap_or(50_usize.saturating_sub(nodes / 125).max(5));
    (nodes * percent / 100).max(MIN_FEASIBLE)
}

/// Every node once. Successive sequence numbers start at successive samples, and neighbours in the order are far apart
/// in the cluster, whose nodes are often registered zone by zone.
pub(crate) fn order(view: &View, sequence: u64, sample: usize) -> Box<dyn Iterator<Item = NodeRef<'_>> + '_> {
    let count = view.slots().len();
    if count <= MIN_FEASIBLE {
        return Box::new(view.node_refs());
    }
    let stride = (count * 618 / 1000..count).find(|stride| gcd(*stride, count) == 1).unwrap_or(1);
    let start = usize::try_from(sequence % count as u64).unwrap_or(0) * sample % count;
    Box::new((start..start + count).map(move |step| view.at(step * stride % count)))
}

/// The one node that the pod's required affinity names, as a DaemonSet's pods do.
pub(crate) fn named_node(pod: &PodInfo) -> Option<&str> {
    let [term] = pod.list(&["affinity", "nodeAffinity", REQUIRED, "nodeSelectorTerms"]) else { return None };
    let fields = term.get("matchFields")?.as_array()?;
    let by_name = fields.iter().find(|field| field["key"] == "metadata.name" && field["operator"] == "In")?;
    match by_name["values"].as_array()?.as_slice() {
        [Value::String(name)] => Some(name),
        _ => None,
    }
}

fn gcd(a: usize, b: usize) -> usize {
    if b == 0 { a } else { gcd(b, a % b) }
}
