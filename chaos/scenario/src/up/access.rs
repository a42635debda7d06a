//! The way into a topology: for each cluster, a port on the machine's loopback that leads to a member that is ready.

use std::ffi::OsString;
use std::fs::File;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use nix::unistd::{UnlinkatFlags, unlinkat};
use quorate_api::kubeconfig::{Kubeconfig, Section};
use quorate_env::{Clock, Scope};
use quorate_net::Acceptor;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::api::Api;
use crate::spec::topology::Topology;
use crate::testbed::{API_PORT, Testbed};

const MAX_CONNECTIONS: usize = 256;
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The context of a topology's only cluster.
const LAB: &str = "lab";

/// Removes the kubeconfig when it is dropped.
pub(super) struct Access {
    listeners: Vec<TcpListener>,
    kubeconfig: File,
    /// The lab's own mounts may hide the path.
    directory: File,
    file_name: OsString,
    scope: Scope,
}

struct Member {
    address: SocketAddr,
    client: kube::Client,
}

impl Access {
    /// To be called before the process leaves the machine's namespaces: a socket stays in the one that it was made in.
    pub(super) fn prepare(path: &Path, topology: &Topology) -> Result<Self> {
        let listeners = topology.clusters.iter().map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
        let listeners = listeners.collect::<Result<_, _>>().context("cannot listen on loopback")?;

        let path = std::path::absolute(path)?;
        let unusable = || format!("cannot create {}; name a new file with --out", path.display());
        let access = Self {
            listeners,
            directory: File::open(path.parent().with_context(unusable)?).with_context(unusable)?,
            file_name: path.file_name().with_context(unusable)?.to_owned(),
            kubeconfig: File::options().write(true).create_new(true).mode(0o600).open(&path).with_context(unusable)?,
            scope: Scope::root("access"),
        };

        // So that kubectl needs no sudo.
        let id = |name| std::env::var(name).ok()?.parse().ok();
        std::os::unix::fs::fchown(&access.kubeconfig, id("SUDO_UID"), id("SUDO_GID")).with_context(unusable)?;
        Ok(access)
    }

    /// Starts forwarding, and writes the kubeconfig. Returns its contexts, the current one first.
    pub(super) fn open(&mut self, testbed: &Testbed, apis: &[Api], handle: &Handle) -> Result<Vec<String>> {
        let _runtime = handle.enter();
        let mut merged = Kubeconfig::default();
        let mut contexts = Vec::new();

        for (index, listener) in self.listeners.drain(..).enumerate() {
            let name = if testbed.topology.is_federation() { testbed.topology.clusters[index].as_str() } else { LAB };
            let entry = format!("{LAB}/{name}");
            let inner = Kubeconfig::parse(&std::fs::read(testbed.file(index, "kubeconfig"))?)?;

            let mut cluster = inner.current(Section::Cluster).clone();
            cluster["server"] = format!("https://{}", listener.local_addr()?).into();
            merged.add(Section::Cluster, &entry, cluster);
            merged.add(Section::User, &entry, inner.current(Section::User).clone());
            merged.add(Section::Context, name, json!({"cluster": entry, "user": entry}));
            contexts.push(name.to_owned());

            let members = testbed.topology.members(index).into_iter().enumerate().map(|(position, machine)| Member {
                address: (testbed.machines[machine].address, API_PORT).into(),
                client: apis[index].only(position).client(),
            });
            listener.set_nonblocking(true)?;
            self.scope.spawn("accept", accept(listener.try_into()?, members.collect(), self.scope.clone()));
        }

        merged.use_context(&contexts[0]);
        self.kubeconfig.write_all(merged.to_yaml().as_bytes()).context("cannot write the kubeconfig")?;
        Ok(contexts)
    }
}

impl Drop for Access {
    fn drop(&mut self) {
        let _moved_by_the_user = unlinkat(&self.directory, self.file_name.as_os_str(), UnlinkatFlags::NoRemoveDir);
    }
}

async fn accept(listener: tokio::net::TcpListener, members: Arc<[Member]>, scope: Scope) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut acceptor = Acceptor::new(listener, &Clock::real(), ACCEPT_PAUSE);

    loop {
        let ((client, _), permit) = acceptor.accept_within(&permits).await;
        let members = Arc::clone(&members);
        scope.spawn("connection", async move {
            let _client_sees_the_end = forward(client, &members).await;
            drop(permit);
        });
    }
}

/// A stopped member still accepts connections, so each is asked first. If none is ready, any that listens can say why.
async fn forward(mut client: TcpStream, members: &[Member]) -> Result<()> {
    let mut addresses: Vec<SocketAddr> = members.iter().map(|member| member.address).collect();
    for member in members.iter().filter(|_| members.len() > 1) {
        let probe = member.client.request_text(http::Request::get("/readyz").body(Vec::new())?);
        if matches!(Clock::real().timeout(PROBE_TIMEOUT, probe).await, Ok(Ok(_))) {
            addresses.insert(0, member.address);
            break;
        }
    }

    let mut server = TcpStream::connect(addresses.as_slice()).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    tokio::io::copy_bidirectional(&mut client, &mut server).await?;
    Ok(())
}
