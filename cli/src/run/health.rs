//! Starts a member's health monitor, and names the flags that all members share.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use quorate_apiserver_pki::Pki;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_services::join::MemberProcess;
use quorate_env::{Clock, Scope};
use quorate_federation::{cluster, credentials};
use quorate_operations::health::{self, Config, Hub, Summary};
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::flags::commands::ApiFlags;
use crate::process::version;
use crate::run::backups;

/// The flags that must be the same on all members. Every node may read their values.
const SHARED_FLAGS: [&str; 20] = [
    "anonymous-auth",
    "api-audiences",
    "authorization-mode",
    "binding-guards",
    "cluster-cidr",
    "cluster-domain",
    "disable-admission-plugins",
    "disable-force-detach-on-timeout",
    "enable-admission-plugins",
    "hub",
    "legacy-apis",
    "load-balancer",
    "node-cidr-mask-size",
    "pod-groups",
    "replace-dead-after",
    "service-account-issuer",
    "service-cidr",
    "service-node-port-range",
    "virtual-ip",
    "zone-failover",
];

pub(crate) fn start(
    flags: &ApiFlags,
    server: &Server,
    pki: &Arc<Pki>,
    data_dir: &Path,
    summaries: watch::Sender<Summary>,
    scope: &Scope,
) {
    let mut settings = flags.told.clone();
    settings.retain(|name, _| SHARED_FLAGS.contains(&name.as_str()));

    let hub = flags.hub.then_some(Hub { clusters_path: cluster::PATH, credential_condition: credentials::CONDITION });
    let config = Config { version: version::TEXT, data_dir: data_dir.to_owned(), settings, hub };
    health::start(config, summaries, server, pki, scope);
}

pub(crate) fn process(flags: &ApiFlags, pki: &Pki, summary: watch::Receiver<Summary>, clock: Clock) -> MemberProcess {
    MemberProcess::new(health::describer(summary, clock), member_setup(flags, pki))
}

/// What a member that joins by a token gets: the PKI, the shared flags, and the names of the others that were given.
fn member_setup(flags: &ApiFlags, pki: &Pki) -> impl Fn() -> Result<Value, String> + use<> {
    let given = flags.backup.continuous.given.1.iter().map(|flag| (flag.name.clone(), flag.value.clone()));
    let (shared, mut others): (BTreeMap<_, _>, BTreeMap<_, _>) =
        given.partition(|(name, _)| SHARED_FLAGS.contains(&name.as_str()));
    others.retain(|name, _| !backups::OF_THE_MEMBER.contains(&name.as_str()) && !backups::is_of_bucket(name));
    let directory = pki.dir().to_owned();
    move || {
        let pki = backups::read_pki(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
        Ok(json!({"pki": pki, "flags": shared, "otherFlags": others.keys().collect::<Vec<_>>()}))
    }
}
