//! Divides one limit of a ResourceQuota between clusters, so that their sum stays within it.

/// One cluster's amounts of one resource.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Demand {
    pub used: i64,
    /// For the pods and claims that it is about to create.
    pub needed: i64,
    /// It lacks pods, which may need more than their templates say.
    pub is_short: bool,
    /// The limit that it may still enforce. It counts until the cluster has confirmed a lower one.
    pub in_force: i64,
    /// It cannot be reached, so it keeps what it uses and gets no more.
    pub is_lost: bool,
}

/// What each cluster uses stays its own. The rest goes first to those in need, whole and in order, since half of a pod
/// helps neither; then in equal parts to those that lack pods, or else to all.
pub(crate) fn divide(hard: i64, demands: &[Demand]) -> Vec<i64> {
    let used: i128 = demands.iter().map(|it| i128::from(it.used)).sum();
    let Some(mut rest) = i64::try_from(i128::from(hard) - used).ok().filter(|rest| *rest >= 0) else {
        let part =
            |it: &Demand| (i128::from(it.used) * i128::from(hard)).checked_div(used).and_then(|it| it.try_into().ok());
        return demands.iter().map(|it| part(it).unwrap_or_default()).collect();
    };
    let mut limits: Vec<_> = demands.iter().map(|it| it.used + take(&mut rest, it.needed)).collect();
    let any_short = demands.iter().any(|it| it.is_short);
    let shares_rest = |it: &Demand| !it.is_lost && (it.is_short || !any_short);
    let mut sharing = i64::try_from(demands.iter().filter(|it| shares_rest(it)).count()).unwrap_or(i64::MAX);
    for (limit, _) in limits.iter_mut().zip(demands).filter(|(_, it)| shares_rest(it)) {
        let part = rest / sharing + i64::from(rest % sharing > 0);
        *limit += take(&mut rest, part);
        sharing -= 1;
    }
    let held = |it: &Demand| it.used.max(it.in_force);
    let mut free = demands.iter().map(held).fold(hard, i64::saturating_sub).max(0);
    let raise = |(limit, it): (i64, &Demand)| limit.min(held(it)) + take(&mut free, limit - held(it));
    limits.into_iter().zip(demands).map(raise).collect()
}

fn take(rest: &mut i64, wanted: i64) -> i64 {
    let taken = wanted.clamp(0, *rest);
    *rest -= taken;
    taken
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each cluster is its used, needed and enforced amount.
    fn limits(hard: i64, clusters: &[(i64, i64, i64)]) -> Vec<i64> {
        let demand = |&(used, needed, in_force): &_| Demand { used, needed, in_force, ..Demand::default() };
        divide(hard, &clusters.iter().map(demand).collect::<Vec<_>>())
    }

    #[test]
    fn need_comes_first_and_a_limit_rises_only_after_another_has_fallen() {
        assert_eq!(limits(10, &[(4, 0, 0), (1, 0, 0)]), [7, 3]);
        assert_eq!(limits(10, &[(4, 0, 7), (1, 5, 3)]), [4, 3]);
        assert_eq!(limits(10, &[(4, 0, 4), (1, 5, 3)]), [4, 6]);
        assert_eq!(limits(7, &[(3, 1, 3), (3, 1, 3)]), [4, 3]);
    }

    #[test]
    fn a_quota_below_the_use_admits_nothing_new() {
        assert_eq!(limits(3, &[(4, 1, 5), (2, 1, 3)]), [2, 1]);
        assert_eq!(limits(0, &[(0, 1, 0), (0, 0, 0)]), [0, 0]);
        assert_eq!(limits(i64::MAX, &[(i64::MAX, 0, 0), (i64::MAX, 0, 0)]), [i64::MAX / 2; 2]);
    }
}
