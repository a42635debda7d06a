//! Roles, and the Secrets of service accounts.

use k8s_openapi::ByteString;
use k8s_openapi::api::rbac::v1::PolicyRule;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::projected;

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterRole {
    pub metadata: ObjectMeta,
    pub rules: Option<Vec<PolicyRule>>,
    pub aggregation_rule: Option<Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Named {
    pub name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct TokenSecret {
    pub metadata: ObjectMeta,
    #[serde(rename = "type")]
    pub kind: String,
    pub data: TokenData,
}

/// The token itself is not kept.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct TokenData {
    #[serde(rename = "token", deserialize_with = "is_filled")]
    pub has_token: bool,
    #[serde(rename = "namespace", deserialize_with = "is_filled")]
    pub has_namespace: bool,
    #[serde(rename = "ca.crt")]
    pub authority: Option<ByteString>,
}

projected!(ClusterRole, ClusterResourceScope);
projected!(TokenSecret, NamespaceResourceScope);

impl TokenSecret {
    pub(crate) const TYPE: &'static str = "kubernetes.io/service-account-token";
}

fn is_filled<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
    Ok(Option::<String>::deserialize(from)?.is_some_and(|text| !text.is_empty()))
}
