//! Turns successive samples of one node into usage: CPU is a rate between two readings of a counter. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::exposition::{Sample, Series};

/// An average over a longer time than this no longer describes the present.
pub(super) const LONGEST_WINDOW: Duration = Duration::from_secs(60);
/// CPU limits are enforced in periods of 100 ms, so a shorter average is mostly noise.
pub(super) const SHORTEST_WINDOW: Duration = Duration::from_secs(1);

/// What is known of a node and its containers.
#[derive(Debug, Default)]
pub(super) struct NodeUsage(BTreeMap<Series, Meter>);

#[derive(Clone, Copy, Debug)]
struct Meter {
    /// What the next rate is counted from.
    baseline: Sample,
    usage: Option<Usage>,
}

#[derive(Clone, Copy, Debug)]
struct Usage {
    nanocores: u128,
    memory_bytes: u64,
    /// Unix time.
    until: Duration,
    window: Duration,
}

impl Meter {
    fn advanced(before: Option<Self>, sample: Sample) -> Self {
        let Some((cpu, until)) = sample.cpu else { return Self { baseline: sample, usage: None } };
        // A restarted container counts from zero again.
        let before = before.filter(|own| {
            own.baseline.started == sample.started && own.baseline.cpu.is_some_and(|(old, _)| old <= cpu)
        });
        let since = before.and_then(|own| own.baseline.cpu).or(sample.started.map(|started| (Duration::ZERO, started)));
        let span = since.and_then(|(old, at)| Some((cpu.saturating_sub(old), until.checked_sub(at)?)));
        match (span, before, sample.memory_bytes) {
            // Upstream's kubelet refreshes its counters only every ten seconds or so.
            (Some((_, window)), Some(before), _) if window < SHORTEST_WINDOW / 2 => before,
            (Some((used, window)), _, Some(memory_bytes))
                if (SHORTEST_WINDOW / 2..=LONGEST_WINDOW).contains(&window) =>
            {
                let nanocores = used.as_nanos() * 1_000_000_000 / window.as_nanos();
                Self { baseline: sample, usage: Some(Usage { nanocores, memory_bytes, until, window }) }
            }
            _ => Self { baseline: sample, usage: None },
        }
    }
}

impl Usage {
    fn resources(&self) -> Value {
        let cpu = if self.nanocores == 0 { "0".to_owned() } else { format!("{}n", self.nanocores) };
        json!({"cpu": cpu, "memory": format!("{}Ki", self.memory_bytes / 1024)})
    }

    fn interval(&self) -> Option<Value> {
        let until = Timestamp::from_second(i64::try_from(self.until.as_secs()).ok()?).ok()?;
        Some(
            json!({"timestamp": until.to_string(), "window": format!("{}.{:03}s", self.window.as_secs(), self.window.subsec_millis())}),
        )
    }
}

impl NodeUsage {
    /// Containers that are not in `samples` have ended, and are forgotten.
    pub(super) fn advanced(&self, samples: BTreeMap<Series, Sample>) -> Self {
        let advance = |(series, sample): (Series, Sample)| {
            let meter = Meter::advanced(self.0.get(&series).copied(), sample);
            (series, meter)
        };
        Self(samples.into_iter().map(advance).collect())
    }

    /// Whether a second scrape is needed before the node has a CPU rate.
    pub(super) fn lacks_rate(&self) -> bool {
        self.0.get(&Series::default()).is_some_and(|node| node.usage.is_none())
    }

    /// The fields of `NodeMetrics` other than its metadata.
    pub(super) fn of_node(&self) -> Option<Value> {
        let usage = self.0.get(&Series::default())?.usage?;
        let mut fields = usage.interval()?;
        fields["usage"] = usage.resources();
        Some(fields)
    }

    /// The fields of `PodMetrics` other than its metadata. A pod has none unless each running container has a usage.
    pub(super) fn of_pod(&self, namespace: &str, pod: &str) -> Option<Value> {
        let from = self.0.range([namespace.to_owned(), pod.to_owned(), String::new()]..);
        let own = from.take_while(|(series, _)| series[0] == namespace && series[1] == pod);
        let containers: Vec<(&str, Usage)> =
            own.map(|(series, meter)| Some((series[2].as_str(), meter.usage?))).collect::<Option<_>>()?;
        let mut fields = containers.iter().map(|(_, usage)| usage).max_by_key(|usage| usage.window)?.interval()?;
        fields["containers"] =
            containers.iter().map(|(name, usage)| json!({"name": name, "usage": usage.resources()})).collect();
        Some(fields)
    }
}

#[cfg(test)]
mod tests {
    use super::super::exposition::parse;
    use super::*;

    fn scraped(before: &NodeUsage, second: u64, cpu: &str, started: u64) -> NodeUsage {
        let labels = r#"{container="c",namespace="n",pod="p"}"#;
        let text = format!(
            "# TYPE container_cpu_usage_seconds_total counter\n\
             container_cpu_usage_seconds_total{labels} {cpu} {second}000\n\
             container_memory_working_set_bytes{labels} 1.048576e+06 {second}000\n\
             container_start_time_seconds{labels} {started}\n\
             container_cpu_usage_seconds_total{{pod=\"p\"}} garbage\n\
             node_cpu_usage_seconds_total {second} {second}000\n\
             node_memory_working_set_bytes 2048\n"
        );
        before.advanced(parse(&text, Duration::from_secs(second)))
    }

    fn pod(usage: &NodeUsage) -> Option<String> {
        let pod = usage.of_pod("n", "p")?;
        Some(format!("{} {}", pod["window"], pod["containers"][0]["usage"]["cpu"]).replace('"', ""))
    }

    #[test]
    fn cpu_is_the_rate_since_the_last_scrape_or_the_start() {
        let first = scraped(&NodeUsage::default(), 1000, "7", 1);
        assert_eq!((first.lacks_rate(), pod(&first)), (true, None));
        let second = scraped(&first, 1010, "9.5", 1);
        let containers = json!([{"name": "c", "usage": {"cpu": "250000000n", "memory": "1024Ki"}}]);
        let expected = json!({"timestamp": "1970-01-01T00:16:50Z", "window": "10.000s", "containers": containers});
        assert_eq!(second.of_pod("n", "p"), Some(expected));
        assert_eq!(second.of_node().unwrap()["usage"], json!({"cpu": "1000000000n", "memory": "2Ki"}));
        assert_eq!(pod(&scraped(&second, 1010, "9.5", 1)), pod(&second), "the node repeats its reading");
        assert_eq!(pod(&scraped(&second, 1020, "2", 1016)).unwrap(), "4.000s 500000000n", "the container restarted");
        assert_eq!(pod(&scraped(&second, 2000, "99", 1)), None, "the last reading is too old");
        assert_eq!(pod(&scraped(&second, 1020, "NaN", 1)), None);
    }
}
