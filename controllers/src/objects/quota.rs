//! Of a quota, what tells that it wants counting.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_api::quota::Amounts;
use serde::Deserialize;
use serde_json::Value;

use super::projected;

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct ResourceQuota {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: Value,
    pub(crate) status: QuotaStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct QuotaStatus {
    pub(crate) hard: Amounts,
    pub(crate) used: Amounts,
}

projected!(ResourceQuota, NamespaceResourceScope);
