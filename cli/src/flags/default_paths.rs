//! Where things are when no flag says otherwise.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use quorate_env::durable::{self, Access};

use crate::flags;

const ROOT_DATA_DIR: &str = "/var/lib/quorate";
/// What makes a data directory ours.
const OURS: [&str; 4] = ["store", "pki", "node", "membership.json"];
const PRIVATE: u32 = 0o700;
/// What group and others may do.
const OTHERS: u32 = 0o077;
/// An address in a range reserved for documentation: nothing is sent there, it only asks the kernel for a route.
const ROUTE_PROBE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 9);
const ROUTE_PROBE_IPV6: SocketAddr = SocketAddr::new(IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)), 9);

/// `--data-dir`, else /var/lib/quorate as root, else the XDG data directory.
pub(crate) fn data_dir(flag: Option<&Path>) -> anyhow::Result<PathBuf> {
    if let Some(dir) = flag {
        return std::path::absolute(dir).with_context(|| format!("--data-dir {}", dir.display()));
    }
    if nix::unistd::geteuid().is_root() {
        return Ok(PathBuf::from(ROOT_DATA_DIR));
    }
    match (std::env::var_os("XDG_DATA_HOME"), std::env::var_os("HOME")) {
        (Some(data), _) if !data.is_empty() => Ok(PathBuf::from(data).join("quorate")),
        (_, Some(home)) if !home.is_empty() => Ok(PathBuf::from(home).join(".local/share/quorate")),
        _ => bail!("neither XDG_DATA_HOME nor HOME is set: say where to keep data with --data-dir"),
    }
}

/// `--name`, else the host name up to its first dot, as nodes and members are named.
pub(crate) fn name(flag: Option<&str>) -> anyhow::Result<String> {
    if let Some(name) = flag {
        flags::name("--name", name)?;
        return Ok(name.to_owned());
    }
    let host = nix::unistd::gethostname().context("the host name")?;
    let host = host.to_string_lossy().to_lowercase();
    let name = host.split('.').next().unwrap_or_default();
    flags::name("the host name", name)
        .context("this machine needs another name in the cluster; choose one with --name")?;
    Ok(name.to_owned())
}

/// Whether a file may be written to `path`, as far as can be told before anything is: `data_dir` may yet be made.
pub(crate) fn check_writable(flag: &str, path: &Path, data_dir: &Path) -> anyhow::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let shown = path.display();
    match path.metadata() {
        Ok(there) if there.is_dir() => bail!("{flag} {shown}: a directory is there; name a file"),
        // To be replaced by a file, which others who open it would then read.
        Ok(there) if !there.is_file() => bail!("{flag} {shown}: not a regular file; name one"),
        Ok(_) | Err(_) => {}
    }
    if parent.is_dir() || std::path::absolute(parent).is_ok_and(|parent| parent == data_dir) {
        return Ok(());
    }
    bail!("{flag} {shown}: there is no directory {}; make it, or name another file", parent.display())
}

/// Where others reach what listens on `listen`: for all addresses of the machine, the one that its default route uses.
pub(crate) fn advertised(listen: SocketAddr, is_ipv6_only: bool) -> anyhow::Result<SocketAddr> {
    if !listen.ip().is_unspecified() {
        return Ok(listen);
    }
    let routed = if is_ipv6_only && listen.is_ipv6() { routed_ipv6_address() } else { routed_ipv4_address() };
    let routed = routed.with_context(|| {
        format!("--listen {listen}: the machine has no default route; name its address with --advertise")
    })?;
    Ok(SocketAddr::new(routed, listen.port()))
}

/// Where this machine reaches what listens on `listen`.
pub(crate) fn from_here(listen: SocketAddr) -> SocketAddr {
    let loopback = match listen.ip() {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::LOCALHOST),
    };
    if listen.ip().is_unspecified() { SocketAddr::new(loopback, listen.port()) } else { listen }
}

/// The address that the default route would use: that of IPv4 if the machine has both.
pub(crate) fn routed_address() -> Option<IpAddr> {
    routed_ipv4_address().or_else(routed_ipv6_address)
}

fn routed_ipv4_address() -> Option<IpAddr> {
    source_towards(Ipv4Addr::UNSPECIFIED.into(), ROUTE_PROBE)
}

pub(crate) fn routed_ipv6_address() -> Option<IpAddr> {
    let IpAddr::V6(source) = source_towards(Ipv6Addr::UNSPECIFIED.into(), ROUTE_PROBE_IPV6)? else { return None };
    let all = std::fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
    lasting(source, &all).filter(|address| !address.is_unicast_link_local()).map(IpAddr::V6)
}

/// `source`, or for a privacy address, which expires, the one in the same /64 that does not. `all` is the kernel's list.
fn lasting(source: Ipv6Addr, all: &str) -> Option<Ipv6Addr> {
    const TEMPORARY: u32 = 1;
    let read = |line: &str| {
        let mut words = line.split_whitespace();
        let address = u128::from_str_radix(words.next()?, 16).ok()?;
        Some((address, u32::from_str_radix(words.nth(3)?, 16).ok()? & TEMPORARY != 0))
    };
    let mut all = all.lines().filter_map(read);
    if !all.clone().any(|entry| entry == (source.to_bits(), true)) {
        return Some(source);
    }
    let found = all.find(|(address, is_temporary)| !is_temporary && address >> 64 == source.to_bits() >> 64);
    found.map(|(address, _)| Ipv6Addr::from_bits(address))
}

fn source_towards(any: IpAddr, target: SocketAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(target).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// A directory only its owner may enter. One that is there already and that others may enter is closed to them if it is
/// ours or empty: it holds secrets and keys.
pub(crate) fn create_private_dir(dir: &Path) -> anyhow::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    if !dir.join("store").exists() {
        quorate_raft_store::expect_no_etcd_data(dir)?;
    }
    durable::create_dir_all(dir, Access::Private).with_context(|| format!("{} cannot be created", dir.display()))?;
    let name = dir.display();
    let mode = std::fs::metadata(dir).with_context(|| format!("{name}"))?.permissions().mode();
    if mode & OTHERS == 0 {
        return Ok(());
    }
    if !is_ours(dir).with_context(|| format!("{name} cannot be read"))? {
        bail!(
            "{name} is open to others and holds other things: give quorate a directory of its own, or run `chmod 700 {name}`"
        );
    }
    let private = std::fs::Permissions::from_mode(PRIVATE);
    std::fs::set_permissions(dir, private).with_context(|| format!("{name} is open to others; run `chmod 700 {name}`"))
}

/// It is empty, or what quorate keeps is in it.
fn is_ours(dir: &Path) -> std::io::Result<bool> {
    let mut entries = std::fs::read_dir(dir)?.peekable();
    if entries.peek().is_none() {
        return Ok(true);
    }
    let ours = |name: &std::ffi::OsStr| OURS.iter().any(|own| name == *own);
    Ok(entries.collect::<Result<Vec<_>, _>>()?.iter().any(|entry| ours(&entry.file_name())))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_privacy_address_is_never_the_default() {
        let all = "20010db8000000000000000000000007 02 40 00 01     eth0\n\
                   20010db8000100000000000000000001 03 40 00 80     eth1\n\
                   20010db8000000000000000000000001 02 40 00 00     eth0\n";
        let chosen = |source: &str| lasting(source.parse().unwrap(), all).unwrap().to_string();
        assert_eq!(["2001:db8::7", "2001:db8:1::1"].map(chosen), ["2001:db8::1", "2001:db8:1::1"]);
    }

    fn mode(dir: &Path) -> u32 {
        std::fs::metadata(dir).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn data_is_closed_to_others() {
        let root = tempfile::tempdir().unwrap();
        let (new, old, foreign) = (root.path().join("new/data"), root.path().join("old"), root.path().join("foreign"));
        create_private_dir(&new).unwrap();
        assert_eq!(mode(&new), 0o700);
        for dir in [&old, &foreign] {
            std::fs::create_dir(dir).unwrap();
            std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o755)).unwrap();
        }
        create_private_dir(&old).unwrap();
        assert_eq!(mode(&old), 0o700, "empty, as a service manager makes it");
        std::fs::create_dir(old.join("store")).unwrap();
        std::fs::set_permissions(&old, std::fs::Permissions::from_mode(0o750)).unwrap();
        create_private_dir(&old).unwrap();
        assert_eq!(mode(&old), 0o700);
        std::fs::write(foreign.join("letter"), "").unwrap();
        let refused = create_private_dir(&foreign).unwrap_err().to_string();
        assert!(refused.contains("chmod 700") && mode(&foreign) == 0o755, "{refused}");
    }

    #[test]
    fn a_file_needs_a_directory_to_be_written_to() {
        let root = tempfile::tempdir().unwrap();
        let (data, file) = (root.path().join("data"), root.path().join("file"));
        for good in [Path::new("kc"), &file, &data.join("kc")] {
            check_writable("--kubeconfig", good, &data).unwrap();
        }
        let refused = |path: &Path| check_writable("--kubeconfig", path, &data).unwrap_err().to_string();
        assert_eq!(
            refused(Path::new("/nonex/x/kc")),
            "--kubeconfig /nonex/x/kc: there is no directory /nonex/x; make it, or name another file"
        );
        let directory = root.path();
        let shown = directory.display();
        assert_eq!(refused(directory), format!("--kubeconfig {shown}: a directory is there; name a file"));
    }

    #[test]
    fn all_addresses_are_none_to_advertise() {
        let parse = |text: &str| text.parse::<SocketAddr>().unwrap();
        assert_eq!(advertised(parse("10.0.0.1:6443"), false).unwrap(), parse("10.0.0.1:6443"));
        match (advertised(parse("0.0.0.0:6443"), false), routed_ipv4_address()) {
            (Ok(told), Some(routed)) => assert_eq!(told, SocketAddr::new(routed, 6443)),
            (Err(refused), None) => assert!(refused.to_string().contains("--advertise"), "{refused}"),
            (told, routed) => panic!("{told:?} with {routed:?}"),
        }
        assert_eq!(from_here(parse("0.0.0.0:6443")), parse("127.0.0.1:6443"));
        assert_eq!(from_here(parse("[::]:6443")), parse("[::1]:6443"));
        assert_eq!(from_here(parse("10.0.0.1:6443")), parse("10.0.0.1:6443"));
    }
}
