//! What f5889dea added: entry points with options, federation's client, the reflector and the API server's layers.

use std::future::pending;

use anyhow::{Context, Result};
use clap::Parser;
use futures::StreamExt;
use k8s_openapi::api::core::v1::Namespace;
use quorate_federation::rest::{Resource, Rest, text};
use serde_json::json;

use crate::at_4ed1652::{DEADLINE, Member, node};

const CONFIG_MAPS: Resource = Resource::new("v1", "configmaps", "ConfigMap");
const EVENTS: Resource = Resource::new("v1", "events", "Event");

#[tokio::test(flavor = "multi_thread")]
async fn the_entry_points_with_options_run_a_deployment() -> Result<()> {
    let (member, root) = (Member::start().await?, tempfile::tempdir()?);
    let Member { client, env, scope } = &member;
    let mut options = quorate_controllers::Options::default();
    options.without_local_storage = true;
    scope.spawn(
        "controllers",
        quorate_controllers::run_with(member.controllers()?, &options, env.clone(), scope.clone()),
    );
    let options = quorate_scheduler::Options::default();
    scope.spawn("scheduler", quorate_scheduler::run_with(member.scheduler()?, options, env.clone(), scope.clone()));
    let options = quorate_node::Options::default();
    tokio::select! {
        ended = quorate_node::run_with(node(root.path())?, options, env.clone(), scope.clone(), client.clone()) => {
            anyhow::bail!("the node exited: {ended:?}")
        }
        deployed = member.deploy() => deployed?,
    }
    scope.cancel();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_of_federation_reads_and_writes() -> Result<()> {
    let member = Member::start().await?;
    let rest = Rest { client: member.client.clone(), env: member.env.clone() };
    let (collection, path) = (CONFIG_MAPS.collection("default"), CONFIG_MAPS.path("default", "a"));
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a", "labels": {"own": "yes"}}});
    let created = rest.create(&collection, &object).await?;
    let taken = rest.create(&collection, &object).await.err().context("created twice")?;
    assert_eq!((taken.code, taken.message.as_str()), (409, "configmaps \"a\" already exists"));

    let patched = rest.patch(&path, &json!({"data": {"key": "value"}})).await?;
    assert!(rest.update(&path, &created).await.is_err_and(|stale| stale.is_conflict()));
    assert_eq!(rest.list(&CONFIG_MAPS, "default", "own=yes").await?.items, [patched]);
    let applied = rest.apply(&path, "program", &object).await?;
    assert_eq!(text(&applied, "/data/key"), "value");

    rest.event(&applied, "Warning", "Tried", "a message").await;
    let events = rest.list(&EVENTS, "default", "").await?.items;
    let recorded: Vec<_> = events.iter().map(|event| (text(event, "/reason"), text(event, "/message"))).collect();
    assert_eq!(recorded, [("Tried", "a message")]);

    rest.delete(&path, Some(text(&created, "/metadata/uid"))).await?;
    rest.delete(&path, None).await?;
    assert_eq!(rest.get(&path).await?, None);
    member.scope.cancel();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reflector_lists() -> Result<()> {
    let member = Member::start().await?;
    let config = quorate_reflector::Config::default().fields("metadata.name=default");
    let events = quorate_reflector::watcher(kube::Api::<Namespace>::all(member.client.clone()), config);
    let events: Vec<_> = member.env.clock.timeout(DEADLINE, events.take(3).collect()).await?;
    assert!(matches!(events[..], [Ok(_), Ok(quorate_reflector::Event::InitApply(_)), Ok(_)]), "{events:?}");
    member.scope.cancel();
    Ok(())
}

#[test]
fn the_other_crates_answer() -> Result<()> {
    assert!(!quorate_apiserver_encryption::Keyring::is_in(tempfile::tempdir()?.path()));
    assert!(quorate_raft_store_server::Url::parse("--flag", "localhost").is_err());
    assert!(quorate_control_plane_sim::Plan::of(1).fault_count() > 0);
    assert_eq!(quorate_apiserver_storage::pods_by_node::NODE_NAME, "spec.nodeName");
    assert_eq!(quorate_apiserver_pki::identity::Identity::node("n1").node_name(), Some("n1"));
    assert_eq!(quorate_apiserver_registry::custom::catalog::GROUP, "apiextensions.k8s.io");
    assert_eq!(quorate_apiserver_auth::authenticate::legacy::LAST_USED, "kubernetes.io/legacy-token-last-used");
    assert_eq!(quorate_apiserver_server::aggregate::AUTOMANAGED, "kube-aggregator.kubernetes.io/automanaged");
    assert!(!quorate_apiserver_admission::DEFAULT_BUDGET.is_zero());
    let service = quorate_apiserver_outbound::ServiceReference::of(&json!({"namespace": "default", "name": "hook"}));
    assert_eq!(service.map(|service| (service.name, service.port)), Some(("hook".to_owned(), 443)));
    let cluster = kube::Config::new("https://127.0.0.1:6443".parse()?);
    let console = quorate_console::Config::new(cluster, "127.0.0.1:0".parse()?, |_, _, _| Box::pin(pending()));
    assert_eq!(console.title, "127.0.0.1:6443");
    // This one needs a network.
    let _: Option<quorate_apiserver_outbound::Outbound> = None;
    Ok(())
}

#[test]
fn a_simulation_plan_follows_from_its_seed_and_shrinks() {
    use quorate_control_plane_sim::{Plan, Workload};
    let plan = Plan::of(1);
    assert!(plan.seed == 1 && plan.workloads.contains(&Workload::Registers));
    assert_eq!(plan.without(&[0]).fault_count(), Plan::of(1).fault_count() - 1);
}

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    scenario: quorate_scenario::command::ScenarioFlags,
}

const SCENARIO: &str = "\
name: released
topology: {members: 3, nodes: 1}
manifests: [missing.yaml]
load:
- {name: writes, apiWrites: failover, timeout: 2s}
faults:
- {kill: leader, for: 6s}
expect:
- noAcknowledgedWriteLost
";

#[test]
fn a_dry_run_of_a_scenario_names_the_line_of_a_missing_manifest() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let file = format!("{}/scenario.yaml", folder.path().display());
    std::fs::write(&file, SCENARIO)?;
    let command = Command::try_parse_from(["scenario", "--dry-run", &file])?;
    let error = command.scenario.run().err().context("the scenario was accepted")?;
    assert!(error.to_string().starts_with(&format!("{file}:3: there is no file")), "{error}");
    Ok(())
}
