//! `/metrics/resource`: what the node, its pods and their containers use, as metrics-server reads it.

use std::time::Duration;

use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use jiff::Timestamp;

use super::{Node, Refusal};
use crate::runtime::Usage;
use crate::usage::stats::node_usage;

/// A running container.
struct Measured<'a> {
    namespace: &'a str,
    pod: &'a str,
    name: &'a str,
    started: Timestamp,
    usage: Usage,
}

pub(super) async fn metrics(State(node): State<Node>) -> Result<Response, Refusal> {
    let failed = |error: &dyn std::fmt::Display| Refusal::internal(error.to_string());
    let (observed, used) =
        tokio::try_join!(node.runtime.observe(), node.runtime.usage()).map_err(|error| failed(&error))?;
    let whole = node_usage(&node.runtime, &node.env.clock).await.map_err(|error| failed(&error))?;
    let mut containers = Vec::new();
    for pod in observed.values() {
        let Some(sandbox) = pod.sandboxes.first().filter(|own| own.ready && own.node == node.config.name) else {
            continue;
        };
        containers.extend(pod.containers.iter().filter(|own| own.finished_at.is_none()).filter_map(|container| {
            let (started, usage) = (container.started_at?, *used.get(&container.id)?);
            Some(Measured { namespace: &sandbox.namespace, pod: &sandbox.name, name: &container.name, started, usage })
        }));
    }
    Ok(([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text(whole, &containers)).into_response())
}

/// The containers of a pod stand together. Names of the API need no escaping.
fn text(node: Usage, containers: &[Measured<'_>]) -> String {
    let of_pod = |own: &Measured<'_>| format!("namespace=\"{}\",pod=\"{}\"", own.namespace, own.pod);
    let labels = |own: &Measured<'_>| format!("{{container=\"{}\",{}}}", own.name, of_pod(own));
    let pods = containers.chunk_by(|a, b| (a.namespace, a.pod) == (b.namespace, b.pod)).map(|all| {
        let cpu: Duration = all.iter().map(|own| own.usage.cpu).sum();
        let memory_bytes = all.iter().map(|own| own.usage.memory_bytes).fold(0, u64::saturating_add);
        (format!("{{{}}}", of_pod(&all[0])), Usage { cpu, memory_bytes, at: all[0].usage.at })
    });
    let starts = containers.iter().map(|own| format!("{} {:.3}", labels(own), own.started.as_duration().as_secs_f64()));
    [
        usage_of("container", &containers.iter().map(|own| (labels(own), own.usage)).collect::<Vec<_>>()),
        family("container_start_time_seconds", "gauge", starts),
        usage_of("node", &[(String::new(), node)]),
        usage_of("pod", &pods.collect::<Vec<_>>()),
        family("resource_scrape_error", "gauge", [" 0".to_owned()].into_iter()),
    ]
    .concat()
}

fn usage_of(what: &str, all: &[(String, Usage)]) -> String {
    let cpu =
        all.iter().map(|(labels, used)| format!("{labels} {} {}", used.cpu.as_secs_f64(), used.at.as_millisecond()));
    let memory =
        all.iter().map(|(labels, used)| format!("{labels} {} {}", used.memory_bytes, used.at.as_millisecond()));
    family(&format!("{what}_cpu_usage_seconds_total"), "counter", cpu)
        + &family(&format!("{what}_memory_working_set_bytes"), "gauge", memory)
}

fn family(name: &str, kind: &str, samples: impl Iterator<Item = String>) -> String {
    samples.fold(format!("# TYPE {name} {kind}\n"), |text, sample| text + name + &sample + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_uses_what_its_containers_do() {
        let at = Timestamp::from_second(9).unwrap();
        let usage = Usage { cpu: Duration::from_millis(1500), memory_bytes: 7, at };
        let containers = ["a", "b"].map(|name| Measured { namespace: "n", pod: "p", name, started: at, usage });
        let wanted = r#"# TYPE container_cpu_usage_seconds_total counter
container_cpu_usage_seconds_total{container="a",namespace="n",pod="p"} 1.5 9000
container_cpu_usage_seconds_total{container="b",namespace="n",pod="p"} 1.5 9000
# TYPE container_memory_working_set_bytes gauge
container_memory_working_set_bytes{container="a",namespace="n",pod="p"} 7 9000
container_memory_working_set_bytes{container="b",namespace="n",pod="p"} 7 9000
# TYPE container_start_time_seconds gauge
container_start_time_seconds{container="a",namespace="n",pod="p"} 9.000
container_start_time_seconds{container="b",namespace="n",pod="p"} 9.000
# TYPE node_cpu_usage_seconds_total counter
node_cpu_usage_seconds_total 1.5 9000
# TYPE node_memory_working_set_bytes gauge
node_memory_working_set_bytes 7 9000
# TYPE pod_cpu_usage_seconds_total counter
pod_cpu_usage_seconds_total{namespace="n",pod="p"} 3 9000
# TYPE pod_memory_working_set_bytes gauge
pod_memory_working_set_bytes{namespace="n",pod="p"} 14 9000
# TYPE resource_scrape_error gauge
resource_scrape_error 0
"#;
        assert_eq!(text(usage, &containers), wanted);
    }
}
