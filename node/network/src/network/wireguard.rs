//! WireGuard to the other nodes of this cluster, and to the nodes of federated clusters.
//!
//! Each node publishes its public key on its Node. Peers in this cluster come from the other Nodes, and peers in other
//! clusters from a [`record`] that the federation's hub writes. [`plan`] turns both into peers and protected ranges.
//!
//! The dataplane writes the [`guard`] before any Service rule, so that no packet for a protected range leaves by another
//! interface, whatever becomes of the device or of this process. The [`keeper`] then sets up the device: the [`kernel`]'s
//! if it has WireGuard, else a TUN device that [`userspace`] serves. [`report`] writes keys and a condition to the Node.
//!
//! A node on which no plan is active has no key, device, rule or condition.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use ipnet::Ipv4Net;
use quorate_env::{Env, Scope};
use tokio::sync::watch;

use self::plan::Plan;
use super::dataplane::Stopped;
use super::faults::Faults;

mod delivery;
mod device;
pub(super) mod guard;
mod keeper;
mod kernel;
pub(crate) mod key;
mod keyring;
mod link;
mod networks;
pub(super) mod plan;
pub(crate) mod record;
mod report;
mod sessions;
pub mod standby;
mod udp;
mod userspace;

pub(super) const DEVICE: &str = "quorate-wg";
/// Not WireGuard's customary 51820, which a VPN of the machine may use.
const PORT: u16 = 51871;
/// The hub gives each node an address of this reserved block, so that clusters with overlapping ranges can be told apart.
const TUNNEL_ADDRESSES: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(244, 0, 0, 0), 6);
/// On a Node that was started with `--encrypt-pod-traffic`.
pub(super) const ENCRYPT_ANNOTATION: &str = "quorate.io/encrypt-pod-traffic";
pub const DEFAULT_KEY_LIFETIME: Duration = Duration::from_hours(24);

/// `None` until the watches have delivered.
pub(super) type Plans = watch::Receiver<Option<Plan>>;

#[derive(Debug, Clone, Copy)]
pub struct Settings {
    pub encrypt_pod_traffic: bool,
    pub key_lifetime: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self { encrypt_pod_traffic: false, key_lifetime: DEFAULT_KEY_LIFETIME }
    }
}

pub(super) struct Parts {
    pub(super) node: String,
    /// The node's main address.
    pub(super) address: Ipv4Addr,
    pub(super) state_dir: PathBuf,
    /// The binary that runs as the [`standby`].
    pub(super) standby: Option<PathBuf>,
    pub(super) settings: Settings,
    /// Of the network between nodes, if it is configured.
    pub(super) mtu: Option<u32>,
    pub(super) faults: Faults,
    pub(super) netlink: rtnetlink::Handle,
}

#[derive(Debug, Clone)]
pub(super) struct Handle(watch::Receiver<Option<keeper::Status>>);

impl Handle {
    /// Resolves after the first attempt to set up the device and its routes.
    pub(super) async fn started(&self) -> Result<(), Stopped> {
        self.0.clone().wait_for(Option::is_some).await.map(drop).map_err(|_closed| Stopped)
    }
}

/// Starts the tasks, which are idle while no plan is active.
pub(super) fn start(parts: Parts, plans: Plans, client: kube::Client, env: &Env, scope: &Scope) -> Handle {
    let (publish, status) = watch::channel(None);
    let is_key_taken = Arc::<AtomicBool>::default();
    let reporter = report::Reporter {
        is_key_taken: Arc::clone(&is_key_taken),
        node: parts.node.clone(),
        api: kube::Api::all(client),
        demands_encryption: parts.settings.encrypt_pod_traffic,
        plans: plans.clone(),
        status: status.clone(),
        clock: env.clock.clone(),
    };
    scope.spawn_lasting_until_cancelled("wireguard-keys", reporter.clone().keep_annotations());
    scope.spawn_lasting_until_cancelled("wireguard-check", reporter.keep_condition());
    scope.spawn_lasting_until_cancelled("wireguard", keeper::run(parts, plans, publish, is_key_taken, env.clone()));
    Handle(status)
}
