//! Connects sandboxes: address, cable and host ports of one pod after the other.

use std::fs::File;
use std::net::Ipv4Addr;
use std::sync::Arc;

use tokio::sync::Mutex;

use super::dataplane::Dataplane;
use super::enforcer::{self, Enforcer};
use super::ipam::{Allocation, Ipam, IpamError};
use super::ipv6;
use super::link::{self, HOST_MAC, PodLink};
use crate::cni::protocol::{Added, Attachment, CniError, Request, code};
use crate::netlink;
use crate::proxy::planner::PublishedPort;

/// What a call of the CNI plugin works on.
#[derive(Debug)]
pub struct PodNetwork {
    pub(super) ipam: Arc<Mutex<Ipam>>,
    pub(super) netlink: rtnetlink::Handle,
    pub(super) dataplane: Dataplane,
    pub(super) policy: Option<Enforcer>,
    pub(super) mtu: Option<u32>,
    pub(super) source: Option<Ipv4Addr>,
    pub(super) has_ipv4: bool,
}

impl PodNetwork {
    pub async fn add(&self, request: Request) -> Result<Added, CniError> {
        let path = request
            .namespace_path
            .ok_or_else(|| CniError::new(code::INVALID_ENVIRONMENT, "the network namespace is not named"))?;
        let namespace = open(&path)?;
        let wanted = Allocation {
            address: Ipv4Addr::UNSPECIFIED,
            sandbox: request.sandbox,
            interface: request.interface,
            namespace_path: path,
            pod: request.pod,
            host_ports: request.host_ports,
        };
        let allocate = move |ipam: &mut Ipam| {
            let allocation = ipam.allocate(wanted, request.ipv6_host_ports)?;
            ipam.begin_change(&allocation.sandbox, &allocation.interface);
            Ok((
                ipam.ipv6_of(&allocation),
                ipam.ports_of(&allocation),
                enforcer::sandbox_of(ipam, &allocation),
                allocation,
            ))
        };
        let (ipv6, ports, (interface, sandbox), allocation) = self.with_ipam(allocate).await?;
        let link = PodLink {
            host_name: link::host_name(&allocation.sandbox, &allocation.interface),
            pod_name: allocation.interface.clone(),
            address: allocation.address,
            mtu: self.mtu,
            source: self.source,
        };
        // Before the link exists, so that not even the first packet escapes the policies.
        if let Some(policy) = &self.policy {
            policy.attach(interface, sandbox).await.map_err(again)?;
        }
        // On failure the address stays allocated: the runtime calls DEL, or ADD again and gets the same.
        let connected = if self.has_ipv4 {
            link::connect(&self.netlink, namespace.into(), &link).await
        } else {
            link::connect_bare(&self.netlink, namespace.into(), &link).await
        };
        connected.map_err(|error| failed(chain(&error)))?;
        if let Some(address) = ipv6 {
            let namespace = open(&allocation.namespace_path)?.into();
            ipv6::connect_pod(&self.netlink, namespace, &link, address).await.map_err(|error| failed(chain(&error)))?;
        }
        self.ipam.lock().await.set_connected(allocation.address);
        self.publish(&allocation.sandbox, ports).await?;
        if self.has_ipv4
            && !allocation.host_ports.is_empty()
            && let Err(error) = link::pass_loopback(&link.host_name)
        {
            tracing::warn!(pod = %allocation.pod, %error, "host ports cannot be reached on loopback");
        }
        tracing::debug!(pod = %allocation.pod, address = %allocation.address, link = %link.host_name, "pod connected");
        Ok(Added {
            address: allocation.address,
            host_interface: link.host_name,
            host_mac: mac_text(HOST_MAC),
            pod_mac: mac_text(link::pod_mac(allocation.address)),
            mtu: self.mtu,
            ipv6,
            ipv6_only: !self.has_ipv4,
        })
    }

    pub async fn delete(&self, sandbox: &str, interface: &str) -> Result<(), CniError> {
        let had_ports = {
            let mut ipam = self.ipam.lock().await;
            ipam.begin_change(sandbox, interface);
            ipam.find(sandbox, interface).is_some_and(|found| !ipam.ports_of(found).is_empty())
        };
        if had_ports {
            // Not waited for: a DEL must not depend on the API server, and a freed address rests for a while.
            self.dataplane.remove_host_ports(sandbox).await.map_err(again)?;
        }
        let name = link::host_name(sandbox, interface);
        link::disconnect(&self.netlink, &name).await.map_err(|error| failed(chain(&error)))?;
        if let Some(policy) = &self.policy {
            policy.detach(name).await.map_err(again)?;
        }
        self.free(sandbox.to_owned(), interface.to_owned()).await
    }

    pub async fn check(&self, sandbox: &str, interface: &str) -> Result<(), CniError> {
        if self.ipam.lock().await.find(sandbox, interface).is_none() {
            return Err(failed(format!("sandbox {sandbox} has no address")));
        }
        let name = link::host_name(sandbox, interface);
        netlink::index_of(&self.netlink, &name).await.map(drop).map_err(|error| failed(chain(&error)))
    }

    /// Ready for ADD?
    pub async fn status(&self) -> Result<(), CniError> {
        match self.ipam.lock().await.range() {
            Some(_) => Ok(()),
            None => Err(CniError::new(code::NOT_AVAILABLE, IpamError::NoRange.to_string())),
        }
    }

    /// Free what belongs to none of the sandboxes that are alive.
    pub async fn collect(&self, alive: &[Attachment]) -> Result<(), CniError> {
        let known: Vec<Attachment> = self
            .ipam
            .lock()
            .await
            .allocations()
            .map(|found| Attachment { sandbox: found.sandbox.clone(), interface: found.interface.clone() })
            .collect();
        for attachment in known.iter().filter(|attachment| !alive.contains(attachment)) {
            self.delete(&attachment.sandbox, &attachment.interface).await?;
        }
        Ok(())
    }

    /// The map elements are in force when this returns.
    async fn publish(&self, sandbox: &str, ports: Vec<PublishedPort>) -> Result<(), CniError> {
        if ports.is_empty() {
            return Ok(());
        }
        self.dataplane.publish(sandbox, ports).await.map_err(again)
    }

    async fn free(&self, sandbox: String, interface: String) -> Result<(), CniError> {
        self.with_ipam(move |ipam| ipam.free(&sandbox, &interface)).await.map(drop)
    }

    /// File work happens off the runtime's workers.
    async fn with_ipam<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Ipam) -> Result<T, IpamError> + Send + 'static,
    ) -> Result<T, CniError> {
        let ipam = self.ipam.clone();
        quorate_env::blocking(move || work(&mut ipam.blocking_lock())).await.map_err(|error| {
            let code = match error {
                IpamError::NoRange | IpamError::Exhausted(_) => code::TRY_AGAIN,
                IpamError::File { .. } | IpamError::Format { .. } => code::IO,
            };
            CniError::new(code, chain(&error))
        })
    }
}

fn open(namespace: &std::path::Path) -> Result<File, CniError> {
    File::open(namespace)
        .map_err(|error| failed(format!("the network namespace {} cannot be opened: {error}", namespace.display())))
}

fn failed(message: impl Into<String>) -> CniError {
    CniError::new(code::FAILED, message)
}

fn again(error: super::dataplane::Stopped) -> CniError {
    CniError::new(code::TRY_AGAIN, error.to_string())
}

/// An error with its causes on one line.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text.push_str(": ");
        text.push_str(&error.to_string());
        cause = error.source();
    }
    text
}

fn mac_text(mac: [u8; 6]) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}
