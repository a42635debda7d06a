//! Divides the disruptions that a PodDisruptionBudget allows over the clusters that run its pods.
//!
//! The shares never add up to more than the budget. A budget often allows fewer disruptions than there are clusters,
//! so a cluster without a share borrows one while it drains a node, or while it has lost a pod.

use super::decision::Assignment;
use super::divide::divide;

/// The pods that a budget selects in one cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pods {
    pub cluster: String,
    pub wanted: u32,
    pub ready: u32,
    /// A cordoned node has pods of the namespace.
    pub is_draining: bool,
}

impl Pods {
    fn unready(&self) -> u32 {
        self.wanted.saturating_sub(self.ready)
    }
}

/// How many pods may be unavailable in each cluster, in the order of `pods`. `budget` breaks ties.
pub(crate) fn disruptions(allowed: u32, pods: &[Pods], budget: &str) -> Vec<u32> {
    let weighted = |pods: &Pods| Assignment {
        name: pods.cluster.clone(),
        weight: pods.wanted,
        min_replicas: 0,
        max_replicas: Some(pods.wanted),
    };
    let mut shares = divide(allowed, &pods.iter().map(weighted).collect::<Vec<_>>(), budget);
    let mut borrowers: Vec<usize> = (0..pods.len()).filter(|&at| shares[at] == 0 && pods[at].wanted > 0).collect();
    borrowers.retain(|&at| pods[at].unready() > 0 || pods[at].is_draining);
    borrowers.sort_by_key(|&at| pods[at].unready() == 0);
    for &borrower in &borrowers {
        // A lost pod has used up a disruption already, so it comes before another cluster's drain.
        let reserved =
            |at: usize| pods[at].unready().max((pods[at].is_draining && pods[borrower].unready() == 0).into());
        let spare = (0..pods.len()).map(|at| (shares[at].saturating_sub(reserved(at)), at));
        if let Some((_, lender)) = spare.filter(|(spare, _)| *spare > 0).max() {
            shares[lender] -= 1;
            shares[borrower] += 1;
        }
    }
    // Pods that are down beyond their cluster's share use up the others' shares.
    let mut excess = pods
        .iter()
        .zip(&shares)
        .map(|(pods, share)| pods.unready().saturating_sub(*share))
        .fold(0, u32::saturating_add);
    for (pods, share) in pods.iter().zip(&mut shares) {
        let taken = share.saturating_sub(pods.unready()).min(excess);
        (*share, excess) = (*share - taken, excess - taken);
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each cluster is its wanted and ready pods, and whether it drains.
    fn shares(allowed: u32, clusters: &[(u32, u32, bool)]) -> Vec<u32> {
        let pods = clusters.iter().zip('a'..).map(|(&(wanted, ready, is_draining), name)| Pods {
            cluster: name.to_string(),
            wanted,
            ready,
            is_draining,
        });
        disruptions(allowed, &pods.collect::<Vec<_>>(), "web")
    }

    #[test]
    fn disruptions_follow_the_replicas_and_never_exceed_them() {
        assert_eq!(shares(3, &[(4, 4, false), (2, 2, false)]), [2, 1]);
        assert_eq!(shares(9, &[(4, 4, false), (2, 2, false), (0, 0, true)]), [4, 2, 0]);
        assert_eq!(shares(0, &[(4, 4, true), (2, 1, true)]), [0, 0]);
    }

    #[test]
    fn pods_that_are_down_in_one_cluster_protect_those_of_the_others() {
        assert_eq!(shares(2, &[(2, 0, false), (1, 1, true)]), [1, 0]);
        assert_eq!(shares(3, &[(4, 1, false), (2, 2, false)]), [2, 0]);
    }

    #[test]
    fn a_single_disruption_goes_where_it_is_needed_and_stays_until_the_pod_is_back() {
        assert_eq!(shares(1, &[(4, 4, false), (2, 2, false)]), [1, 0]);
        assert_eq!(shares(1, &[(4, 4, false), (2, 2, true)]), [0, 1]);
        assert_eq!(shares(1, &[(4, 4, true), (2, 2, true)]), [1, 0], "one drain after the other");
        assert_eq!(shares(1, &[(4, 4, true), (2, 1, false)]), [0, 1], "the evicted pod is not back");
        assert_eq!(shares(1, &[(4, 3, false), (2, 2, true)]), [1, 0], "the lender has used it");
    }
}
