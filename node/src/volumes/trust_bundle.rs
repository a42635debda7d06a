//! The projection `clusterTrustBundle`: the certificates of one bundle, or of those of a signer, in one file.

use std::collections::BTreeSet;

use k8s_openapi::api::certificates::v1::ClusterTrustBundle;
use k8s_openapi::api::core::v1::ClusterTrustBundleProjection;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use quorate_api::selector::{FieldSelector, LabelSelector, SelectorError};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::key::pem;

#[derive(Debug, thiserror::Error)]
pub enum TrustBundleError {
    #[error("while listing ClusterTrustBundles")]
    Api(#[from] Box<kube::Error>),
    #[error("while parsing label selector")]
    Selector(#[from] SelectorError),
    #[error("clustertrustbundle.certificates.k8s.io {0:?} not found")]
    NotFound(String),
    #[error("combination of signerName and labelSelector matched zero ClusterTrustBundles")]
    NoneMatches,
    #[error("a ClusterTrustBundle is not PEM")]
    Pem(#[from] rustls::pki_types::pem::Error),
}

pub(super) async fn read(
    client: kube::Client,
    source: &ClusterTrustBundleProjection,
) -> Result<String, TrustBundleError> {
    let fields = match &source.name {
        Some(name) => FieldSelector::equals("metadata.name", name),
        None => FieldSelector::equals("spec.signerName", source.signer_name.as_deref().unwrap_or_default()),
    };
    let only = ListParams::default().fields(&fields.to_string());
    join(Api::<ClusterTrustBundle>::all(client).list(&only).await.map_err(Box::new)?.items, source)
}

/// Each certificate once, in an order that changes only with them.
fn join(
    mut bundles: Vec<ClusterTrustBundle>,
    source: &ClusterTrustBundleProjection,
) -> Result<String, TrustBundleError> {
    if source.name.is_none() {
        let selector = match &source.label_selector {
            Some(selector) => LabelSelector::from_json(Some(&serde_json::json!(selector)))?,
            None => LabelSelector::nothing(),
        };
        bundles.retain(|bundle| selector.matches(bundle.labels()));
    }
    if bundles.is_empty() && source.optional != Some(true) {
        return Err(source.name.clone().map_or(TrustBundleError::NoneMatches, TrustBundleError::NotFound));
    }
    let mut anchors = BTreeSet::new();
    for found in bundles.iter().flat_map(|bundle| CertificateDer::pem_slice_iter(bundle.spec.trust_bundle.as_bytes())) {
        anchors.insert(pem("CERTIFICATE", &found?));
    }
    Ok(anchors.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn the_chosen_bundles_are_joined_without_repetition_or_remarks() {
        let [a, b, c] = [b"a", b"b", b"c"].map(|der| pem("CERTIFICATE", der));
        let bundles = json!([
            {"metadata": {"labels": {"live": "yes"}}, "spec": {"trustBundle": format!("{b}a remark\n{a}")}},
            {"metadata": {}, "spec": {"trustBundle": format!("{c}{a}")}},
        ]);
        let joined = |bundles: &Value, source: Value| {
            join(from_value(bundles.clone()).unwrap(), &from_value(source).unwrap())
                .unwrap_or_else(|error| error.to_string())
        };
        assert_eq!(joined(&bundles, json!({"labelSelector": {}})), format!("{a}{b}{c}"));
        assert_eq!(joined(&bundles, json!({"labelSelector": {"matchLabels": {"live": "yes"}}})), format!("{a}{b}"));
        assert_eq!(joined(&bundles, json!({"optional": true})), "");
        assert_eq!(joined(&bundles, json!({})), TrustBundleError::NoneMatches.to_string());
        assert_eq!(joined(&json!([]), json!({"name": "x"})), "clustertrustbundle.certificates.k8s.io \"x\" not found");
    }
}
