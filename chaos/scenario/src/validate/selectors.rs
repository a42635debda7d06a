//! Finds label selectors and Service names that nothing in the manifests matches, which is nearly always a typing mistake.

use quorate_api::selector::{LabelSelector, Requirement};
use quorate_reflector::client::{items, text};
use serde_json::{Map, Value};

use crate::spec::Scenario;
use crate::spec::expectation::Expectation;
use crate::spec::load::{Http, Probe};
use crate::spec::step::faults;
use crate::yaml::{Checked, refuse};

/// Labels that controllers add to a template's, beside those under `kubernetes.io`.
const ADDED_LABELS: [&str; 4] = ["pod-template-hash", "controller-revision-hash", "job-name", "controller-uid"];

pub(crate) fn check(scenario: &Scenario, objects: &[&Value]) -> Checked<()> {
    // An application with rights of its own, such as an operator, can create any pod. So can a step.
    let has_actor = scenario.operator.is_some() || scenario.tasks().iter().any(|task| !task.is_expectation());
    if has_actor || objects.iter().any(|object| text(object, "/kind").ends_with("RoleBinding")) {
        return Ok(());
    }
    let namespaces = scenario.namespace_names();
    let is_named = |namespace: &str| namespace.is_empty() || namespaces.contains(&namespace);
    let own = objects.iter().filter(|object| is_named(text(object, "/metadata/namespace")));
    let pods: Vec<Map<String, Value>> = own.flat_map(|object| pod_labels(object)).collect();
    let is_added = |term: &Requirement| {
        let key = term.key();
        ADDED_LABELS.contains(&key) || key.contains("kubernetes.io/") && !key.starts_with("app.kubernetes.io/")
    };
    for (line, selector) in selectors(scenario) {
        if !pods.iter().any(|labels| selector.requirements().iter().all(|term| is_added(term) || term.matches(labels)))
        {
            let namespaces = namespaces.join(", ");
            let hint = if scenario.manifests.is_empty() { ", or pass --from-snapshot" } else { "" };
            return refuse(
                line,
                format!(
                    "no pod of the manifests in {namespaces} matches {selector}; check the labels and `namespaces`{hint}"
                ),
            );
        }
    }
    for load in &scenario.load {
        let (Probe::Http(Http { to, .. }) | Probe::Tcp(to)) = &load.probe else { continue };
        let Some((name, _)) = to.service("").filter(|(name, _)| *name != "kubernetes") else { continue };
        if !objects.iter().any(|object| text(object, "/kind") == "Service" && text(object, "/metadata/name") == name) {
            return refuse(load.line, format!("the manifests have no Service {name:?}; check the name"));
        }
    }
    Ok(())
}

pub(crate) fn selectors(scenario: &Scenario) -> Vec<(usize, &LabelSelector)> {
    let loads = scenario.load.iter().filter_map(|load| match &load.probe {
        Probe::Exec { pods, .. } => Some((load.line, pods)),
        _ => None,
    });
    let targets = faults(&scenario.faults).into_iter().flat_map(|fault| {
        [&fault.target]
            .into_iter()
            .chain(&fault.peer)
            .filter_map(|target| Some((fault.line, target.mentioned_selector()?)))
    });
    let expectations = scenario.expect.iter().filter_map(|at| match &at.value {
        Expectation::ReadyReplicas { pods, .. } => Some((at.line, pods)),
        _ => None,
    });
    loads.chain(targets).chain(expectations).collect()
}

/// The labels of every pod and pod template in an object.
fn pod_labels(value: &Value) -> Vec<Map<String, Value>> {
    if items(value, "/spec/containers").is_empty() {
        return value.as_object().into_iter().flat_map(Map::values).flat_map(pod_labels).collect();
    }
    vec![value["metadata"]["labels"].as_object().cloned().unwrap_or_default()]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_selector_must_match_a_pod_of_the_named_namespaces() {
        let workload = |namespace: &str, app: &str| {
            let template = json!({"metadata": {"labels": {"app": app}}, "spec": {"containers": [{}]}});
            json!({"metadata": {"namespace": namespace}, "spec": {"template": template}})
        };
        let (web, db, binding) = (workload("", "web"), workload("other", "db"), json!({"kind": "RoleBinding"}));
        for (selector, is_known) in
            [("app=web", true), ("app=web,apps.kubernetes.io/pod-index=0", true), ("app=wbe", false), ("app=db", false)]
        {
            let scenario = crate::spec::read(&format!("faults:\n- kill: pod/{selector}"), "test").unwrap();
            assert_eq!(check(&scenario, &[&web, &db]).map_err(|at| at.line), if is_known { Ok(()) } else { Err(2) });
            check(&scenario, &[&web, &binding]).unwrap();
        }
    }

    #[test]
    fn the_selector_of_a_zone_must_match_a_pod() {
        let db = json!({"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{}]}});

        for (app, outcome) in [("db", Ok(())), ("bd", Err(2))] {
            let text = format!("faults:\n- {{kill: zone-of/app={app}, for: 1s}}");
            let scenario = crate::spec::read(&text, "test").unwrap();
            assert_eq!(check(&scenario, &[&db]).map_err(|at| at.line), outcome, "{app}");
        }
    }

    #[test]
    fn a_load_must_name_a_service_of_the_manifests() {
        let web = json!({"kind": "Service", "metadata": {"name": "web"}});
        for (host, outcome) in [("web", Ok(())), ("kubernetes", Ok(())), ("wbe", Err(3))] {
            let scenario = crate::spec::read(&format!("faults: [wait: 1s]\nload:\n- tcp: {host}:80"), "test").unwrap();
            assert_eq!(check(&scenario, &[&web]).map_err(|at| at.line), outcome, "{host}");
        }
    }
}
