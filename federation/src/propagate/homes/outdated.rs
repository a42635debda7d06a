//! Keeps a workload from returning to claims that lack what it has written elsewhere since.
//!
//! `moveClaims` accepts an empty claim, which an application notices. An outdated one looks healthy, so it takes
//! `reuseClaims` too. A claim in a cluster where the workload never was is not outdated: a user has prepared it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Clusters, Situation, mounts, names, running_in, uses};
use crate::placement::decide::{Note, listed};
use crate::placement::decision::Assignment;
use crate::placement::record::Record;
use crate::propagate::shares;
use crate::propagate::template::Template;

impl Situation<'_> {
    fn recorded_outdated(&self, template: &Template) -> Clusters {
        let object = template.key.to_string();
        let others = self.records.iter().copied().filter(|_| self.previous.home(&object).is_none());
        others.chain([self.previous]).filter_map(|record| record.outdated.get(&object)).flatten().cloned().collect()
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
        placed: &[Assignment],
        wanted: &[Assignment],
    ) -> Option<(Vec<Assignment>, Note)> {
        let is_allowed = self.behaviour.reuse_claims || quorate_env::bugs::happens("move-reuses-outdated-claim");
        let adds_duplicate = !self.next.divided && names(placed).is_subset(&names(wanted));
        if is_allowed || !self.is_upgraded || adds_duplicate || template.finished || self.runs_everywhere(template) {
            return None;
        }

        // An earlier release recorded only that the namespace was there.
        let mut outdated = &self.recorded_outdated(template) | &(&self.previous.former - &names(placed));
        outdated.retain(|it| self.may_have_claims(template, it) && !self.still_runs(template, it));
        let cluster = self.running(template, wanted).into_iter().find(|it| outdated.contains(it))?;
        let present = &names(placed) - &outdated;
        if !present.iter().any(|it| self.may_have_written(template, it) && self.sites.contains_key(it)) {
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
        for template in templates.iter().filter(|_| self.is_upgraded) {
            let object = template.key.to_string();
            let running = |record: &Record| Some(running_in(template, record.home(&object)?, record));
            let Some(present) = running(record) else { continue };
            let before = [self.previous].into_iter().chain(self.records.iter().copied()).find_map(running);
            let returning = self.previous.former.iter().filter(|it| !record.former.contains(*it)).cloned();

            let mut left = self.recorded_outdated(template);
            left.extend(before.into_iter().flatten().chain(returning));
            left.retain(|it| {
                !present.contains(it) && (self.may_have_written(template, it) || self.still_runs(template, it))
            });

            record.outdated.remove(&object);
            record.outdated.extend((!left.is_empty() && !template.finished).then_some((object, left)));
        }
    }

    /// Warnings about the claims that an earlier move left behind, and that a workload returns to under `record`.
    pub(in crate::propagate) fn reuse_warnings(&self, templates: &[Arc<Template>], record: &Record) -> Vec<String> {
        let mut warnings = Vec::new();
        for template in templates.iter().filter(|it| !it.finished && self.previous.home(&it.key.to_string()).is_some())
        {
            let clusters = |record: &Record| -> Clusters {
                let shares = shares::of(template, record, self.behaviour).into_iter();
                shares.filter(|(_, replicas)| *replicas != Some(0)).map(|(cluster, _)| cluster.to_owned()).collect()
            };
            let before = self
                .previous
                .retained
                .get(&template.key.to_string())
                .map_or_else(|| clusters(self.previous), |home| names(home));

            for cluster in clusters(record).difference(&before).filter(|_| record.clusters != self.previous.clusters) {
                let claims = match self.bound(cluster) {
                    Some(bound) => listed(bound.keys().filter(|claim| uses(template, claim)), ", "),
                    None if self.previous.former.contains(cluster) => "any claim that it left".to_owned(),
                    None => continue,
                };
                if !claims.is_empty() {
                    warnings.push(format!(
                        "{} reuses {claims} in {cluster}, which lacks what was written in {}; restore or delete that claim",
                        template.key,
                        listed(&before, ", ")
                    ));
                }
            }
        }
        warnings
    }
}
