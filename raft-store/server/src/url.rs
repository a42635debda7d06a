//! URLs as etcd's flags have them: a scheme, a host and a port.

use std::fmt;
use std::net::{SocketAddr, ToSocketAddrs};

use anyhow::{Context, bail};

/// A URL taken apart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    pub is_tls: bool,
    /// `host:port`.
    pub address: String,
}

impl Url {
    pub fn parse(flag: &str, text: &str) -> anyhow::Result<Self> {
        let (scheme, rest) = text.split_once("://").unwrap_or_default();
        let is_tls = match scheme {
            "http" => false,
            "https" => true,
            _ => bail!("{flag} {text:?}: expected a URL that begins with http:// or https://"),
        };
        let address = rest.trim_end_matches('/');
        let port = address.rsplit_once(':').and_then(|(_host, port)| port.parse::<u16>().ok());
        if port.is_none() || address.contains('/') {
            bail!("{flag} {text:?}: expected a host and a port, such as http://localhost:2379");
        }
        Ok(Self { is_tls, address: address.to_owned() })
    }

    pub fn parse_all(flag: &str, texts: &[String]) -> anyhow::Result<Vec<Self>> {
        texts.iter().map(|text| Self::parse(flag, text)).collect()
    }

    /// Where to listen for this URL.
    pub fn resolve(&self, flag: &str) -> anyhow::Result<SocketAddr> {
        let found = self.address.to_socket_addrs().with_context(|| format!("{flag}: {}", self.address))?;
        let found: Vec<SocketAddr> = found.collect();
        // Of a name's addresses etcd takes the old kind first.
        let chosen = found.iter().find(|address| address.is_ipv4()).or(found.first()).copied();
        chosen.with_context(|| format!("{flag}: {} has no address", self.address))
    }

    /// Whether both lead to one place. `localhost` is another one on each machine, so it is only itself.
    pub fn is_same(&self, other: &Self) -> bool {
        let place = |url: &Self| url.resolve("").ok().filter(|_| !url.address.starts_with("localhost:"));
        self == other || self.is_tls == other.is_tls && place(self).is_some_and(|own| Some(own) == place(other))
    }
}

impl fmt::Display for Url {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}://{}", if self.is_tls { "https" } else { "http" }, self.address)
    }
}
