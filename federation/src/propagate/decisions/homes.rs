//! Decides from the members' bound claims and running objects where each workload with data must run.
//!
//! The result becomes the pins of the stored decision, so it holds while a cluster is unreachable and under the next
//! leader. A workload whose data cannot be located is blocked: it gets no new copy, and its copies stay as they are.

mod elsewhere;
mod outdated;
mod single;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::usage;
use crate::placement::decide::{Note, listed};
use crate::placement::decision::{Assignment, Decision};
use crate::placement::fleet::Candidate;
use crate::placement::policy::Policy;
use crate::placement::record::{Diversion, Record, Stateful};
use crate::propagate::inputs::claims::{BoundClaims, is_claim_of};
use crate::propagate::inputs::kinds::ObjectKey;
use crate::propagate::inputs::template::Template;
use crate::propagate::link::Lookup;

type Clusters = BTreeSet<String>;

/// What one member has in the namespace.
#[derive(Clone, Debug, Default)]
pub(crate) struct Site {
    /// `None` while the claims are unknown.
    pub bound: Option<BoundClaims>,
    /// The policy takes over this member's own objects.
    pub is_adoptable: bool,
    pub is_reachable: bool,
    pub objects: BTreeMap<ObjectKey, Lookup>,
    /// The workloads whose copies have not been stopped.
    pub running: BTreeSet<ObjectKey>,
    /// The hub has never reached it.
    pub is_new: bool,
}

/// One policy in one namespace.
pub(crate) struct Situation<'a> {
    pub policy: &'a Policy,
    pub previous: &'a Record,
    /// The next record, as it would be without this review.
    pub next: &'a Record,
    /// The stored decisions of all policies in the namespace.
    pub records: &'a [&'a Record],
    pub sites: &'a BTreeMap<String, Site>,
    /// Under `adopt`, the members that are only searched for data.
    pub unselected: &'a BTreeMap<String, Site>,
}

#[derive(Debug, Default)]
pub(crate) struct Review {
    pub blocked: BTreeMap<ObjectKey, Note>,
    /// Why workloads do not move in spite of `moveClaims`.
    pub held: Vec<Note>,
    /// By cluster, the objects that [`Site::objects`] must have.
    pub lookups: BTreeMap<String, BTreeSet<ObjectKey>>,
    /// The Jobs, CronJobs and Pods that are adopted where they run.
    pub diverted: BTreeMap<String, Diversion>,
}

fn mounts(template: &Template) -> impl Iterator<Item = &str> {
    usage::mounted_claims(&template.kind.id, &template.body)
}

fn makes_claims(template: &Template) -> bool {
    template.kind.definition.is_some() || !template.body["spec"]["volumeClaimTemplates"].is_null()
}

fn uses(template: &Template, claim: &str) -> bool {
    mounts(template).any(|mounted| mounted == claim) || makes_claims(template) && is_claim_of(claim, &template.key.name)
}

/// The clusters of a home that get pods under the record's strategy, or all of them if none does.
fn running_in(template: &Template, home: &[Assignment], record: &Record) -> Clusters {
    let decision = Decision {
        clusters: home.to_vec(),
        divided: record.divided,
        added: record.added.clone(),
        ..Decision::default()
    };
    let shares = template.shares(&decision).into_iter().filter(|(_, replicas)| *replicas != Some(0));
    let running: Clusters = shares.map(|(cluster, _)| cluster.to_owned()).collect();
    if running.is_empty() { names(home) } else { running }
}

fn names(home: &[Assignment]) -> Clusters {
    home.iter().map(|assignment| assignment.name.clone()).collect()
}

/// Whether what the members have can decide where the object runs.
pub(crate) fn concerns(template: &Template, policy: &Policy) -> bool {
    let may_have_data = template.uses_claims() || policy.spec.adopt && template.kind.definition.is_some();
    (may_have_data || single::may_run_already(template, policy))
        && template.can_be_pinned()
        && !template.key.namespace.is_empty()
}

/// A lost cluster that a user has drained is not searched for data. A failover does not say that its data may be lost.
pub(crate) fn is_given_up(cluster: &Candidate) -> bool {
    !cluster.is_reachable() && cluster.is_drained()
}

pub(crate) fn is_adoptable(policy: &Policy, record: &Record, cluster: &Candidate) -> bool {
    let is_allowed = policy.spec.selects(cluster) && policy.spec.tolerates_own_taints(cluster);
    policy.spec.adopt && (is_allowed || record.involves(&cluster.name)) && !is_given_up(cluster)
}

fn unknown(template: &Template, cluster: &str, cause: &str) -> Note {
    let message = format!(
        "{} waits until the hub has read its data in {cluster}{cause}; if that cluster is lost, drain it or set spec.moveClaims",
        template.key
    );
    Note::new("ClaimsUnknown", message)
}

impl Situation<'_> {
    /// Sets the homes in `stateful`. `templates` are those that the policy places and that this module [`concerns`].
    pub(crate) fn review(&self, mut templates: Vec<Arc<Template>>, stateful: &mut Vec<Stateful>) -> Review {
        // The first workload that mounts a claim decides for the others.
        templates.sort_by_cached_key(|template| {
            let is_new = self.previous.placed(&template.key.to_string()).is_none();
            (is_new && !self.policy.spec.move_claims, template.replicas().is_none(), template.created, is_new)
        });

        let mut review = Review::default();
        let mut users = BTreeMap::new();
        let mut held = BTreeMap::new();
        let mut objects: BTreeMap<_, _> = stateful.drain(..).map(|it| (it.object.clone(), it)).collect();
        for template in &templates {
            if template.is_indivisible() && !template.uses_claims() {
                if let Err(note) = self.locate_run(template, &mut review) {
                    review.blocked.insert(template.key.clone(), note);
                }
                continue;
            }

            let object = template.key.to_string();
            if objects.get(&object).is_some_and(|it| it.is_held) {
                continue;
            }

            let inherited = objects.get(&object).and_then(|it| it.home.clone());
            let placed = inherited.as_deref().or(self.previous.placed(&object));
            let is_follower = mounts(template).any(|claim| users.contains_key(claim));
            let may_move = self.policy.spec.move_claims;
            let otherwise = if may_move { &self.next.clusters[..] } else { placed.unwrap_or_default() };
            let mut home = if may_move {
                Ok(self.follow_move(template, &users))
            } else {
                self.stay(template, placed, &mut users, &mut review)
            };

            let mut is_held = false;
            if let Ok(home) = &mut home {
                let kept = self.follow_held(template, &held).or_else(|| {
                    let present =
                        placed.map(names).or_else(|| self.latest_claims(template).filter(|_| !is_follower))?;
                    let (kept, note) = self.avoid_outdated(template, &present, home.as_deref().unwrap_or(otherwise))?;
                    self.register(template, &kept, &mut held);
                    review.held.push(note);
                    Some(kept)
                });

                is_held = kept.is_some();
                *home = kept.or(home.take());
                if !self.runs_everywhere(template) {
                    self.register(template, home.as_deref().unwrap_or(otherwise), &mut users);
                }
            }

            // A pin would take everything under the Lease along.
            let is_outside = home.iter().flatten().flatten().all(|it| !self.previous.assigns(&it.name));
            if is_held && placed.is_none() && is_outside && self.previous.lease_seconds.is_some() {
                home = review.held.last().cloned().map_or(home, Err);
            }

            let home = home.unwrap_or_else(|note| {
                review.blocked.insert(template.key.clone(), note);
                if objects.get(&object).is_some_and(|it| !it.is_presumed) {
                    objects.remove(&object);
                }
                placed.map(<[_]>::to_vec)
            });
            if home.is_some() {
                let follows_claim = mounts(template).next().is_some();
                let deletes_claims = template.holds_data();
                objects.insert(
                    object.clone(),
                    Stateful { object, deletes_claims, is_presumed: false, home, follows_claim, is_held },
                );
            }
        }

        stateful.extend(objects.into_values());
        review
    }

    /// The home without `moveClaims`. `users` has the clusters in which earlier workloads use each claim.
    fn stay<'t>(
        &self,
        template: &'t Template,
        placed: Option<&[Assignment]>,
        users: &mut BTreeMap<&'t str, Clusters>,
        review: &mut Review,
    ) -> Result<Option<Vec<Assignment>>, Note> {
        let adopted = self.adopted_home(template, placed.is_some(), review)?;
        if placed.is_none() && !mounts(template).any(|claim| users.contains_key(claim)) {
            self.refuse_data_elsewhere(template, review)?;
        }
        if mounts(template).next().is_none() || self.runs_everywhere(template) {
            return Ok(adopted);
        }

        let home = match (adopted, placed) {
            (Some(home), _) => home,
            (None, Some(placed)) => self.kept_home(template, placed)?,
            (None, None) => self.first_home(template, users)?,
        };
        self.register(template, &home, users);
        Ok(Some(home).filter(|home| !home.is_empty()))
    }

    /// With `moveClaims`, the first user of a claim is divided freely, and the others run beside it.
    fn follow_move(&self, template: &Template, users: &BTreeMap<&str, Clusters>) -> Option<Vec<Assignment>> {
        if !self.next.divided || self.runs_everywhere(template) {
            return None;
        }

        let used = mounts(template).find_map(|claim| users.get(claim).cloned());
        let bound =
            || mounts(template).find_map(|claim| self.bound_in(claim)).filter(|_| template.replicas().is_none());
        let mut clusters = used.or_else(bound).unwrap_or_default();
        clusters.retain(|cluster| self.next.assigns(cluster));

        (!clusters.is_empty() && !template.holds_data()).then(|| self.assignments(&clusters))
    }

    /// Where the object runs with data, if one of those is a member's own. The weights keep every replica in place.
    fn adopted_home(
        &self,
        template: &Template,
        is_placed: bool,
        review: &mut Review,
    ) -> Result<Option<Vec<Assignment>>, Note> {
        let mut home = Vec::new();
        let mut has_foreign = false;
        let mut obstacle = None;
        for (cluster, site) in self.sites.iter().filter(|(_, site)| site.is_adoptable) {
            if site.bound.as_ref().is_some_and(BTreeMap::is_empty) {
                continue;
            }
            review.lookups.entry(cluster.clone()).or_default().insert(template.key.clone());
            match site.objects.get(&template.key) {
                Some(Lookup::NoData | Lookup::Copy) => {}
                Some(Lookup::Data { replicas, is_foreign }) => {
                    has_foreign |= is_foreign;
                    home.push(Assignment {
                        name: cluster.clone(),
                        weight: replicas.unwrap_or(1),
                        ..Assignment::default()
                    });
                }
                _ if !site.is_reachable && (is_placed || self.is_copied(template)) => {}
                Some(Lookup::Failed(error)) => obstacle = Some(unknown(template, cluster, &format!(" ({error})"))),
                Some(Lookup::Pending) | None => obstacle = Some(unknown(template, cluster, "")),
            }
        }
        if let Some(note) = obstacle {
            return Err(note);
        }
        if !has_foreign || quorate_env::bugs::happens("adoption-ignores-data") {
            return Ok(None);
        }

        let is_divided = self.next.divided && !self.runs_everywhere(template);
        let counts = home.iter().map(|assignment| assignment.weight);
        let running = counts.fold(0, if is_divided { u32::saturating_add } else { u32::max });
        if template.replicas().is_some_and(|replicas| replicas < running) {
            let message = format!(
                "{} is not adopted, because it runs {running} replicas with data in {} and its template has fewer; \
                 scale the template up, or scale it down there",
                template.key,
                listed(names(&home), ", ")
            );
            return Err(Note::new("AdoptionConflict", message));
        }
        Ok(Some(if is_divided && running > 0 && home.len() > 1 { home } else { self.assignments(&names(&home)) }))
    }

    fn is_copied(&self, template: &Template) -> bool {
        self.sites.values().any(|site| site.objects.get(&template.key) == Some(&Lookup::Copy))
    }

    fn first_home(&self, template: &Template, users: &BTreeMap<&str, Clusters>) -> Result<Vec<Assignment>, Note> {
        let located = common_clusters(template, |claim| users.get(claim).cloned().or_else(|| self.bound_in(claim)))?;
        let unread = match &located {
            Some(clusters) => clusters.iter().find(|cluster| !self.sites.contains_key(*cluster)),
            None => {
                self.next.clusters.iter().map(|it| &it.name).find(|it| self.next.divided && self.bound(it).is_none())
            }
        };
        if let Some(cluster) = unread {
            return Err(unknown(template, cluster, ""));
        }

        let mut home =
            located.as_ref().map_or_else(|| self.next.clusters.clone(), |clusters| self.assignments(clusters));
        // A pin would take everything under the Lease along.
        if self.previous.lease_seconds.is_some() && !home.iter().any(|it| self.next.assigns(&it.name)) {
            return Err(apart(template, &names(&self.next.clusters), &names(&home)));
        }

        let running = self.running(template, &home);
        home.retain(|assignment| running.contains(&assignment.name));
        Ok(home)
    }

    /// Drops the clusters in which the workload neither runs nor has data, so that it does not scale into them.
    fn kept_home(&self, template: &Template, placed: &[Assignment]) -> Result<Vec<Assignment>, Note> {
        let may_have = |cluster: &str, claim: &str| self.bound(cluster).is_none_or(|bound| bound.contains_key(claim));
        let may_have_data = |cluster: &str| mounts(template).any(|claim| may_have(cluster, claim));
        let is_elsewhere = |claim: &&str| !placed.iter().any(|it| may_have(&it.name, claim));

        if let Some(elsewhere) = mounts(template).filter(is_elsewhere).find_map(|claim| self.bound_in(claim)) {
            let can_follow = !placed.iter().any(|it| may_have_data(&it.name))
                && template.body["spec"]["volumeClaimTemplates"].is_null()
                && elsewhere.iter().all(|cluster| self.next.assigns(cluster));
            return if can_follow {
                self.first_home(template, &BTreeMap::new())
            } else {
                Err(apart(template, &names(placed), &elsewhere))
            };
        }
        if !self.previous.divided || !self.next.divided {
            return Ok(placed.to_vec());
        }

        if let [only] = placed
            && let Some(assigned) = self.next.clusters.iter().find(|it| it.name == only.name)
        {
            // No other cluster can take its replicas, so the maximum may only rise.
            let max_replicas = only.max_replicas.zip(assigned.max_replicas).map(|(old, new)| old.max(new));
            return Ok(vec![Assignment { max_replicas, ..only.clone() }]);
        }

        let has_data = placed.iter().any(|it| self.bound(&it.name).is_some() && may_have_data(&it.name));
        let is_idle = template.replicas().is_none_or(|replicas| replicas == 0) && !template.finished;
        let running = if has_data && is_idle { Clusters::new() } else { self.running(template, placed) };
        Ok(placed.iter().filter(|it| running.contains(&it.name) || may_have_data(&it.name)).cloned().collect())
    }

    fn bound(&self, cluster: &str) -> Option<&BoundClaims> {
        self.sites.get(cluster)?.bound.as_ref()
    }

    /// A claim that a move has left behind counts last. The hub's copy counts after a member's own claim, since some
    /// storage classes bind it without any pod.
    fn bound_in(&self, claim: &str) -> Option<Clusters> {
        let mut ranked: BTreeMap<_, Clusters> = BTreeMap::new();
        for cluster in self.sites.keys() {
            if let Some(is_copy) = self.bound(cluster).and_then(|bound| bound.get(claim)) {
                let is_left =
                    self.previous.outdated.values().chain([&self.previous.former]).any(|it| it.contains(cluster));
                ranked.entry((is_left, *is_copy)).or_default().insert(cluster.clone());
            }
        }
        ranked.into_values().next()
    }

    fn runs_everywhere(&self, template: &Template) -> bool {
        &*template.kind.id == "daemonset.apps" || self.policy.behaviour.runs_in_each_cluster(&template.body)
    }

    /// A home that is a part of the clusters has no maximum, since no other cluster can take the replicas beyond it.
    fn assignments(&self, clusters: &Clusters) -> Vec<Assignment> {
        if *clusters == names(&self.next.clusters) {
            return self.next.clusters.clone();
        }
        let assign = |name: &String| {
            let weight = self.next.clusters.iter().find(|it| it.name == *name).map_or(1, |it| it.weight.max(1));
            Assignment { name: name.clone(), weight, ..Assignment::default() }
        };
        clusters.iter().map(assign).collect()
    }

    fn running(&self, template: &Template, home: &[Assignment]) -> Clusters {
        running_in(template, home, self.next)
    }

    fn register<'t>(&self, template: &'t Template, home: &[Assignment], users: &mut BTreeMap<&'t str, Clusters>) {
        let is_undecided = home.is_empty() || template.replicas() == Some(0) && home.len() > 1;
        for claim in mounts(template).filter(|_| !is_undecided) {
            users.entry(claim).or_insert_with(|| self.running(template, home));
        }
    }
}

/// The clusters that have all of the workload's claims that are anywhere.
fn common_clusters(template: &Template, locate: impl Fn(&str) -> Option<Clusters>) -> Result<Option<Clusters>, Note> {
    let mut common: Option<Clusters> = None;
    for clusters in mounts(template).filter_map(locate) {
        common = Some(match common {
            Some(common) if common.is_disjoint(&clusters) => return Err(apart(template, &common, &clusters)),
            Some(common) => &common & &clusters,
            None => clusters,
        });
    }
    Ok(common)
}

fn apart(template: &Template, first: &Clusters, second: &Clusters) -> Note {
    let message = format!(
        "{} must run in {}, but mounts a claim that is bound in {}; copy that data to a new claim, or set spec.moveClaims",
        template.key,
        listed(first, ", "),
        listed(second, ", ")
    );
    Note::new("ClaimsApart", message)
}
