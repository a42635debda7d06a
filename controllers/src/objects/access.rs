//! Roles, and the Secrets of service accounts.

use k8s_openapi::ByteString;
use k8s_openapi::api::rbac::v1::PolicyRule;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::projected;

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ClusterRole {
    pub(crate) metadata: ObjectMeta,
    pub(crate) rules: Option<Vec<PolicyRule>>,
    pub(crate) aggregation_rule: Option<Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct Named {
    pub(crate) name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct TokenSecret {
    pub(crate) metadata: ObjectMeta,
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) data: TokenData,
}

/// The token itself is not kept.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct TokenData {
    #[serde(rename = "token", deserialize_with = "is_filled")]
    pub(crate) has_token: bool,
    #[serde(rename = "namespace", deserialize_with = "is_filled")]
    pub(crate) has_namespace: bool,
    #[serde(rename = "ca.crt")]
    pub(crate) authority: Option<ByteString>,
}

projected!(ClusterRole, ClusterResourceScope);
projected!(TokenSecret, NamespaceResourceScope);

impl TokenSecret {
    pub(crate) const TYPE: &'static str = "kubernetes.io/service-account-token";
}

fn is_filled<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
    Ok(Option::<String>::deserialize(from)?.is_some_and(|text| !text.is_empty()))
}
