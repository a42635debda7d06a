//! Divides replicas by the Sainte-Laguë method, within each cluster's minimum and maximum.
//!
//! A divisor method never takes a replica from a cluster when the total grows or another cluster leaves, so the shares
//! can be recomputed at any time instead of being stored.

use super::decision::Assignment;
use super::stable_hash;

/// The replicas of each cluster, in the order of `clusters`. They sum to less than `total` if the maximums do.
/// `object` breaks ties, so that single replicas do not all go to the same cluster.
pub(crate) fn divide(total: u32, clusters: &[Assignment], object: &str) -> Vec<u32> {
    let mut order: Vec<usize> = (0..clusters.len()).collect();
    order.sort_by_cached_key(|&i| (std::cmp::Reverse(clusters[i].weight), stable_hash(&[object, &clusters[i].name])));
    let mut shares = vec![0; clusters.len()];
    let mut left = total;
    for &i in &order {
        shares[i] = clusters[i].min_replicas.min(left);
        left -= shares[i];
    }
    if left == 0 {
        return shares;
    }
    // The largest multiplier (in units of 2^-64) whose rounded shares fit. Only ties are left to hand out then.
    let at = |multiplier: u128, cluster: &Assignment| {
        let rounded = (multiplier * u128::from(cluster.weight) + (1 << 63)) >> 64;
        let share = u32::try_from(rounded).unwrap_or(u32::MAX);
        share.min(cluster.max_replicas.unwrap_or(u32::MAX)).max(cluster.min_replicas)
    };
    let (mut fits, mut exceeds) = (0, (u128::from(total.min(u32::MAX >> 1)) + 1) << 64);
    while exceeds - fits > 1 {
        let middle = u128::midpoint(fits, exceeds);
        if clusters.iter().map(|cluster| u64::from(at(middle, cluster))).sum::<u64>() <= u64::from(total) {
            fits = middle;
        } else {
            exceeds = middle;
        }
    }
    let mut shares: Vec<u32> = clusters.iter().map(|cluster| at(fits, cluster)).collect();
    let left = total - shares.iter().sum::<u32>();
    order.retain(|&i| at(exceeds, &clusters[i]) > shares[i]);
    for &i in order.iter().take(left as usize) {
        shares[i] += 1;
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clusters(rows: &[(u32, u32, Option<u32>)]) -> Vec<Assignment> {
        let named = rows.iter().zip('a'..);
        named
            .map(|(&(weight, min_replicas, max_replicas), name)| Assignment {
                name: name.to_string(),
                weight,
                min_replicas,
                max_replicas,
            })
            .collect()
    }

    #[test]
    fn shares_follow_weights_within_minimum_and_maximum() {
        let shares = |total, rows: &[_]| divide(total, &clusters(rows), "web");
        assert_eq!(shares(6, &[(2, 0, None), (1, 0, None)]), [4, 2]);
        assert_eq!(shares(9, &[(1, 0, None), (2, 0, None)]), [3, 6]);
        assert_eq!(shares(9, &[(1, 4, Some(6)), (2, 4, Some(8))]), [4, 5]);
        assert_eq!(shares(50, &[(1, 0, None), (1, 0, Some(20))]), [30, 20]);
        assert_eq!(shares(50, &[(1, 0, Some(20))]), [20]);
        assert_eq!(shares(3, &[(1, 2, None), (2, 2, None)]), [1, 2]);
        assert_eq!(shares(5, &[(0, 1, None), (1, 0, None)]), [1, 4]);
        assert_eq!(shares(2_147_483_647, &[(u32::MAX, 0, None)]), [2_147_483_647]);
    }

    #[test]
    fn scaling_up_or_losing_a_cluster_takes_no_replica_from_the_others() {
        let all = clusters(&[(3, 0, None), (1, 2, None), (1, 0, Some(9)), (7, 0, None), (3, 0, None)]);
        let grows = |from: &[u32], to: &[u32]| from.iter().zip(to).all(|(from, to)| from <= to);
        for total in 0..200 {
            let shares = divide(total, &all, "web");
            assert_eq!(shares.iter().sum::<u32>(), total);
            assert!(grows(&shares, &divide(total + 1, &all, "web")), "{total}");
            assert!(grows(&shares, &divide(total, &all[..4], "web")), "{total}");
        }
    }
}
