//! Explicit shares of traffic by cluster, as in `eu=90,us=10`. Pure.

use std::collections::BTreeMap;
use std::str::FromStr;

use quorate_api::validate::dns1123_label;

const MAX_WEIGHT: u32 = 10_000;
/// Every importing cluster stores the weights of every export.
const MAX_CLUSTERS: usize = 100;

/// A cluster without a weight is a standby: it gets traffic only while no cluster with a positive weight can serve.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Weights(BTreeMap<String, u32>);

impl Weights {
    pub(super) fn of(&self, cluster: &str) -> u32 {
        self.0.get(cluster).copied().unwrap_or(0)
    }

    /// A drained cluster gets no traffic, even if no other is left.
    pub(super) fn drains(&self, cluster: &str) -> bool {
        self.0.get(cluster) == Some(&0)
    }

    pub(super) fn clusters(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }
}

impl FromStr for Weights {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut weights = BTreeMap::new();
        for entry in text.split(',').map(str::trim) {
            let parsed = entry.split_once('=').and_then(|(cluster, weight)| Some((cluster, weight.parse().ok()?)));
            let (cluster, weight) = parsed
                .filter(|(cluster, weight)| dns1123_label(cluster).is_empty() && *weight <= MAX_WEIGHT)
                .ok_or_else(|| {
                    format!("invalid weight {entry:?}: give CLUSTER=0 to CLUSTER={MAX_WEIGHT}, such as eu=90,us=10")
                })?;
            if weights.insert(cluster.to_owned(), weight).is_some() {
                return Err(format!("cluster {cluster} has two weights: give it one"));
            }
        }
        if weights.len() > MAX_CLUSTERS {
            return Err(format!("too many weights: name at most {MAX_CLUSTERS} clusters"));
        }
        if weights.values().all(|weight| *weight == 0) {
            return Err("the weights sum to zero: give the cluster that takes the traffic a positive weight, such as \
                        eu=0,us=1"
                .to_owned());
        }
        Ok(Self(weights))
    }
}
