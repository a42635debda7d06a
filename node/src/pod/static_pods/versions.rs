//! Chooses the version of each file that runs, so that no two pods have the same name. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;

/// By file name.
pub(super) type Pods = BTreeMap<String, Arc<Pod>>;

/// Returns the pods to run, and the files that are refused for their pod's name. Those keep their `running` version, as
/// do the files that are not `valid`.
pub(super) fn choose(running: &Pods, valid: Pods) -> (Pods, Vec<String>) {
    let mut chosen = running.clone();
    chosen.extend(valid);
    let mut refused = Vec::new();

    // A file that returns to its running version takes its name back, which may displace another file.
    while let Some(file) = displaced(&chosen, running) {
        chosen.remove(&file);
        if !refused.contains(&file) {
            chosen.extend(running.get(&file).map(|pod| (file.clone(), pod.clone())));
            refused.push(file);
        }
    }

    (chosen, refused)
}

/// A file whose pod has the name of another's. The file that already runs under a name keeps it.
fn displaced(chosen: &Pods, running: &Pods) -> Option<String> {
    let mut files: Vec<_> = chosen.iter().collect();
    files.sort_by_key(|(file, pod)| running.get(*file).is_none_or(|old| name(old) != name(pod)));

    let mut names = BTreeSet::new();
    files.into_iter().find(|(_, pod)| !names.insert(name(pod))).map(|(file, _)| file.clone())
}

fn name(pod: &Pod) -> (Option<&str>, Option<&str>) {
    (pod.metadata.namespace.as_deref(), pod.metadata.name.as_deref())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    /// From words of the form `FILE=NAME.VERSION`.
    fn pods(words: &str) -> Pods {
        let entry = |word: &str| {
            let (file, uid) = word.split_once('=').unwrap();
            let pod = from_value(json!({"metadata": {"name": uid.split('.').next(), "uid": uid}})).unwrap();
            (file.to_owned(), Arc::new(pod))
        };
        words.split_whitespace().map(entry).collect()
    }

    #[test]
    fn a_refused_file_keeps_its_running_version_and_displaces_no_other() {
        for (case, running, valid, chosen, refused) in [
            ("an invalid file", "a=x.1 b=y.1", "b=y.2", "a=x.1 b=y.2", ""),
            ("a copy", "b=x.1", "a=x.2 b=x.1", "b=x.1", "a"),
            ("the first takes a name", "a=x.1 b=y.1", "a=y.2 b=y.1", "a=x.1 b=y.1", "a"),
            ("the last takes a name", "a=x.1 b=y.1", "a=x.1 b=x.2", "a=x.1 b=y.1", "b"),
            ("the name of an invalid file", "b=y.1", "a=y.2", "b=y.1", "a"),
            ("a chain", "b=x.1 c=y.1", "a=x.2 b=y.2 c=y.1", "b=x.1 c=y.1", "b a"),
            ("a swap", "a=x.1 b=y.1", "a=y.2 b=x.2", "a=y.2 b=x.2", ""),
            ("a stale copy after a crash", "a=x.1 b=x.2", "", "a=x.1", "b"),
        ] {
            let outcome = choose(&pods(running), pods(valid));
            assert_eq!((outcome.0, outcome.1.join(" ")), (pods(chosen), refused.to_owned()), "{case}");
        }
    }
}
