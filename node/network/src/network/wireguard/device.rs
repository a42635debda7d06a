//! The WireGuard device: the kernel's where it exists, else one in user space.

use quorate_env::{Random, blocking};
use rtnetlink::{Handle, LinkWireguard};

use super::key::PrivateKey;
use super::plan::Peer;
use super::{DEVICE, PORT, kernel, userspace};
use crate::netlink::{self, Doing, NetlinkError};

#[derive(Debug, thiserror::Error)]
pub(super) enum DeviceError {
    #[error(transparent)]
    Netlink(#[from] NetlinkError),
    #[error("cannot use UDP port {PORT} ({0}); stop the program that listens on it")]
    Port(std::io::Error),
    #[error("the kernel has no WireGuard, and no TUN device can be created ({0}); load the module wireguard or tun")]
    Tun(std::io::Error),
    #[error("the kernel refuses the WireGuard settings ({0}); check that no other program uses UDP port {PORT}")]
    Kernel(std::io::Error),
    #[error("cannot start the threads of WireGuard: {0}")]
    Threads(std::io::Error),
    #[error("cannot read or write the WireGuard key ({0}); check the node's data directory")]
    Keys(std::io::Error),
}

pub(super) struct Device {
    pub(super) index: u32,
    implementation: Implementation,
}

enum Implementation {
    Kernel(kernel::Shadow),
    Userspace(userspace::Engine),
}

impl Device {
    /// Takes over the device of an earlier run, so that the kernel's sessions survive a restart of the agent.
    pub(super) async fn open(handle: &Handle, random: &Random) -> Result<Self, DeviceError> {
        if netlink::index_of(handle, DEVICE).await.is_err()
            && let Err(error) = handle.link().add(LinkWireguard::new(DEVICE).build()).execute().await.doing("create")
        {
            tracing::debug!(%error, "the kernel has no WireGuard");
        }
        let implementation = if blocking(kernel::serves_device).await {
            Implementation::Kernel(kernel::Shadow::default())
        } else {
            let first_index = random.u64();
            Implementation::Userspace(blocking(move || userspace::Engine::start(first_index)).await?)
        };
        Ok(Self { index: netlink::index_of(handle, DEVICE).await?, implementation })
    }

    pub(super) fn is_in_kernel(&self) -> bool {
        matches!(self.implementation, Implementation::Kernel(_))
    }

    /// False once another program has deleted it, or one of its threads has failed.
    pub(super) async fn is_intact(&self, handle: &Handle) -> bool {
        let has_failed = matches!(&self.implementation, Implementation::Userspace(engine) if engine.has_failed());
        !has_failed && netlink::index_of(handle, DEVICE).await.ok() == Some(self.index)
    }

    pub(super) async fn configure(&mut self, key: &PrivateKey, peers: &[Peer]) -> Result<(), DeviceError> {
        let (key, peers) = (key.clone(), peers.to_vec());
        match &mut self.implementation {
            Implementation::Kernel(shadow) => {
                let before = std::mem::take(shadow);
                *shadow =
                    blocking(move || kernel::configure(&before, key, &peers)).await.map_err(DeviceError::Kernel)?;
            }
            Implementation::Userspace(engine) => blocking(engine.configuration(key, peers)).await,
        }
        Ok(())
    }
}
