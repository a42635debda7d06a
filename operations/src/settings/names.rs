//! Every member's serving certificate has the `--tls-san` names of all members.
//!
//! A member says which names are its own, so it can take one back. Those of a removed member stay, since clients still
//! use them. They are kept in the data directory, so that a restart serves them before any other member answers.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_apiserver_pki::Pki;
use quorate_env::blocking;
use quorate_env::durable::{self, Access};
use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::sync::watch;

const FILE: &str = "tls-sans.json";
/// Beyond so many members, present and removed, the names of removed ones are no longer taken over.
const MAX_MEMBERS: usize = 1024;

/// The `--tls-san` names by member.
pub(crate) type Sans = BTreeMap<String, BTreeSet<String>>;

/// What a member's certificate is for, before the others' names are added.
#[derive(Debug)]
pub struct OwnNames {
    pub member: String,
    /// Its addresses, and other names that are not passed on.
    pub addresses: Vec<String>,
    pub tls_sans: Vec<String>,
    pub service_ip: IpAddr,
}

#[derive(Debug)]
pub struct ServedNames {
    own: OwnNames,
    file: PathBuf,
    pki: Arc<Pki>,
    sans: Sans,
    served: watch::Sender<Vec<String>>,
    tls: watch::Sender<ServerConfig>,
}

impl ServedNames {
    pub fn open(own: OwnNames, data_dir: &Path, pki: &Arc<Pki>) -> anyhow::Result<Self> {
        let file = data_dir.join(FILE);
        let mut sans = read(&file).unwrap_or_else(|error| {
            tracing::error!(%error, file = %file.display(), "the others' --tls-san names are missing until one answers");
            Sans::new()
        });
        sans.insert(own.member.clone(), own.tls_sans.iter().cloned().collect());

        let served = all_names(&own, &sans);
        let tls = watch::Sender::new(pki.server_config(&served, own.service_ip)?);
        Ok(Self { own, file, pki: Arc::clone(pki), sans, served: watch::Sender::new(served), tls })
    }

    pub fn subscribe(&self) -> watch::Receiver<Vec<String>> {
        self.served.subscribe()
    }

    /// For a listener. Its certificate follows the names.
    pub fn tls(&self) -> ServerConfig {
        let mut tls = self.tls.borrow().clone();
        tls.cert_resolver = Arc::new(Latest(self.tls.subscribe()));
        tls
    }

    pub(crate) fn sans(&self) -> &Sans {
        &self.sans
    }

    /// Takes in what other members know, by their names. After a failure, the next call tries again.
    pub(crate) async fn merge(&mut self, reports: &BTreeMap<&str, &Sans>) -> anyhow::Result<()> {
        let sans = merged(&self.sans, reports);
        if sans == self.sans {
            return Ok(());
        }

        let served = all_names(&self.own, &sans);
        if served != *self.served.borrow() {
            self.tls.send_replace(self.pki.server_config(&served, self.own.service_ip)?);
            tracing::info!(names = ?served, "the serving certificate follows the members' --tls-san");
            self.served.send_replace(served);
        }

        let (file, content) = (self.file.clone(), serde_json::to_vec(&sans)?);
        blocking(move || durable::write(&file, &content, Access::Private)).await?;
        self.sans = sans;
        Ok(())
    }
}

fn read(file: &Path) -> std::io::Result<Sans> {
    match std::fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Sans::new()),
        content => Ok(serde_json::from_slice(&content?)?),
    }
}

fn all_names(own: &OwnNames, sans: &Sans) -> Vec<String> {
    let names: BTreeSet<&String> = own.addresses.iter().chain(sans.values().flatten()).collect();
    names.into_iter().cloned().collect()
}

/// A member's word counts for its own names, and for those of members that are unknown here.
fn merged(known: &Sans, reports: &BTreeMap<&str, &Sans>) -> Sans {
    let mut all = known.clone();
    for (reporter, sans) in reports {
        for (member, names) in *sans {
            if member == reporter || (!all.contains_key(member) && all.len() < MAX_MEMBERS) {
                all.insert(member.clone(), names.clone());
            }
        }
    }
    all
}

/// Shows the certificate of the latest configuration.
#[derive(Debug)]
struct Latest(watch::Receiver<ServerConfig>);

impl ResolvesServerCert for Latest {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let resolver = Arc::clone(&self.0.borrow().cert_resolver);
        resolver.resolve(hello)
    }
}

#[cfg(test)]
mod tests {
    use quorate_env::Env;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn names_outlive_their_member_and_a_restart_until_it_takes_them_back() {
        let home = tempfile::tempdir().unwrap();
        let pki = Arc::new(Pki::create(&home.path().join("pki"), &Env::real()).unwrap());
        let open = || {
            let (addresses, tls_sans) = (vec!["10.0.0.3".to_owned()], vec!["c.example".to_owned()]);
            let own = OwnNames { member: "c".to_owned(), addresses, tls_sans, service_ip: [10, 96, 0, 1].into() };
            ServedNames::open(own, home.path(), &pki).unwrap()
        };
        let after = async |reporter: &str, sans| {
            open().merge(&[(reporter, &serde_json::from_value(sans).unwrap())].into()).await.unwrap();
            open().subscribe().borrow().join(" ")
        };

        let of_b = json!({"removed": ["old.example"], "a": ["a.example"], "b": [], "c": ["stale.example"]});
        assert_eq!(after("b", of_b.clone()).await, "10.0.0.3 a.example c.example old.example");
        assert_eq!(after("a", json!({"a": []})).await, "10.0.0.3 c.example old.example");
        assert_eq!(after("b", of_b).await, "10.0.0.3 c.example old.example");
    }
}
