//! A member that serves nobody: its store votes and keeps the log.

use quorate_apiserver_encryption::Keyring;
use quorate_env::{Env, Scope};
use quorate_raft_store::{Config, Store};
use quorate_raft_store_server::{self as store_server, Listening};
use tokio::sync::watch;

use crate::process::shutdown;
use crate::run::control_plane::{open_store, part_failed, report_unfinished};
use crate::run::etcd_api::STATUS;

/// Until the process is told to end, or the others have removed this member.
pub(crate) async fn run(config: Config, keyring: Keyring, listening: Vec<Listening>, env: &Env) -> anyhow::Result<()> {
    let (name, scope, serving) = (config.name.clone(), Scope::root("store"), Scope::root("serving"));
    // Probes are answered while a new cluster waits for its members.
    let (open, seen) = watch::channel(None);
    let front = store_server::plain_front(seen, Some(prometheus::default_registry()), STATUS);
    for listening in listening {
        let serve = store_server::serve(listening, front.clone(), env.clock.clone(), serving.clone());
        serving.spawn_lasting("listener", serve);
    }
    let opened = tokio::select! {
        opened = open_store(config, env, &scope) => Some(opened?),
        signal = shutdown::requested() => { signal?; None }
    };
    let Some(store) = opened else {
        shutdown::begin();
        report_unfinished(serving.close(shutdown::DRAIN).await);
        report_unfinished(scope.close(shutdown::CLOSE).await);
        return Ok(());
    };
    keyring.follow(store.clone(), drop, prometheus::default_registry(), &serving)?;
    open.send_replace(Some(store.clone()));
    let outcome = tokio::select! {
        signal = shutdown::requested() => signal,
        () = live(&store, &name) => Ok(()),
        why = store.dismissed() => Err(why.into()),
        failure = scope.failed() => Err(part_failed(&failure)),
        failure = serving.failed() => Err(part_failed(&failure)),
    };
    shutdown::begin();
    report_unfinished(serving.close(shutdown::DRAIN).await);
    if env.clock.timeout(shutdown::HAND_OVER, store.transfer_leadership()).await.is_err() {
        tracing::warn!("leadership was not handed over in time");
    }
    if env.clock.timeout(shutdown::CLOSE, store.close()).await.is_err() {
        tracing::warn!("the store did not close in time; its log is durable");
    }
    report_unfinished(scope.close(shutdown::CLOSE).await);
    outcome
}

/// Tells when the witness is ready; never ends.
async fn live(store: &Store, name: &str) {
    // What ends the waiting otherwise ends the witness, too.
    if store.confirmed().wait_for(|confirmed| *confirmed).await.is_ok() {
        tracing::info!(name, "ready: a witness, which serves no clients");
        shutdown::notify_service_manager("READY=1");
    }
    std::future::pending::<()>().await;
}
