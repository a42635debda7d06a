//! The planner's policy for a QuotaPool: what its controller asks for a pending pod or gang, and the proof.
//!
//! A tenant never loses more than it has borrowed. Which of its pods are the borrowed ones is settled only by priority: among
//! equals, those leave that stand in the claimant's way.

use std::collections::{BTreeMap, BTreeSet};

use crate::link::{Loan, Reclaim, Verdict};
use crate::planner::{self, Choose, Claim, Plan};
use crate::pod::{PodInfo, PodKey};
use crate::victims::{LEAVING, Policy, Quota};
use crate::view::View;

/// The placements, and the victims, that let the claimant run. Leaves the view as it was.
pub(crate) fn prove(
    view: &mut View,
    request: &Reclaim,
    claim: &Claim<'_>,
    choose: Choose<'_>,
) -> Result<Plan, Verdict> {
    let nominated =
        |pod: &PodInfo| Some(PodInfo { node_name: view.preemption.nomination(&pod.key)?.to_owned(), ..pod.clone() });
    let earlier: Option<Vec<PodInfo>> = claim.members.iter().map(nominated).collect();
    // Pods outside the pool may have been preempted for it.
    let nodes = earlier.iter().flatten().filter_map(|pod| view.node(&pod.node_name));
    let preempted =
        nodes.flat_map(|state| state.pods.values()).filter(|pod| view.preemption.victims.contains(&pod.key));
    let leaving: BTreeSet<PodKey> = preempted.map(|pod| &pod.key).chain(&request.leaving).cloned().collect();
    let mut loans: BTreeMap<&PodKey, (usize, &str, &[i64])> = BTreeMap::new();
    for (at, loan) in request.loans.iter().enumerate() {
        loans.extend(loan.pods.iter().map(|(key, uid, amounts)| (key, (at, uid.as_str(), amounts.as_slice()))));
    }
    let mut tried = Vec::new();
    for (level, exchanges) in [(0, true), (0, false), (1, true), (1, false)] {
        let (offered, allowance) = offer(&request.loans, level, exchanges);
        if tried.contains(&(offered.clone(), allowance.clone())) {
            continue;
        }
        let amounts = |key: &PodKey| loans.get(key).map_or(&[][..], |(_, _, amounts)| *amounts);
        let companions = |key: &PodKey| request.loans[loans.get(key)?.0].companions.as_ref();
        let on_offer = request.loans.iter().zip(&offered).filter(|(_, is_offered)| **is_offered).map(|(loan, _)| loan);
        // These may have borrowed nothing themselves.
        let following: BTreeSet<&PodKey> = on_offer.clone().flat_map(|loan| loan.companions.iter().flatten()).collect();
        let rank = |pod: &PodInfo| match loans.get(&pod.key) {
            _ if leaving.contains(&pod.key) => Some(LEAVING),
            Some((at, uid, _)) if (offered[*at] || following.contains(&pod.key)) && *uid == pod.uid => {
                Some(pod.priority)
            }
            _ => None,
        };
        let spare = on_offer.filter_map(|loan| Some(&loan.pods.first()?.0)).collect();
        let quota = Quota { amounts: &amounts, allowance: allowance.clone(), deficit: request.deficit.clone(), spare };
        let policy = Policy { rank: &rank, companions: &companions, spends_budgets: true, quota: Some(quota) };
        let confirmed = earlier.as_ref().and_then(|earlier| planner::confirm(view, earlier, &policy));
        if let Some(plan) = confirmed.or_else(|| planner::plan(view, claim, choose, Some(&policy)).ok()) {
            return Ok(plan);
        }
        tried.push((offered.clone(), allowance));
    }
    let own: BTreeSet<&PodKey> = claim.members.iter().map(|pod| &pod.key).collect();
    // The pods that its affinity names stay, and so do its own members.
    let terms = || claim.members.iter().take(1).flat_map(|pod| &pod.affinity.required);
    let anyone = |pod: &PodInfo| {
        (!own.contains(&pod.key) && !terms().any(|term| term.matches(pod, &BTreeMap::new()))).then_some(LEAVING)
    };
    let fits_alone = planner::plan(view, claim, choose, Some(&Policy::ranking(&anyone))).is_ok();
    Err(if fits_alone { Verdict::Blocked } else { Verdict::Unfit })
}

/// For each loan whether it may be evicted, and what each tenant may lose in all. With `exchanges`, a pod may also go in
/// the place of a borrowed one that is no less important.
fn offer(loans: &[Loan], level: u8, exchanges: bool) -> (Vec<bool>, BTreeMap<&str, Vec<i64>>) {
    let (mut allowance, mut highest) = (BTreeMap::<&str, Vec<i64>>::new(), BTreeMap::new());
    let is_borrowed = |loan: &Loan| loan.level.is_some_and(|own| own <= level);
    for loan in loans.iter().filter(|loan| is_borrowed(loan)) {
        let priority = highest.entry(&loan.namespace).or_insert(loan.priority);
        *priority = loan.priority.max(*priority);
        for (_, _, amounts) in &loan.pods {
            let total = allowance.entry(&loan.namespace).or_insert_with(|| vec![0; amounts.len()]);
            total.iter_mut().zip(amounts).for_each(|(total, amount)| *total = total.saturating_add(*amount));
        }
    }
    let is_equal = |loan: &Loan| highest.get(&loan.namespace).is_some_and(|highest| loan.priority <= *highest);
    (loans.iter().map(|loan| is_borrowed(loan) || (exchanges && is_equal(loan))).collect(), allowance)
}
