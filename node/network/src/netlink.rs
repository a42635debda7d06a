//! rtnetlink with the few questions and answers that the node needs.

use std::future::Future;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::OwnedFd;

use futures::TryStreamExt;
use nix::sched::{CloneFlags, setns};
use quorate_env::Scope;
use rtnetlink::packet_route::address::{AddressAttribute, AddressHeaderFlags, AddressMessage, AddressScope, CacheInfo};
use rtnetlink::packet_route::link::LinkAttribute;
use rtnetlink::{AddressMessageBuilder, LinkUnspec, new_connection};

const ENODEV: i32 = 19;
const EADDRNOTAVAIL: i32 = 99;
const EEXIST: i32 = 17;
const ESRCH: i32 = 3;

#[derive(Debug, thiserror::Error)]
pub enum NetlinkError {
    #[error("netlink cannot be opened")]
    Open(#[source] std::io::Error),
    #[error("{doing}: {source}")]
    Request { doing: &'static str, source: rtnetlink::Error },
    #[error("there is no interface {0}")]
    NoInterface(String),
    #[error("the network namespace cannot be entered")]
    Enter(#[source] nix::Error),
    #[error("the netlink connection ended early")]
    Ended,
    #[error("no thread could be started for a network namespace")]
    Thread(#[source] std::io::Error),
}

impl NetlinkError {
    fn errno(error: &rtnetlink::Error) -> Option<i32> {
        match error {
            rtnetlink::Error::NetlinkError(message) => message.code.map(|code| -code.get()),
            _ => None,
        }
    }

    pub fn is_missing(&self) -> bool {
        match self {
            Self::NoInterface(_) => true,
            Self::Request { source, .. } => matches!(Self::errno(source), Some(ENODEV | ESRCH)),
            Self::Open(_) | Self::Enter(_) | Self::Ended | Self::Thread(_) => false,
        }
    }
}

/// Name the request that fails.
pub trait Doing<T> {
    fn doing(self, what: &'static str) -> Result<T, NetlinkError>;
}

impl<T> Doing<T> for Result<T, rtnetlink::Error> {
    fn doing(self, what: &'static str) -> Result<T, NetlinkError> {
        self.map_err(|source| NetlinkError::Request { doing: what, source })
    }
}

/// A netlink handle of the current network namespace; its connection is to live as long as the scope.
pub fn open(scope: &Scope) -> Result<rtnetlink::Handle, NetlinkError> {
    let (connection, handle, _) = new_connection().map_err(NetlinkError::Open)?;
    // A connection ends with its last handle, which the scope would take for a failure.
    let kept = handle.clone();
    scope.spawn_lasting_until_cancelled("netlink", async move {
        connection.await;
        drop(kept);
    });
    Ok(handle)
}

/// Run `work` in another network namespace, on a thread of its own: entering a namespace concerns the whole thread,
/// and a worker of the runtime must stay where it is.
pub(crate) async fn blocking_inside<T: Send + 'static>(
    namespace: OwnedFd,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, NetlinkError> {
    let (done, outcome) = tokio::sync::oneshot::channel();
    std::thread::Builder::new()
        .name("netns".into())
        .spawn(move || {
            let entered = setns(&namespace, CloneFlags::CLONE_NEWNET).map_err(NetlinkError::Enter);
            // The receiver is gone only when the caller gave up; nobody is left to tell.
            let _unheard = done.send(entered.map(|()| work()));
        })
        .map_err(NetlinkError::Thread)?;
    outcome.await.map_err(|_dropped| NetlinkError::Ended)?
}

/// Run `work` with a connection to another network namespace.
pub async fn inside<T, W, F>(namespace: OwnedFd, work: W) -> Result<T, NetlinkError>
where
    W: FnOnce(rtnetlink::Handle) -> F + Send + 'static,
    F: Future<Output = Result<T, NetlinkError>>,
    T: Send + 'static,
{
    blocking_inside(namespace, move || connect_and_run(work)).await?
}

fn connect_and_run<T, W, F>(work: W) -> Result<T, NetlinkError>
where
    W: FnOnce(rtnetlink::Handle) -> F,
    F: Future<Output = Result<T, NetlinkError>>,
{
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().map_err(NetlinkError::Open)?;
    runtime.block_on(async {
        let (connection, handle, _) = new_connection().map_err(NetlinkError::Open)?;
        tokio::select! {
            outcome = work(handle) => outcome,
            () = connection => Err(NetlinkError::Ended),
        }
    })
}

/// Index of the interface with this name.
pub async fn index_of(handle: &rtnetlink::Handle, name: &str) -> Result<u32, NetlinkError> {
    let found = handle.link().get().match_name(name).execute().try_next().await;
    match found {
        Ok(Some(link)) => Ok(link.header.index),
        Ok(None) => Err(NetlinkError::NoInterface(name.to_owned())),
        Err(error) if NetlinkError::errno(&error) == Some(ENODEV) => Err(NetlinkError::NoInterface(name.to_owned())),
        Err(error) => Err(error).doing("look up an interface"),
    }
}

pub async fn set_up(handle: &rtnetlink::Handle, index: u32) -> Result<(), NetlinkError> {
    handle.link().set(LinkUnspec::new_with_index(index).up().build()).execute().await.doing("set an interface up")
}

/// True when it was there.
pub(crate) async fn delete_link(handle: &rtnetlink::Handle, name: &str) -> Result<bool, NetlinkError> {
    let index = match index_of(handle, name).await {
        Ok(index) => index,
        Err(NetlinkError::NoInterface(_)) => return Ok(false),
        Err(error) => return Err(error),
    };
    match handle.link().del(index).execute().await.doing("delete an interface") {
        Ok(()) => Ok(true),
        Err(error) if error.is_missing() => Ok(false),
        Err(error) => Err(error),
    }
}

pub(crate) async fn links_with_prefix(handle: &rtnetlink::Handle, prefix: &str) -> Result<Vec<String>, NetlinkError> {
    let links: Vec<_> = handle.link().get().execute().try_collect().await.doing("list the interfaces")?;
    let names = links.into_iter().flat_map(|link| link.attributes).filter_map(|attribute| match attribute {
        LinkAttribute::IfName(name) if name.starts_with(prefix) => Some(name),
        _ => None,
    });

    Ok(names.collect())
}

pub async fn delete_links_with_prefix(handle: &rtnetlink::Handle, prefix: &str) -> Result<(), NetlinkError> {
    for name in links_with_prefix(handle, prefix).await? {
        delete_link(handle, &name).await?;
    }
    Ok(())
}

/// Add an address for this machine only: the kernel never picks it as a source for other machines.
pub(crate) async fn add_host_address(
    handle: &rtnetlink::Handle,
    index: u32,
    address: Ipv4Addr,
) -> Result<(), NetlinkError> {
    let mut request = handle.address().add(index, IpAddr::V4(address), 32);
    request.message_mut().header.scope = AddressScope::Host;
    match request.execute().await {
        Err(error) if NetlinkError::errno(&error) == Some(EEXIST) => Ok(()),
        outcome => outcome.doing("add an address"),
    }
}

/// Nothing happens when it is not there.
pub(crate) async fn remove_host_address(
    handle: &rtnetlink::Handle,
    index: u32,
    address: Ipv4Addr,
) -> Result<(), NetlinkError> {
    let message = AddressMessageBuilder::<Ipv4Addr>::new().index(index).address(address, 32).build();
    match handle.address().del(message).execute().await {
        Err(error) if NetlinkError::errno(&error) == Some(EADDRNOTAVAIL) => Ok(()),
        outcome => outcome.doing("remove an address"),
    }
}

/// Like [`add_host_address`], with a label by which [`remove_labelled_addresses`] finds it.
pub(crate) async fn add_labelled_address(
    handle: &rtnetlink::Handle,
    index: u32,
    address: Ipv4Addr,
    label: &str,
) -> Result<(), NetlinkError> {
    let mut request = handle.address().add(index, IpAddr::V4(address), 32);
    request.message_mut().header.scope = AddressScope::Host;
    request.message_mut().attributes.push(AddressAttribute::Label(label.to_owned()));
    match request.execute().await {
        Err(error) if NetlinkError::errno(&error) == Some(EEXIST) => Ok(()),
        outcome => outcome.doing("add an address"),
    }
}

/// The same for IPv6, where an address has no scope of its own: the kernel avoids a deprecated one as a source.
pub(crate) async fn add_deprecated_address(
    handle: &rtnetlink::Handle,
    index: u32,
    address: Ipv6Addr,
) -> Result<(), NetlinkError> {
    let mut lifetimes = CacheInfo::default();
    (lifetimes.ifa_preferred, lifetimes.ifa_valid) = (0, u32::MAX);
    let mut request = handle.address().add(index, IpAddr::V6(address), 128);
    request.message_mut().header.flags = AddressHeaderFlags::Nodad;
    request.message_mut().attributes.push(AddressAttribute::CacheInfo(lifetimes));
    match request.execute().await {
        Err(error) if NetlinkError::errno(&error) == Some(EEXIST) => Ok(()),
        outcome => outcome.doing("add an IPv6 address"),
    }
}

/// Nothing happens when it is not there.
pub(crate) async fn remove_ipv6_address(
    handle: &rtnetlink::Handle,
    index: u32,
    address: Ipv6Addr,
) -> Result<(), NetlinkError> {
    let message = AddressMessageBuilder::<Ipv6Addr>::new().index(index).address(address, 128).build();
    match handle.address().del(message).execute().await {
        Err(error) if NetlinkError::errno(&error) == Some(EADDRNOTAVAIL) => Ok(()),
        outcome => outcome.doing("remove an IPv6 address"),
    }
}

/// Adds an address that is usable at once, without duplicate address detection.
pub(crate) async fn add_ipv6_address(
    handle: &rtnetlink::Handle,
    index: u32,
    address: Ipv6Addr,
) -> Result<(), NetlinkError> {
    let mut request = handle.address().add(index, IpAddr::V6(address), 128);
    request.message_mut().header.flags = AddressHeaderFlags::Nodad;
    match request.execute().await {
        Err(error) if NetlinkError::errno(&error) == Some(EEXIST) => Ok(()),
        outcome => outcome.doing("add an IPv6 address"),
    }
}

pub(crate) async fn remove_labelled_addresses(handle: &rtnetlink::Handle, label: &str) -> Result<(), NetlinkError> {
    let all: Vec<_> = handle.address().get().execute().try_collect().await.doing("list addresses")?;
    let label = AddressAttribute::Label(label.to_owned());
    for address in all.into_iter().filter(|address| address.attributes.contains(&label)) {
        handle.address().del(address).execute().await.doing("remove an address")?;
    }
    Ok(())
}

pub(crate) async fn attributes_of(handle: &rtnetlink::Handle, index: u32) -> Result<Vec<LinkAttribute>, NetlinkError> {
    let link = handle.link().get().match_index(index).execute().try_next().await.doing("look up an interface")?;
    Ok(link.map_or_default(|link| link.attributes))
}

/// The addresses of an interface.
pub(crate) async fn addresses_of(handle: &rtnetlink::Handle, index: u32) -> Result<Vec<IpAddr>, NetlinkError> {
    let request = handle.address().get().set_link_index_filter(index);
    let found: Vec<_> = request.execute().try_collect().await.doing("list addresses")?;
    Ok(found.iter().filter_map(local_address).collect())
}

/// IPv6 has the attribute `Local` only on a point-to-point link, where `Address` is the peer's.
fn local_address(message: &AddressMessage) -> Option<IpAddr> {
    let mut found = None;
    for attribute in &message.attributes {
        match attribute {
            AddressAttribute::Local(address) => return Some(*address),
            AddressAttribute::Address(address) => found = Some(*address),
            _ => {}
        }
    }
    found
}

/// Index and MTU of the interface that carries `address`.
pub(crate) async fn interface_with(
    handle: &rtnetlink::Handle,
    address: IpAddr,
) -> Result<Option<(u32, Option<u32>)>, NetlinkError> {
    // To its end: a socket refuses another dump while one is unfinished.
    let addresses: Vec<_> = handle.address().get().execute().try_collect().await.doing("list addresses")?;
    for found in addresses {
        if local_address(&found) != Some(address) {
            continue;
        }
        let link = handle.link().get().match_index(found.header.index).execute().try_next().await;
        let mtu = link.doing("look up an interface")?.and_then(|link| {
            link.attributes.iter().find_map(|attribute| match attribute {
                LinkAttribute::Mtu(mtu) => Some(*mtu),
                _ => None,
            })
        });
        return Ok(Some((found.header.index, mtu)));
    }
    Ok(None)
}
