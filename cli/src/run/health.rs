//! Starts a member's health monitor, which also compares the members' settings, and serves those to a member that joins.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};
use quorate_apiserver_pki::Pki;
use quorate_apiserver_services::join::MemberProcess;
use quorate_env::Clock;
use quorate_federation::{cluster, credentials};
use quorate_node::connection::join::ANSWER_MAX_BYTES;
use quorate_operations::health::{self, Config, Hub, Summary};
use quorate_operations::settings::Settings;
use quorate_operations::settings::names::ServedNames;
use serde_json::Value;
use tokio::sync::watch;

use crate::flags::commands::ApiFlags;
use crate::process::version;
use crate::run::backups;

pub(crate) fn config(flags: &ApiFlags, data_dir: &Path, pki: &Pki, names: ServedNames) -> Config {
    let settings = Arc::new(Settings::load(flags.shared.clone(), data_dir, pki));
    let hub = flags.hub.then_some(Hub { clusters_path: cluster::PATH, credential_condition: credentials::CONDITION });

    Config { version: version::TEXT, data_dir: data_dir.to_owned(), settings, names, hub }
}

pub(crate) fn process(config: &Config, pki: &Pki, summary: watch::Receiver<Summary>, clock: Clock) -> MemberProcess {
    let (settings, pki_dir) = (Arc::clone(&config.settings), pki.dir().to_owned());
    let setup = move || member_setup(&settings, &pki_dir).map_err(|error| format!("{error:#}"));

    MemberProcess::new(health::describer(summary, clock), setup)
}

/// What a member that joins by a token gets.
fn member_setup(settings: &Settings, pki_dir: &Path) -> anyhow::Result<Value> {
    let pki = backups::read_pki(pki_dir).with_context(|| pki_dir.display().to_string())?;
    let setup = serde_json::to_value(settings.hand_over(pki)?)?;

    // Refused here, before the member is added and its token is spent.
    ensure!(
        setup.to_string().len() <= ANSWER_MAX_BYTES / 2,
        "the cluster's files are too large to hand over; copy them, and use `quorate member add`"
    );
    Ok(setup)
}
