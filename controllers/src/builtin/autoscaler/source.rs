//! What an autoscaler reads from the API: pods, and the three metrics APIs. Errors are for its events.

use jiff::Timestamp;
use quorate_api::quantity::Quantity;
use quorate_api::selector::LabelSelector;
use quorate_env::Clock;
use serde::Deserialize;
use serde_json::Value;

use crate::builtin::scale::{Reader, items, text};
use crate::executor::escaped;
use crate::kind::Kind;
use crate::objects::Pod;
use crate::objects::autoscaling::{MetricSource, MetricSpec, ObjectRef};

const RESOURCE_METRICS: &str = "metrics.k8s.io";
const CUSTOM_METRICS: &str = "custom.metrics.k8s.io";
const EXTERNAL_METRICS: &str = "external.metrics.k8s.io";

pub(super) struct Source {
    pub(super) api: Reader,
}

#[derive(Debug)]
pub(super) struct Sample {
    /// The pod or object that was measured; empty for an external metric.
    pub(super) name: String,
    /// In thousandths.
    pub(super) value: i64,
    /// The Unix second at which the measured window began. Resource metrics only.
    pub(super) since: Option<i64>,
}

impl Source {
    pub(super) fn new(client: kube::Client, clock: Clock) -> Self {
        Self { api: Reader::new(client, clock) }
    }

    /// The same for another cluster.
    pub(super) fn through(&self, client: kube::Client) -> Self {
        Self { api: self.api.through(client) }
    }

    pub(super) async fn pods(&self, namespace: &str, selector: &str) -> Result<Vec<Pod>, String> {
        let list =
            self.api.get(&format!("/api/v1/namespaces/{namespace}/pods?labelSelector={}", escaped(selector))).await?;
        items(&list["items"]).map(|pod| Pod::deserialize(pod).map_err(|error| error.to_string())).collect()
    }

    /// The items at a path below a metrics API. There is at least one.
    async fn list(&self, group: &str, path: &str) -> Result<Vec<Value>, String> {
        let versions = self.api.versions(group).await;
        let versions = versions
            .map_err(|why| format!("{group} is not served; install an adapter with an APIService for it ({why})"))?;
        let version = versions.first().map_or("v1beta1", String::as_str);
        let list = self.api.get(&format!("/apis/{group}/{version}/{path}")).await;
        match list
            .map_err(|why| format!("unable to fetch metrics from {group}: {why}"))?
            .get_mut("items")
            .map(Value::take)
        {
            Some(Value::Array(items)) if !items.is_empty() => Ok(items),
            _ => Err(format!("no metrics returned from {group}")),
        }
    }

    /// `pods` is the selector of the target's pods.
    pub(super) async fn samples(
        &self,
        namespace: &str,
        metric: &MetricSpec,
        pods: &str,
    ) -> Result<Vec<Sample>, String> {
        let (source, pods) = (&metric.source, escaped(pods));
        if matches!(metric.kind.as_str(), "Resource" | "ContainerResource") {
            let found = self.list(RESOURCE_METRICS, &format!("namespaces/{namespace}/pods?labelSelector={pods}")).await;
            let found = found.map_err(|why| format!("unable to get metrics for resource {}: {why}", source.name))?;
            return Ok(found.iter().filter_map(|pod| resource_sample(pod, source)).collect());
        }
        let name = escaped(&source.metric.name);
        let series = match &source.metric.selector {
            Some(selector) => {
                escaped(&LabelSelector::from_json(Some(selector)).map_err(|error| error.to_string())?.to_string())
            }
            None => String::new(),
        };
        let (group, path) = match metric.kind.as_str() {
            "Pods" => (
                CUSTOM_METRICS,
                format!("namespaces/{namespace}/pods/*/{name}?labelSelector={pods}&metricLabelSelector={series}"),
            ),
            "Object" => {
                let object = self.described(&source.described_object).await?;
                (CUSTOM_METRICS, format!("namespaces/{namespace}/{object}/{name}?metricLabelSelector={series}"))
            }
            "External" => {
                // The name is the path's resource, which client-go lowers; adapters are written against that.
                let name = escaped(&source.metric.name.to_lowercase());
                (EXTERNAL_METRICS, format!("namespaces/{namespace}/{name}?labelSelector={series}"))
            }
            other => return Err(format!("unknown metric source type {other:?}")),
        };
        let sample = |item: &Value| {
            let value =
                milli(&item["value"]).ok_or_else(|| format!("its value {} is not a quantity", item["value"]))?;
            Ok(Sample { name: text(&item["describedObject"]["name"]).to_owned(), value, since: None })
        };
        let samples = self.list(group, &path).await.and_then(|found| found.iter().map(sample).collect());
        samples.map_err(|why| format!("unable to get metric {}: {why}", source.metric.name))
    }

    /// The path of an object in the custom metrics API. Of all namespaces, an autoscaler may read only its own.
    async fn described(&self, object: &ObjectRef) -> Result<String, String> {
        let resource = self.api.resource(object).await?;
        if Kind::Namespace.is(&resource) {
            return Ok("metrics".to_owned());
        }
        let dot = if resource.group.is_empty() { "" } else { "." };
        Ok(format!("{}{dot}{}/{}", resource.plural, resource.group, escaped(&object.name)))
    }
}

/// The usage of a pod or of one of its containers. A pod that lacks a part of it has none.
fn resource_sample(pod: &Value, source: &MetricSource) -> Option<Sample> {
    let containers =
        items(&pod["containers"]).filter(|own| source.container.is_empty() || own["name"] == *source.container);
    let usages: Vec<i64> = containers.map(|own| milli(&own["usage"][&source.name])).collect::<Option<_>>()?;
    let until: Timestamp = text(&pod["timestamp"]).parse().ok()?;
    let window = quorate_api::duration::nanoseconds(text(&pod["window"])).ok()? / 1_000_000_000;
    Some(Sample {
        name: text(&pod["metadata"]["name"]).to_owned(),
        value: usages.into_iter().reduce(i64::saturating_add)?,
        since: Some(until.as_second() - window),
    })
}

/// A quantity in thousandths.
pub(super) fn milli(quantity: &Value) -> Option<i64> {
    Some(quantity)
        .filter(|value| !value.is_null())
        .and_then(|value| Quantity::from_value(value).ok())
        .map(|own| own.milli_value())
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use kube::client::Body;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn an_external_metric_is_asked_for_in_lower_case() {
        let adapter = tower::service_fn(async |request: http::Request<Body>| {
            let items =
                if request.uri().path().ends_with("/queue_length") { json!([{"value": "3"}]) } else { json!([]) };
            Ok::<_, Infallible>(http::Response::new(Body::from(json!({"items": items}).to_string().into_bytes())))
        });
        let source = Source::new(kube::Client::new(adapter, "a"), Clock::real());
        let metric = json!({"type": "External", "external": {"metric": {"name": "Queue_Length"}}});
        let samples = source.samples("a", &serde_json::from_value(metric).unwrap(), "").await.unwrap();
        assert_eq!(samples.iter().map(|sample| sample.value).collect::<Vec<_>>(), [3000]);
    }
}
