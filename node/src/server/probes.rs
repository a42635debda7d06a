//! `/metrics/probes`: the results and durations of the containers' probes.

use axum::extract::State;
use axum::response::Response;
use prometheus::DEFAULT_BUCKETS;

use super::Node;
use super::exposition::{self, COUNTER, Family, HISTOGRAM, labels};
use crate::containers::probes::tally;
use crate::pod_spec::PodKey;

pub(super) async fn metrics(State(node): State<Node>) -> Response {
    let mut results = Family::new("prober_probe_total", COUNTER, "Probes, by result.");
    let mut durations =
        Family::new("prober_probe_duration_seconds", HISTOGRAM, "Duration of probes that did not fail.");
    let bounds = DEFAULT_BUCKETS.map(|bound| format!("le=\"{bound}\""));
    for pod in node.pods.all() {
        let PodKey { uid, namespace, name } = PodKey::of(&pod);
        for ((container, kind), counts) in tally::of_pod(&uid) {
            let probe = labels(&[
                ("container", &container),
                ("namespace", &namespace),
                ("pod", &name),
                ("probe_type", kind.title()),
            ]);
            for (result, count) in
                [("successful", counts.successful), ("failed", counts.failed), ("unknown", counts.unknown)]
            {
                results.add(&[&probe, &labels(&[("pod_uid", &uid), ("result", result)])], count);
            }
            for (bound, count) in bounds.iter().zip(counts.at_most) {
                durations.add_suffixed("_bucket", &[&probe, bound], count);
            }
            let timed = counts.successful + counts.unknown;
            durations.add_suffixed("_bucket", &[&probe, "le=\"+Inf\""], timed);
            durations.add_suffixed("_sum", &[&probe], counts.seconds);
            durations.add_suffixed("_count", &[&probe], timed);
        }
    }
    exposition::response(results.text() + &durations.text())
}
