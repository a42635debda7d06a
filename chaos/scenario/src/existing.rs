//! What a run against somebody's own cluster adds: a preview, a question, and the removal of what the run has made.

use std::io::BufRead;

use anyhow::{Result, ensure};
use quorate_reflector::client::{Request, escape, text};
use quorate_terminal::answer;
use serde_json::json;

use crate::api::{Api, tolerate};
use crate::fault::{drain, isolate, leadership, pods};
use crate::load::config_maps;
use crate::spec::step::{Action, Fault};
use crate::world::{RUN_LABEL, World};

const MAX_NAMES_SHOWN: usize = 10;

/// What a fault can hit at this moment. It only reads, and fails where the fault could not be injected.
pub(crate) fn preview(world: &World<'_>, fault: &Fault) -> Result<String> {
    let titles = |pods: Vec<pods::Pod>| pods.iter().map(pods::Pod::title).collect();
    let mut names: Vec<String> = match fault.action {
        Action::MoveLeader => leadership::prepare(world, &fault.target)?.candidates,
        Action::Drain => drain::nodes(world, &fault.target)?.into_iter().map(|(_, name)| name).collect(),
        Action::Isolate => titles(isolate::isolatable(world, &fault.target)?),
        _ => titles(pods::matching(world, &fault.target)?),
    };
    if names.len() > MAX_NAMES_SHOWN {
        let more = names.split_off(MAX_NAMES_SHOWN).len();
        names.push(format!("and {more} more"));
    }
    Ok(names.join(", "))
}

pub(crate) fn confirm(server: &str) -> Result<()> {
    answer::print(&format!("Inject these faults into {server}? Type yes to go on: "))?;
    let mut reply = String::new();
    std::io::stdin().lock().read_line(&mut reply)?;
    ensure!(reply.trim() == "yes", "not confirmed, and nothing was changed; type yes, or pass --yes");
    Ok(())
}

/// Which of the things that runs make are to be looked for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Leftovers {
    pub(crate) cordons: bool,
    pub(crate) policies: bool,
    pub(crate) writes: bool,
}

/// Removes what carries the label of one run, or of any. Without `namespaces` it looks into all. Each step is tried even if
/// an earlier one fails. Returns what was removed.
pub(crate) fn clean(api: &Api, run_id: Option<&str>, namespaces: &[&str], wanted: Leftovers) -> Result<Vec<String>> {
    let selector = run_id.map_or_else(|| RUN_LABEL.to_owned(), |id| format!("{RUN_LABEL}={id}"));
    let find = |everywhere: &str, within: fn(&str) -> String| {
        let paths = if namespaces.is_empty() {
            vec![everywhere.to_owned()]
        } else {
            namespaces.iter().map(|name| within(&escape(name))).collect()
        };
        anyhow::Ok(paths.iter().map(|path| api.list(path, &selector)).collect::<Result<Vec<_>, _>>()?.concat())
    };
    let policies = || -> Result<Vec<String>> {
        let found = find("/apis/networking.k8s.io/v1/networkpolicies", isolate::policies)?;
        let removed = found.iter().map(|policy| {
            let (namespace, name) = (text(policy, "/metadata/namespace"), text(policy, "/metadata/name"));
            tolerate(
                404,
                api.retry(&Request::delete(&format!("{}/{name}", isolate::policies(namespace)), &json!({}))),
            )?;
            Ok(format!("deleted NetworkPolicy {namespace}/{name}"))
        });
        removed.collect()
    };
    let cordons = || -> Result<Vec<String>> {
        let nodes = api.list("/api/v1/nodes", &selector)?;
        let names = nodes.iter().map(|node| text(node, "/metadata/name"));
        names.map(|name| drain::uncordon(api, name).map(|()| format!("uncordoned node {name}"))).collect()
    };
    let writes = || -> Result<Vec<String>> {
        let found = find("/api/v1/configmaps", config_maps)?;
        for object in &found {
            let path =
                format!("{}/{}", config_maps(text(object, "/metadata/namespace")), text(object, "/metadata/name"));
            tolerate(404, api.retry(&Request::delete(&path, &json!({}))))?;
        }
        Ok((!found.is_empty()).then(|| format!("deleted ConfigMaps: {}", found.len())).into_iter().collect())
    };
    let outcomes = [wanted.policies.then(policies), wanted.cordons.then(cordons), wanted.writes.then(writes)];
    Ok(outcomes.into_iter().flatten().collect::<Result<Vec<_>>>()?.concat())
}
