//! `quorate store`: the store alone, as an etcd.

use std::path::Path;

use quorate_apiserver::founding;
use quorate_apiserver_encryption::Keyring;
use quorate_apiserver_storage::Storage;
use quorate_backup::Offsite;
use quorate_env::{Env, Scope};
use quorate_raft_store::etcd::Etcd;
use quorate_raft_store::{Consistency, Store};
use quorate_raft_store_server::{self as store_server, Front, Listening};
use tokio::sync::watch;

use crate::command;
use crate::flags::default_paths;
use crate::flags::store::Store as Flags;
use crate::process::{logging, shutdown};
use crate::run::control_plane::{open_store, part_failed, report_unfinished};
use crate::run::etcd_api::STATUS;

/// `notes` are about where the flags were found.
pub(crate) fn run(flags: &Flags, notes: &[String]) -> anyhow::Result<()> {
    let (mut config, options) = (flags.config()?, flags.options()?);
    // Else it would be asked for the keys first.
    if flags.seal.seal_key_file.is_none() && Keyring::is_in(&flags.data_dir()?) {
        return Err(meant_for_a_server(&flags.data_dir()?));
    }
    let levels = logging::start(&flags.log_level, flags.log_format)?;
    for warning in notes.iter().chain(&flags.warnings()?) {
        tracing::warn!("{warning}");
    }
    flags.unserved.tell();
    if flags.force_new_cluster {
        command::recover::force_new_cluster(&mut config)?;
    }
    command::block_on_all(async move {
        logging::follow_signals(levels, &flags.log_level)?;
        let data_dir = flags.data_dir()?;
        default_paths::create_private_dir(&data_dir)?;
        let mut clients = Vec::new();
        // A witness tells how it is, and nothing else.
        for url in flags.client_urls()?.into_iter().filter(|_| !flags.witness) {
            clients.push(Listening::on("--listen-client-urls", &url, &flags.client_tls.files()).await?);
        }
        let mut observers = Vec::new();
        for url in flags.metrics_urls()? {
            observers.push(Listening::on("--listen-metrics-urls", &url, &flags.client_tls.files()).await?);
        }
        let running = Running {
            env: Env::real(),
            store: Scope::root("store"),
            etcd: Scope::root("etcd"),
            serving: Scope::root("serving"),
        };
        // Probes are answered while a new cluster waits for its members.
        let (open, seen) = watch::channel(None);
        running.serve(observers, &store_server::plain_front(seen, Some(prometheus::default_registry()), STATUS));
        let opened = tokio::select! {
            opened = open_store(config, &running.env, &running.store) => Some(opened?),
            signal = shutdown::requested() => { signal?; None }
        };
        let Some(store) = opened else {
            shutdown::begin();
            report_unfinished(running.serving.close(shutdown::DRAIN).await);
            report_unfinished(running.store.close(shutdown::CLOSE).await);
            return Ok(());
        };
        // What this member has tells at once; what the others have, once they answer.
        if holds_an_api(&store, Consistency::Local).await {
            running.stop(store).await;
            return Err(meant_for_a_server(&data_dir));
        }
        flags.backup.config()?.start(&store, Offsite::default(), &running.env, &running.serving.part("copies"))?;
        open.send_replace(Some(store.clone()));
        let etcd = Etcd::new(store.clone(), options, running.env.random.clone(), running.etcd.clone());
        let process = Some(prometheus::default_registry());
        running.serve(clients, &store_server::full_front(&etcd, &store, process, STATUS, &running.env.clock)?);
        let outcome = tokio::select! {
            signal = shutdown::requested() => signal,
            () = live(&store, flags) => Ok(()),
            failed = running.failed() => Err(failed),
            why = store.dismissed() => Err(why.into()),
            () = joined_a_server(&store) => Err(meant_for_a_server(&data_dir)),
        };
        shutdown::begin();
        running.stop(store).await;
        outcome
    })
}

/// Tells when the store is ready: when a leader has confirmed it. Never ends.
async fn live(store: &Store, flags: &Flags) {
    if store.confirmed().wait_for(|confirmed| *confirmed).await.is_ok() {
        if flags.witness {
            tracing::info!(
                name = flags.name,
                "ready: a witness, which reports its status at --listen-metrics-urls only"
            );
        } else {
            tracing::info!(name = flags.name, clients = ?flags.listen_client_urls, "ready");
        }
        shutdown::notify_service_manager("READY=1");
    }
    std::future::pending::<()>().await;
}

async fn holds_an_api(store: &Store, consistency: Consistency) -> bool {
    founding::exists(&Storage::new(store.clone()), consistency).await.unwrap_or(false)
}

/// Resolves when the members that this one has joined turn out to be API servers.
async fn joined_a_server(store: &Store) {
    let is_confirmed = store.confirmed().wait_for(|confirmed| *confirmed).await.is_ok();
    if !is_confirmed || !holds_an_api(store, Consistency::Linearizable).await {
        std::future::pending::<()>().await;
    }
}

/// Every client could read its Secrets here, and write past all of its rules.
fn meant_for_a_server(data_dir: &Path) -> anyhow::Error {
    anyhow::anyhow!(
        "{} holds the objects of a `quorate server`; start it with that, whose --etcd-listen serves clients of etcd beside them",
        data_dir.display()
    )
}

/// What a running store is made of, beside the store itself.
struct Running {
    env: Env,
    store: Scope,
    /// Streams, each of which belongs to a client, as its failure does.
    etcd: Scope,
    serving: Scope,
}

impl Running {
    fn serve(&self, listening: Vec<Listening>, front: &Front) {
        for listening in listening {
            let serve = store_server::serve(listening, front.clone(), self.env.clock.clone(), self.serving.clone());
            self.serving.spawn_lasting("listener", serve);
        }
    }

    /// Resolves when a task has failed that the store cannot do without: it would look alive, and is better started again
    /// by its service manager.
    async fn failed(&self) -> anyhow::Error {
        let failure = tokio::select! {
            failure = self.store.failed() => failure,
            failure = self.serving.failed() => failure,
        };
        part_failed(&failure)
    }

    /// Leadership goes first, so that writes go on elsewhere while this member ends; then streams and requests end.
    async fn stop(self, store: Store) {
        let clock = &self.env.clock;
        if clock.timeout(shutdown::HAND_OVER, store.transfer_leadership()).await.is_err() {
            tracing::warn!("leadership was not handed over in time");
        }
        report_unfinished(self.etcd.close(shutdown::DRAIN).await);
        report_unfinished(self.serving.close(shutdown::DRAIN).await);
        if clock.timeout(shutdown::CLOSE, store.close()).await.is_err() {
            tracing::warn!("the store did not close in time; its log is durable");
        }
        report_unfinished(self.store.close(shutdown::CLOSE).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_task_of_store_or_listener_that_fails_ends_the_process_and_a_clients_does_not() {
        for is_store in [true, false] {
            let running = Running {
                env: Env::real(),
                store: Scope::root("store"),
                etcd: Scope::root("etcd"),
                serving: Scope::root("serving"),
            };
            running.etcd.spawn("etcd-watch", async { panic!("as this test wants") });
            running.etcd.failed().await;
            let scope = if is_store { running.store.child("upkeep") } else { running.serving.clone() };
            scope.spawn("broken", async { panic!("as this test wants") });
            let expected =
                format!("a part of this member has failed: {}/broken has panicked: as this test wants", scope.name());
            assert_eq!(running.failed().await.to_string(), expected);
        }
    }
}
