//! What a PodGroup asks of its pods, as the scheduler and the quota pools both count it.

use std::collections::BTreeMap;

use quorate_api::quorate::scheduling::ROLE_MIN_COUNTS_ANNOTATION;
use quorate_reflector::client::{items, text};
use serde_json::Value;

use crate::pod::PodInfo;

/// On a pod.
const ROLE: &str = "scheduling.quorate.io/role";
const TEMPLATE_HASH: &str = "pod-template-hash";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rules {
    /// Zero for the policy `basic`.
    pub(crate) min_count: usize,
    pub(crate) roles: BTreeMap<String, usize>,
    /// The node label in one value of which all pods must run.
    pub(crate) topology: Option<String>,
    /// `disruptionMode: all`.
    pub(crate) leaves_together: bool,
}

/// A pod's place in its group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Member {
    /// Its label, or else its owner.
    pub(crate) role: String,
    /// The name of its controller, or of the Deployment above that; empty for a pod without one.
    owner: String,
}

/// The pods that must be bound at once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Need {
    pub(crate) count: usize,
    /// So many of them must have each role.
    pub(crate) roles: BTreeMap<String, usize>,
}

/// What is known of when a pod ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lifetime {
    /// `activeDeadlineSeconds`.
    deadline: Option<i64>,
    grace: i64,
}

impl Rules {
    pub(crate) fn from_json(annotations: &Value, spec: &Value) -> Self {
        let min_count = spec["schedulingPolicy"]["gang"]["minCount"].as_u64().unwrap_or(0);
        let min_count = if quorate_env::bugs::happens("gang-of-one") { 1 } else { min_count };
        let pairs = annotations[ROLE_MIN_COUNTS_ANNOTATION].as_str().unwrap_or_default().split(',');
        let pairs = pairs.filter_map(|pair| pair.split_once('='));
        Self {
            min_count: usize::try_from(min_count).unwrap_or(usize::MAX),
            roles: pairs
                .filter_map(|(role, count)| Some((role.trim().to_owned(), count.trim().parse().ok()?)))
                .collect(),
            topology: spec["schedulingConstraints"]["topology"][0]["key"].as_str().map(str::to_owned),
            leaves_together: spec["disruptionMode"]["all"].is_object(),
        }
    }

    /// Members that have succeeded count like bound ones, unless they are left from another Job's use of the group.
    pub(crate) fn need(&self, bound: &[&Member], succeeded: &[&Member], waiting: &[&Member]) -> Need {
        let counts = |done: &&&Member| !bound.is_empty() || waiting.iter().any(|own| own.owner == done.owner);
        let started: Vec<&&Member> = bound.iter().chain(succeeded.iter().filter(counts)).collect();
        let mut roles = self.roles.clone();
        // Unless it names its roles, a gang starts with a pod of each role that it has.
        if roles.is_empty() && started.is_empty() {
            roles.extend(waiting.iter().map(|member| (member.role.clone(), 1)));
            if roles.len() > self.min_count || roles.len() == 1 {
                roles.clear();
            }
        }
        for member in &started {
            if let Some(count) = roles.get_mut(&member.role) {
                *count = count.saturating_sub(1);
            }
        }
        roles.retain(|_, count| *count > 0);
        Need { count: self.min_count.saturating_sub(started.len()).max(total(&roles)), roles }
    }
}

/// The counts come from an annotation, which nothing validates.
fn total(roles: &BTreeMap<String, usize>) -> usize {
    roles.values().copied().fold(0, usize::saturating_add)
}

impl Need {
    pub(crate) fn of(count: usize) -> Self {
        Self { count, roles: BTreeMap::new() }
    }

    /// Whether a pod of this role is one of those needed.
    pub(crate) fn wants(&self, role: &str) -> bool {
        self.roles.get(role).is_some_and(|count| *count > 0) || self.count > total(&self.roles)
    }

    pub(crate) fn take(&mut self, role: &str) {
        self.count = self.count.saturating_sub(1);
        if let Some(count) = self.roles.get_mut(role) {
            *count = count.saturating_sub(1);
        }
    }

    /// A role of which `members` has too few.
    pub(crate) fn lacking_role(&self, members: &[&Member]) -> Option<(&str, usize)> {
        let has = |role: &str| members.iter().filter(|member| member.role == role).count();
        self.roles.iter().map(|(role, count)| (role.as_str(), *count)).find(|(role, count)| has(role) < *count)
    }
}

impl Member {
    fn new(role: Option<&str>, controller: &str, hash: Option<&str>) -> Self {
        let owner = hash.and_then(|hash| controller.strip_suffix(hash)?.strip_suffix('-')).unwrap_or(controller);
        Self { role: role.unwrap_or(owner).to_owned(), owner: owner.to_owned() }
    }

    pub(crate) fn of(pod: &PodInfo) -> Self {
        let label = |name: &str| pod.labels.get(name).map(String::as_str);
        Self::new(label(ROLE), pod.controller.as_ref().map_or("", |owner| &owner.name), label(TEMPLATE_HASH))
    }

    pub(crate) fn from_json(pod: &Value) -> Self {
        let label = |name: &str| pod["metadata"]["labels"][name].as_str();
        let owner = items(pod, "/metadata/ownerReferences").iter().find(|owner| owner["controller"] == true);
        Self::new(label(ROLE), owner.map_or("", |owner| text(owner, "/name")), label(TEMPLATE_HASH))
    }
}

impl Lifetime {
    /// None for a pod that is restarted for ever.
    pub(crate) fn from_json(pod: &Value) -> Option<Self> {
        let (spec, policy) = (&pod["spec"], text(pod, "/spec/restartPolicy"));
        let deadline = spec["activeDeadlineSeconds"].as_i64();
        let grace = spec["terminationGracePeriodSeconds"].as_i64().unwrap_or(0);
        (deadline.is_some() || matches!(policy, "Never" | "OnFailure")).then_some(Self { deadline, grace })
    }

    /// The Unix second at which a pod that started at `start` is stopped.
    pub(crate) fn stopped_at(self, start: i64) -> Option<i64> {
        Some(start.saturating_add(self.deadline?))
    }

    /// Whether a pod that starts `now` is gone by `limit`, both in Unix seconds.
    pub(crate) fn ends_by(self, now: i64, limit: Option<i64>) -> bool {
        self.stopped_at(now).zip(limit).is_some_and(|(end, limit)| end.saturating_add(self.grace) <= limit)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each letter is a pod of the controller with that name.
    fn need(min_count: usize, roles: &str, pods: [&str; 3]) -> (usize, String) {
        let spec = json!({"schedulingPolicy": {"gang": {"minCount": min_count}}});
        let rules = Rules::from_json(&json!({ROLE_MIN_COUNTS_ANNOTATION: roles}), &spec);
        let members = pods.map(|all| all.chars().map(|c| Member::new(None, &c.to_string(), None)).collect::<Vec<_>>());
        let [bound, succeeded, waiting] = members.each_ref().map(|all| all.iter().collect::<Vec<_>>());
        let need = rules.need(&bound, &succeeded, &waiting);
        (need.count, need.roles.iter().map(|(role, count)| role.repeat(*count)).collect())
    }

    #[test]
    fn members_that_succeeded_count_unless_they_are_another_jobs() {
        assert_eq!(need(4, "", ["", "aaaa", "aa"]).0, 0);
        assert_eq!(need(4, "", ["bb", "a", "b"]).0, 1);
        assert_eq!(need(4, "", ["", "aaaa", "bbbb"]).0, 4);
    }

    #[test]
    fn each_role_has_its_minimum() {
        assert_eq!(need(3, "", ["", "", "deeee"]), (3, "de".to_owned()));
        assert_eq!(need(2, "", ["", "", "abc"]), (2, String::new()));
        assert_eq!(need(4, "d=1, e=2", ["", "", "eeee"]), (4, "dee".to_owned()));
        assert_eq!(need(3, "d=1,e=2", ["eeee", "", "de"]), (1, "d".to_owned()));
        assert_eq!(Member::new(None, "web-5d8f", Some("5d8f")).role, "web");
    }
}
