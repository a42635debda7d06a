//! `topology-mode: Auto`: each zone gets endpoints in proportion to its CPUs, which stand for its share of the traffic. Pure.

use std::collections::BTreeMap;

/// No hints are given if an endpoint would get so many percent more traffic than its even share.
const MAX_OVERLOAD_PERCENT: i128 = 20;

/// The zone that each endpoint serves, by its name; `None` if hints would overload one, or mean nothing. `endpoints` are the
/// ready ones with their own zones, and `cpus` the allocatable CPU of each zone.
pub(super) fn assign<'a>(
    endpoints: &BTreeMap<&'a str, Option<&'a str>>,
    cpus: &BTreeMap<&'a str, i64>,
) -> Option<BTreeMap<&'a str, &'a str>> {
    let mut room = quotas(endpoints.len(), cpus)?;
    let (mut assigned, mut surplus) = (BTreeMap::new(), Vec::new());
    for (name, zone) in endpoints {
        match room.get_mut((*zone)?).filter(|left| **left > 0) {
            Some(left) => {
                *left -= 1;
                assigned.insert(*name, (*zone)?);
            }
            None => surplus.push(*name),
        }
    }
    let short = room.into_iter().flat_map(|(zone, left)| std::iter::repeat_n(zone, left));
    assigned.extend(surplus.into_iter().zip(short));
    Some(assigned)
}

/// How many of `count` endpoints serve each zone.
fn quotas<'a>(count: usize, cpus: &BTreeMap<&'a str, i64>) -> Option<BTreeMap<&'a str, usize>> {
    let (all, total): (i128, i128) = (count.try_into().ok()?, cpus.values().map(|cpu| i128::from(*cpu)).sum());
    if cpus.len() < 2 || cpus.values().any(|cpu| *cpu <= 0) {
        return None;
    }
    // In endpoints, times `total`.
    let fair = |zone: &str| all * i128::from(cpus[zone]);
    let least = |zone| (fair(zone) * 100 - 1) / (total * (100 + MAX_OVERLOAD_PERCENT)) + 1;
    let mut quotas: BTreeMap<&str, i128> = cpus.keys().map(|zone| (*zone, least(zone).max(1))).collect();
    for _ in 0..usize::try_from(all - quotas.values().sum::<i128>()).ok()? {
        *quotas.iter_mut().max_by_key(|(zone, quota)| fair(zone) - **quota * total)?.1 += 1;
    }
    quotas.into_iter().map(|(zone, quota)| Some((zone, usize::try_from(quota).ok()?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is an endpoint's zone, before and after.
    fn served(zones: &'static str, cpus: &[i64]) -> Option<String> {
        let names = "0123456789";
        let endpoints = (0..zones.len()).map(|at| (&names[at..=at], Some(&zones[at..=at]))).collect();
        let cpus = ["a", "b", "c"].into_iter().zip(cpus.iter().copied()).collect();
        Some(assign(&endpoints, &cpus)?.into_values().collect())
    }

    #[test]
    fn endpoints_stay_in_their_zone_unless_another_is_short_of_them() {
        assert_eq!(served("abc", &[4, 4, 4]).unwrap(), "abc");
        assert_eq!(served("aaaaab", &[4, 4, 4]).unwrap(), "aabccb");
        assert_eq!(served("aabb", &[12, 4]).unwrap(), "aaba");
    }

    #[test]
    fn there_are_no_hints_where_they_would_overload_an_endpoint() {
        assert_eq!(served("ab", &[4, 4, 4]), None, "fewer endpoints than zones");
        assert_eq!(served("abca", &[4, 4, 4]), None, "one endpoint would get a third of the traffic");
        assert_eq!(served("aa", &[4]), None, "one zone");
    }
}
