//! Keeps a workload from returning to claims that lack what it has written elsewhere since.
//!
//! `moveClaims` accepts an empty claim, which an application notices. An outdated one looks healthy, so it takes
//! `reuseClaims` too. A claim in a cluster where the workload never was is not outdated: a user has prepared it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Clusters, Situation, makes_claims, mounts, names, running_in, uses};
use crate::placement::decide::{Note, listed};
use crate::placement::decision::Assignment;
use crate::placement::record::{CLAIM_PREFIX, Record};
use crate::propagate::decisions::shares;
use crate::propagate::inputs::template::Template;

/// Its entries in [`Record::outdated`]. A claim that is mounted by name outlives the workload, and so has its own.
fn keys(template: &Template) -> impl Iterator<Item = String> {
    let own = makes_claims(template).then(|| template.key.to_string());
    mounts(template).map(|claim| format!("{CLAIM_PREFIX}{claim}")).chain(own)
}

impl Situation<'_> {
    /// A policy that takes the workload over inherits what its predecessor knows.
    fn recorded_outdated(&self, template: &Template) -> Clusters {
        let object = template.key.to_string();
        let mut records = [self.previous].into_iter().chain(self.records.iter().copied());
        let record = records.find(|record| record.home(&object).is_some()).unwrap_or(self.previous);
        keys(template).filter_map(|key| record.outdated.get(&key)).flatten().cloned().collect()
    }

    /// Where the data of a new workload is, if an earlier one has left its claims outdated somewhere.
    pub(super) fn latest_claims(&self, template: &Template) -> Option<Clusters> {
        let outdated = Some(self.recorded_outdated(template)).filter(|clusters| !clusters.is_empty())?;
        let others = self.sites.keys().filter(|it| !outdated.contains(*it) && self.may_have_claims(template, it));
        Some(others.cloned().collect())
    }

    fn may_have_claims(&self, template: &Template, cluster: &str) -> bool {
        self.bound(cluster).is_none_or(|bound| bound.keys().any(|claim| uses(template, claim)))
    }

    /// The claims that the hub last saw in an unreachable cluster may not be all.
    fn may_have_written(&self, template: &Template, cluster: &str) -> bool {
        self.may_have_claims(template, cluster) || self.sites.get(cluster).is_some_and(|site| !site.is_reachable)
    }

    fn still_runs(&self, template: &Template, cluster: &str) -> bool {
        self.sites.get(cluster).is_some_and(|site| site.running.contains(&template.key))
    }

    /// Where the workload runs instead of `wanted` and why, if a pod would start on an outdated claim there.
    pub(super) fn avoid_outdated(
        &self,
        template: &Template,
        placed: &Clusters,
        wanted: &[Assignment],
    ) -> Option<(Vec<Assignment>, Note)> {
        let is_allowed =
            self.policy.behaviour.reuses_claims() || quorate_env::bugs::happens("move-reuses-outdated-claim");
        let adds_duplicate = !self.next.divided && placed.is_subset(&names(wanted));
        if is_allowed || adds_duplicate || template.finished || self.runs_everywhere(template) {
            return None;
        }

        // An earlier release recorded only that the namespace was there.
        let mut outdated = &self.recorded_outdated(template) | &(&self.previous.former - placed);
        outdated.retain(|it| self.may_have_claims(template, it) && !self.still_runs(template, it));
        let cluster = self.running(template, wanted).into_iter().find(|it| outdated.contains(it))?;
        let present = placed - &outdated;
        // This includes a cluster that has left the federation, whose claims are unknown.
        if !present.iter().any(|it| self.may_have_written(template, it)) {
            return None;
        }

        let claims = self.bound(&cluster).map(|bound| listed(bound.keys().filter(|it| uses(template, it)), ", "));
        let message = format!(
            "{} does not return to {cluster}, where {} lacks what was written in {}; delete that claim to start empty, \
             or set spec.reuseClaims",
            template.key,
            claims.as_deref().unwrap_or("any claim that it left"),
            listed(&present, ", ")
        );

        let others = &names(wanted) - &outdated;
        let home = self.assignments(if self.next.divided && !others.is_empty() { &others } else { &present });
        Some((home, Note::new("OutdatedClaim", message)))
    }

    /// The home of a workload that shares a claim with one that avoids an outdated claim.
    pub(super) fn follow_held(&self, template: &Template, held: &BTreeMap<&str, Clusters>) -> Option<Vec<Assignment>> {
        let clusters = mounts(template).find_map(|claim| held.get(claim))?;
        (!self.runs_everywhere(template)).then(|| self.assignments(clusters))
    }

    /// Notes in `record` the clusters that each workload has left, for as long as they may have its claims.
    pub(in crate::propagate) fn record_outdated(&self, templates: &[Arc<Template>], record: &mut Record) {
        let mut in_use = Vec::new();
        let mut found: BTreeMap<String, Clusters> = BTreeMap::new();
        for template in templates.iter().filter(|it| !it.finished && !self.runs_everywhere(it)) {
            let object = template.key.to_string();
            let running = |record: &Record| Some(running_in(template, record.home(&object)?, record));
            let Some(present) = running(record) else { continue };
            let before = [self.previous].into_iter().chain(self.records.iter().copied()).find_map(running);
            let former =
                self.previous.former.iter().filter(|it| self.bound(it).is_some() || !record.former.contains(*it));

            let mut left = self.recorded_outdated(template);
            left.extend(before.into_iter().flatten().chain(former.cloned()));
            left.retain(|it| self.may_have_written(template, it) || self.still_runs(template, it));
            for key in keys(template) {
                found.entry(key.clone()).or_default().extend(left.iter().cloned());
                in_use.push((key, present.clone()));
            }
        }

        for (key, present) in in_use {
            found.entry(key).and_modify(|left| left.retain(|cluster| !present.contains(cluster)));
        }
        for (key, left) in &mut record.outdated {
            let Some(claim) = key.strip_prefix(CLAIM_PREFIX) else { continue };
            left.retain(|cluster| self.bound(cluster).is_none_or(|bound| bound.contains_key(claim)));
        }
        record.outdated.append(&mut found);
        record.outdated.retain(|_, left| !left.is_empty());
    }

    /// Warnings about the claims that an earlier move left behind, and that a workload returns to under `record`.
    pub(in crate::propagate) fn reuse_warnings(&self, templates: &[Arc<Template>], record: &Record) -> Vec<String> {
        let mut warnings = Vec::new();
        for template in templates.iter().filter(|it| !it.finished) {
            let object = template.key.to_string();
            let Some(home) = record.home(&object) else { continue };
            let clusters = |record: &Record| -> Clusters {
                let shares = shares::of(template, record, &self.policy.behaviour).into_iter();
                shares.filter(|(_, replicas)| *replicas != Some(0)).map(|(cluster, _)| cluster.to_owned()).collect()
            };

            // A scale-up or a new workload can reach such a claim while the clusters stay the same.
            let outdated = self.recorded_outdated(template);
            let is_recorded = |cluster: &String| {
                keys(template).filter_map(|key| record.outdated.get(&key)).any(|left| left.contains(cluster))
            };
            let mut entered = outdated.clone();
            entered.retain(|it| !is_recorded(it) && running_in(template, home, record).contains(it));

            let mut before = Clusters::new();
            if self.previous.home(&object).is_some() && record.clusters != self.previous.clusters {
                before = self.previous.retained.get(&object).map_or_else(|| clusters(self.previous), |it| names(it));
                entered.extend(&clusters(record) - &before);
            }
            let written = if before.is_empty() { "other clusters".to_owned() } else { listed(&before, ", ") };

            for cluster in &entered {
                let claims = match self.bound(cluster) {
                    Some(bound) => listed(bound.keys().filter(|claim| uses(template, claim)), ", "),
                    None if self.previous.former.contains(cluster) || outdated.contains(cluster) => {
                        "any claim that it left".to_owned()
                    }
                    None => continue,
                };
                if !claims.is_empty() {
                    warnings.push(format!(
                        "{object} reuses {claims} in {cluster}, which lacks what was written in {written}; unless the \
                         storage is replicated, restore or delete that claim"
                    ));
                }
            }
        }
        warnings
    }
}
