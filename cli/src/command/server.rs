//! `quorate server`: one member of the control plane.

use std::sync::Arc;

use anyhow::bail;
use quorate_apiserver_encryption::Keyring;
use quorate_env::Env;
use quorate_operations::kubeconfig;
use quorate_operations::upgrade::Role;

use crate::command;
use crate::flags::commands::Server;
use crate::flags::{self, default_paths};
use crate::process::{logging, replace, shutdown};
use crate::run::control_plane::{self, ControlPlane, Membership, Upgrades};
use crate::run::manifests;

pub(crate) fn run(flags: &Server) -> anyhow::Result<()> {
    let mut flags = flags.clone();
    let _reserved = flags::listen::reserve_port(&mut flags.api.listen)?;
    let flags = &flags;
    let membership = membership(flags)?;
    let machine = replace::machine(&flags.common, Role::Member)?;
    let levels = logging::start(&flags.common.log_level, flags.common.log_format)?;
    command::block_on_all(async move {
        logging::follow_signals(levels, &flags.common.log_level)?;
        let env = Env::real();
        if membership.witness {
            default_paths::create_private_dir(&membership.data_dir)?;
            let pki = Arc::new(control_plane::open_pki(&flags.api, &membership, &env)?);
            let keyring = Keyring::open(flags.api.at_rest.settings(), &membership.data_dir, &env).await?;
            let store = control_plane::store_config(&flags.api, &membership, &pki, &keyring)?;
            let listening = flags.api.etcd.bind().await?;
            return command::witness::run(store, keyring, listening, &env).await;
        }
        let metrics = prometheus::default_registry().clone();
        let name = membership.name.clone();
        let upgrades = Some(Upgrades { machine, own_node: None });
        let control_plane = ControlPlane::start(&flags.api, membership, upgrades, &metrics, &env).await?;
        let server =
            format!("https://{}", flags.advertise.unwrap_or_else(|| default_paths::from_here(flags.api.listen)));
        let kubeconfig = kubeconfig::admin::write(&control_plane.pki, server, None, flags.kubeconfig.as_deref(), &env)?;
        let outcome = tokio::select! {
            signal = shutdown::requested() => signal,
            never = kubeconfig => match never {},
            refused = live(flags, &control_plane) => refused,
            refused = manifests::keep_applied(flags.api.manifests.as_deref(), &name, &control_plane) => refused,
            failed = control_plane.failed() => Err(failed),
        };
        shutdown::begin();
        control_plane.stop(&env).await;
        outcome
    })
}

/// Tells when the member is ready; ends only when it must not go on.
async fn live(flags: &Server, control_plane: &ControlPlane) -> anyhow::Result<()> {
    control_plane.ready().await?;
    control_plane.route_to_pods(&flags.api)?;
    tracing::info!("ready");
    shutdown::notify_service_manager("READY=1");
    replace::report_healthy();
    std::future::pending().await
}

/// What would be written, served or told by a member with an API only.
fn check_witness(flags: &Server) -> anyhow::Result<()> {
    let asked = [
        ("--kubeconfig", flags.kubeconfig.is_some()),
        ("--advertise", flags.advertise.is_some()),
        ("--allow-upgrades", flags.common.allow_upgrades),
        ("--controllers", flags.api.controllers.is_some()),
        ("--manifests", flags.api.manifests.is_some()),
        ("--virtual-ip", flags.api.virtual_ip.is_some()),
        ("--tls-san", !flags.api.tls_san.is_empty()),
        ("--unverified-node-addresses", !flags.api.unverified_node_addresses.is_empty()),
    ];
    match flags::first_given(asked) {
        Some(flag) if flags.witness => {
            bail!("{flag}: a witness serves no API; leave {flag} out here, and give it to a member that does")
        }
        _ => Ok(()),
    }
}

fn membership(flags: &Server) -> anyhow::Result<Membership> {
    check_witness(flags)?;
    let name = default_paths::name(flags.name.as_deref())?;
    flags::zone(&flags.zone)?;
    let data_dir = default_paths::data_dir(flags.common.data_dir.as_deref())?;
    let initial_members = flags::members(&flags.initial_members)?;
    match initial_members.get(&name) {
        Some(own) if initial_members.len() > 1 => flags::listen_peer(flags.listen_peer, own)?,
        Some(_) => {}
        None if initial_members.is_empty() => {}
        None => {
            let names: Vec<&str> = initial_members.keys().map(String::as_str).collect();
            bail!("--name {name} is not one of --initial-members ({})", names.join(", "));
        }
    }
    if let Some(advertise) = flags.advertise {
        flags::told_address("--advertise", advertise.ip())?;
    }
    if let Some(path) = &flags.kubeconfig {
        command::kubeconfig::check("--kubeconfig", path, &data_dir)?;
    }
    Ok(Membership {
        data_dir,
        zone: flags.zone.clone(),
        listen_peer: (!initial_members.is_empty()).then_some(flags.listen_peer),
        initial_members,
        joins: flags.join,
        witness: flags.witness,
        replace_dead_after: flags.replace_dead_after,
        timers: flags.pace.timers()?,
        advertise: flags.advertise.map_or_else(|| flags::pod_ranges::advertised(&flags.api), Ok)?,
        listen: vec![flags.api.listen],
        name,
    })
}
