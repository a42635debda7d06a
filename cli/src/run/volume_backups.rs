//! Connects the backups of volumes to a member's API server and bucket.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_apiserver_pki::Pki;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_services::mount::{Handler, Mount};
use quorate_apiserver_storage::fence::Fence;
use quorate_backup::Offsite;
use quorate_env::Scope;
use quorate_reflector::client::Client;
use quorate_volume_backups::{Call, GROUP, Leader, RESOURCE, Routes};

const SCRATCH: &str = "restic-scratch";

#[derive(Clone)]
pub(crate) struct VolumeBackups {
    routes: Arc<Routes>,
    offsite: Offsite,
    scratch: PathBuf,
}

impl VolumeBackups {
    pub(crate) fn new(offsite: Offsite, data_dir: &Path) -> Self {
        Self { routes: Arc::default(), offsite, scratch: data_dir.join(SCRATCH) }
    }

    pub(crate) fn mount(&self, pki: &Arc<Pki>) -> anyhow::Result<Mount> {
        let routes = Arc::clone(&self.routes);
        let handler: Handler = Box::new(move |identity, info, request| {
            Arc::clone(&routes).call(Call {
                node: identity.node_name().map(str::to_owned),
                volume: info.name.clone(),
                subresource: info.subresource.clone(),
                rest: info.rest.clone(),
                request,
            })
        });

        Ok(Mount::new(GROUP, RESOURCE, pki, handler)?)
    }

    pub(crate) fn lead(&self, server: &Server, fence: &Fence, scope: &Scope) {
        let client = kube::Client::new(server.in_process(Identity::api_server(), Some(fence.clone())), "default");
        let leader = Leader::new(Client::new(client, server.env().clone()), self.offsite.clone(), self.scratch.clone());

        scope.spawn_lasting_until_cancelled("volume-backups", quorate_volume_backups::run(leader, &self.routes));
    }
}
