//! Reads a node's `/metrics/resource`, which is in the Prometheus text format.

use std::collections::BTreeMap;
use std::time::Duration;

/// The counters of the node or of one container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Sample {
    /// Total CPU time, and the Unix time at which it was read.
    pub(super) cpu: Option<(Duration, Duration)>,
    pub(super) memory_bytes: Option<u64>,
    /// The Unix time at which the container started.
    pub(super) started: Option<Duration>,
}

/// Namespace, pod and container; all empty for the node itself.
pub(super) type Series = [String; 3];

/// Lines of other metrics, and malformed ones, are skipped. `now` stands in for a missing timestamp.
pub(super) fn parse(text: &str, now: Duration) -> BTreeMap<Series, Sample> {
    let mut samples = BTreeMap::new();
    for line in text.lines() {
        if line.starts_with("container_") || line.starts_with("node_") {
            read_line(line, now, &mut samples);
        }
    }
    samples
}

fn read_line(line: &str, now: Duration, samples: &mut BTreeMap<Series, Sample>) -> Option<()> {
    let (series, numbers) = line.split_once(' ')?;
    let (name, labels) = series.split_once('{').unwrap_or((series, ""));
    // The values are names of the API, which hold no comma, quote or space.
    let label = |wanted: &str| {
        let mut pairs = labels.trim_end_matches('}').split(',').filter_map(|pair| pair.split_once('='));
        pairs
            .find(|(name, _)| *name == wanted)
            .map(|(_, value)| value.trim_matches('"').to_owned())
            .filter(|value| !value.is_empty())
    };
    let (owner, metric) = name.split_once('_')?;
    let series =
        if owner == "node" { Series::default() } else { [label("namespace")?, label("pod")?, label("container")?] };
    let mut numbers = numbers.split_whitespace();
    // A Duration holds any of these values without a cast: Go prints large integers with an exponent.
    let value = Duration::try_from_secs_f64(numbers.next()?.parse().ok()?).ok()?;
    let at = numbers.next().map_or(Some(now), |millis| millis.parse().ok().map(Duration::from_millis))?;
    match metric {
        "cpu_usage_seconds_total" => samples.entry(series).or_default().cpu = Some((value, at)),
        "memory_working_set_bytes" => samples.entry(series).or_default().memory_bytes = Some(value.as_secs()),
        "start_time_seconds" => samples.entry(series).or_default().started = Some(value),
        _ => {}
    }
    Some(())
}
