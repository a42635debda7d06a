//! What version 0.2.0 added: entry points with settings, federation's new client, backups and configuration files.

use std::sync::Arc;

use anyhow::{Context, Result};
use quorate_api::config_file::{self, Cause};
use quorate_apiserver::{Identity, Server, ServerConfig};
use quorate_backup::{Keys, Repository};
use quorate_env::{Env, Scope};
use quorate_federation::client::{Request, Resource, api_client, text};
use quorate_raft_store::backup::Until;
use quorate_raft_store::{Sealing, Store};
use serde_json::json;

use crate::at_4ed1652::{Member, node};

const CONFIG_MAPS: Resource = Resource::new("v1", "configmaps", "ConfigMap");

async fn start() -> Result<Member> {
    let (env, scope) = (Env::real(), Scope::root("program"));
    let store = Store::open(quorate_raft_store::Config::in_memory("m1"), env.clone(), scope.child("store")).await?;
    let server = Server::start(ServerConfig::default(), store, env.clone(), scope.child("api"))?;
    quorate_apiserver::bootstrap::start(&server, &scope);
    let admin = Identity::new("admin", &["system:masters"]).authenticated();
    let member = Member { client: kube::Client::new(server.in_process(admin, None), "default"), env, scope };
    member.until("readiness", async || Ok(server.ready())).await?;
    Ok(member)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_entry_points_with_settings_run_a_deployment() -> Result<()> {
    let (member, root) = (start().await?, tempfile::tempdir()?);
    let Member { client, env, scope } = &member;
    let (registry, shared) = (prometheus::Registry::new(), client.clone());
    let mut controllers = quorate_controllers::Settings::new(
        client.clone(),
        Arc::new(move |_account| shared.clone()),
        Arc::new(|_wanted| Ok("token".to_owned())),
        quorate_controllers::Metrics::register(&registry)?,
        "the CA".to_owned(),
    );
    controllers.informers = Some(quorate_controllers::Informers::start(client, env, scope));
    scope.spawn("controllers", quorate_controllers::run_controllers(controllers, env.clone(), scope.clone()));
    let metrics = quorate_scheduler::metrics::Metrics::register(&registry)?;
    let scheduler = quorate_scheduler::Settings::new(client.clone(), metrics);
    scope.spawn("scheduler", quorate_scheduler::serve(scheduler, env.clone(), scope.clone()));
    let agent = quorate_node::AgentConfig::new(node(root.path())?);
    tokio::select! {
        ended = quorate_node::run_agent(agent, env.clone(), scope.clone(), client.clone()) => {
            anyhow::bail!("the node exited: {ended:?}")
        }
        deployed = member.deploy() => deployed?,
    }
    scope.cancel();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_of_federation_lists_in_pages_and_classifies_errors() -> Result<()> {
    let member = start().await?;
    let client = api_client(member.client.clone(), member.env.clone()).with_page_size(1);
    let (collection, path) = (CONFIG_MAPS.collection("default"), CONFIG_MAPS.path("default", "a"));
    let object = |name: &str| json!({"metadata": {"name": name, "labels": {"own": "yes"}}});
    let created = client.create(&collection, &object("a")).await?;
    client.create(&collection, &object("b")).await?;
    let listed = client.list(&CONFIG_MAPS, "default", "own=yes").await?.items;
    assert_eq!(listed.iter().map(|item| text(item, "/metadata/name")).collect::<Vec<_>>(), ["a", "b"]);

    let patched = client.request(&Request::merge_patch(&path, &json!({"data": {"key": "value"}}))).await?;
    assert_eq!(text(&patched, "/data/key"), "value");
    let stale = client.update(&path, &created).await.err().context("a stale update succeeded")?;
    assert!(stale.is_conflict() && stale.code() == Some(409), "{stale}");

    client.delete(&path, None).await?;
    assert!(client.request(&Request::get(&path)).await.is_err_and(|gone| gone.is_not_found()));
    member.scope.cancel();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_listed_and_prepared_for_a_restore() -> Result<()> {
    let golden = std::path::absolute("../backup/golden/format-1/backups")?;
    let keys = Keys::of_directory(&golden, &Sealing::default(), &Env::real().random)?;
    let (repository, scratch) = (Repository::directory(golden), tempfile::tempdir()?);
    let listed = repository.list().await?;
    let indexes: Vec<_> = listed.iter().map(|series| series.latest.position.index).collect();
    assert_eq!(indexes, [5]);
    let prepared = repository.prepare(Until::End, None, &keys, scratch.path()).await?;
    assert_eq!(prepared.cluster, listed[0].latest.cluster());
    assert!(prepared.snapshot.is_file() && prepared.log.through > prepared.position.index);
    Ok(())
}

#[test]
fn a_configuration_file_with_a_repeated_key_is_refused() -> Result<()> {
    let error = config_file::tree("zone: a\nname: n1\nzone: b\n").err().context("the file was accepted")?;
    assert_eq!(error.line, 3);
    assert!(matches!(error.cause, Cause::RepeatedKey { first_line: 1, .. }));
    Ok(())
}
