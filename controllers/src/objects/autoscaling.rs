//! HorizontalPodAutoscalers, in the form of `autoscaling/v2`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::projected;

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct HorizontalPodAutoscaler {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: AutoscalerSpec,
    pub(crate) status: AutoscalerStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct AutoscalerSpec {
    pub(crate) scale_target_ref: ObjectRef,
    pub(crate) min_replicas: Option<i64>,
    pub(crate) max_replicas: i64,
    pub(crate) metrics: Vec<MetricSpec>,
    pub(crate) behavior: Option<Behavior>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ObjectRef {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) api_version: String,
    pub(crate) kind: String,
    pub(crate) name: String,
}

/// The API has one field for each type of metric, and exactly one of them is set.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct MetricSpec {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    #[serde(rename = "resource", alias = "containerResource", alias = "pods", alias = "object", alias = "external")]
    pub(crate) source: MetricSource,
}

/// The fields of all five types of metric.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct MetricSource {
    /// The name of a resource, such as `cpu`.
    pub(crate) name: String,
    pub(crate) container: String,
    pub(crate) metric: MetricName,
    pub(crate) described_object: ObjectRef,
    pub(crate) target: MetricTarget,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct MetricName {
    pub(crate) name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) selector: Option<Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct MetricTarget {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) value: Option<Value>,
    pub(crate) average_value: Option<Value>,
    pub(crate) average_utilization: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Behavior {
    pub(crate) scale_up: ScalingRules,
    pub(crate) scale_down: ScalingRules,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ScalingRules {
    pub(crate) stabilization_window_seconds: Option<i64>,
    pub(crate) select_policy: String,
    pub(crate) policies: Vec<ScalingPolicy>,
    pub(crate) tolerance: Option<Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ScalingPolicy {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) value: i64,
    pub(crate) period_seconds: i64,
}

/// Serializes as a merge patch that sets or clears each of its fields.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct AutoscalerStatus {
    pub(crate) observed_generation: Option<i64>,
    pub(crate) last_scale_time: Option<Time>,
    pub(crate) current_replicas: i64,
    pub(crate) desired_replicas: i64,
    pub(crate) current_metrics: Option<Vec<Value>>,
    pub(crate) conditions: Vec<Value>,
}

projected!(HorizontalPodAutoscaler, NamespaceResourceScope);
