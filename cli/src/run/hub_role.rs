//! `--hub`: a cluster is a federation hub or an ordinary cluster for life, because a hub's objects are templates that
//! must never run where they are stored.

use std::time::Duration;

use anyhow::bail;
use quorate_apiserver::{bootstrap, founding};
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_storage::Storage;
use quorate_env::Scope;
use quorate_federation::install;

pub(crate) const POD_TABLE_HINT: &str =
    "a hub runs no pods; `quorate federation kubeconfig` writes a kubeconfig that lists those of its member clusters";

/// Keeps `/readyz` failing until the role is recorded and the federation API is served.
const START_CHECK: &str = "poststarthook/federation-hub";
const RETRY: Duration = Duration::from_millis(20);

/// Refuses a flag that contradicts the recorded role.
pub(crate) async fn check(storage: &Storage, flag: bool) -> anyhow::Result<()> {
    match founding::is_hub(storage).await? {
        Some(true) if !flag => {
            bail!("this cluster is a federation hub: start it with --hub, or use another --data-dir for a new cluster")
        }
        Some(false) if flag => {
            bail!(
                "--hub: this cluster is not a federation hub: leave out --hub, or use another --data-dir for a new hub"
            )
        }
        _ => Ok(()),
    }
}

/// Starts the cluster's bootstrap. A new hub records its role first: a cluster bootstrapped without it is an ordinary one.
pub(crate) fn bootstrap(server: &Server, is_hub: bool, scope: &Scope) {
    if !is_hub {
        return bootstrap::start(server, scope);
    }
    server.set_start_check(START_CHECK, Some("not finished".to_owned()));
    let (server, tasks) = (server.clone(), scope.clone());
    scope.spawn_until_cancelled("hub role", async move {
        while !matches!(founding::is_hub(server.storage()).await, Ok(Some(_))) {
            if let Err(status) = founding::record_hub(server.storage()).await {
                tracing::debug!(%status, "retrying to record the hub role");
            }
            server.env().clock.sleep(RETRY).await;
        }
        bootstrap::start(&server, &tasks);
        let client = kube::Client::new(server.in_process(Identity::api_server(), None), "default");
        // A cluster that turned out to be no hub gets no federation API; its member exits once it is ready.
        if check(server.storage(), true).await.is_ok() {
            // Data of an earlier release holds definitions that would drop or refuse fields.
            while !install::is_installed(&client).await {
                if let Err(error) = install::apply(&client, server.storage().store().feature_level()).await {
                    tracing::debug!(%error, "retrying the installation of the federation API");
                }
                server.env().clock.sleep(RETRY).await;
            }
        }
        server.set_start_check(START_CHECK, None);
    });
}
