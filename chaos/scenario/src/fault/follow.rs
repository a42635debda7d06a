//! Keeps a fault on its target while pods come, go and change their labels.
//!
//! `pods/SELECTOR` is whatever matches at the moment. `pod/SELECTOR` and a percentage stay with the pods that were
//! drawn, and for each that is deleted, also take the next new pod that matches.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use quorate_api::selector::LabelSelector;

use super::Injection;
use super::pods::{self, Pod};
use crate::observe::{matches, sample_pods};
use crate::spec::target::Target;
use crate::world::World;

/// A pod's cluster and title. A StatefulSet's replacement has the same.
type Name = (usize, String);

pub(super) struct Follower<'a> {
    selector: &'a LabelSelector,
    /// How many pods were drawn, and those with their successors.
    drawn: Option<(usize, BTreeSet<Name>)>,
    /// The pods that existed when the fault began. None of them is a successor.
    initial: BTreeSet<Name>,
}

impl<'a> Follower<'a> {
    /// Fails if no running pod matches.
    pub(super) fn new(injection: &Injection<'_>, target: &'a Target) -> Result<Self> {
        let world = injection.world;
        let chosen = pods::choose_pods(injection, target)?;
        for cluster in chosen.iter().map(|pod| pod.cluster).collect::<BTreeSet<_>>() {
            sample_pods(world, cluster);
        }

        Ok(Self {
            selector: target.selector().context("not a target of pods")?,
            drawn: target.draws(chosen.len()).map(|_| (chosen.len(), chosen.iter().map(name).collect())),
            initial: sampled(world).iter().map(name).collect(),
        })
    }

    /// The target among `pods`, including those that are starting or terminating.
    pub(super) fn select<'p>(&mut self, pods: &'p [Pod]) -> Vec<&'p Pod> {
        let matching = pods.iter().filter(|pod| matches(self.selector, &pod.object));
        let Some((count, drawn)) = &mut self.drawn else { return matching.collect() };

        let staying = pods.iter().filter(|pod| drawn.contains(&name(pod)) && is_staying(pod)).count();
        let new = matching.filter(|pod| is_staying(pod)).map(name);
        let new = new.filter(|name| !self.initial.contains(name) && !drawn.contains(name));
        let successors: Vec<_> = new.take(count.saturating_sub(staying)).collect();
        drawn.extend(successors);

        pods.iter().filter(|pod| drawn.contains(&name(pod))).collect()
    }
}

/// The pods as last listed, so that a fault also holds while the API is down.
pub(super) fn sampled(world: &World<'_>) -> Vec<Pod> {
    let clusters = world.pods.lock().clone().into_iter().enumerate();

    clusters.flat_map(|(cluster, pods)| pods.into_iter().map(move |object| Pod { cluster, object })).collect()
}

fn name(pod: &Pod) -> Name {
    (pod.cluster, pod.title())
}

fn is_staying(pod: &Pod) -> bool {
    let has_ended = matches!(pod.object["status"]["phase"].as_str(), Some("Failed" | "Succeeded"));

    !has_ended && pod.object["metadata"]["deletionTimestamp"].is_null()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A letter a pod; a capital is terminating.
    fn pods(letters: &str) -> Vec<Pod> {
        let pod = |letter: char| {
            let deleted = letter.is_uppercase().then_some("now");
            let metadata =
                json!({"name": letter.to_ascii_lowercase(), "labels": {"app": "db"}, "deletionTimestamp": deleted});
            Pod { cluster: 0, object: json!({"metadata": metadata}) }
        };

        letters.chars().map(pod).collect()
    }

    #[test]
    fn one_pod_is_followed_to_its_replacement_and_never_to_a_bystander() {
        let selector = LabelSelector::parse("app=db").unwrap();
        let names = |letters| pods(letters).iter().map(name).collect();
        let mut follower = Follower { selector: &selector, drawn: Some((1, names("a"))), initial: names("ab") };

        for (present, expected) in [("ab", "/a"), ("b", ""), ("ab", "/a"), ("Abc", "/a/c"), ("bcd", "/c")] {
            let selected: String = follower.select(&pods(present)).into_iter().map(Pod::title).collect();
            assert_eq!(selected, expected, "{present}");
        }
    }

    #[test]
    fn a_share_is_rounded_up_and_keeps_its_size() {
        let selector = LabelSelector::parse("app=db").unwrap();
        let draws = [1, 50, 100].map(|percent| Target::Share(percent, selector.clone()).draws(3));
        assert_eq!(draws, [1, 2, 3].map(Some));

        let names = |letters| pods(letters).iter().map(name).collect();
        let mut follower = Follower { selector: &selector, drawn: Some((2, names("ab"))), initial: names("abc") };
        for (present, expected) in [("abcd", "/a/b"), ("bcde", "/b/d"), ("cdef", "/d/e")] {
            let selected: String = follower.select(&pods(present)).into_iter().map(Pod::title).collect();
            assert_eq!(selected, expected, "{present}");
        }
    }
}
