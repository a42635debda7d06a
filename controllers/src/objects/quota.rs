//! Of a quota, what tells that it wants counting.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_api::quota::Amounts;
use serde::Deserialize;
use serde_json::Value;

use super::projected;

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct ResourceQuota {
    pub metadata: ObjectMeta,
    pub spec: Value,
    pub status: QuotaStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct QuotaStatus {
    pub hard: Amounts,
    pub used: Amounts,
}

projected!(ResourceQuota, NamespaceResourceScope);
