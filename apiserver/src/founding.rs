//! What a cluster is made with and keeps for its life: its address ranges, its DNS domain and, until a rotation, its authority. The first leader records
//! them; a member that is told otherwise finds it out here, before it serves anybody.

use std::path::PathBuf;

use bytes::Bytes;
use futures::future::BoxFuture;
use ipnet::{IpNet, Ipv6Net};
use quorate_api::status::Status;
use quorate_apiserver_pki::Pki;
use quorate_apiserver_registry::pod_cidr::{self, PodNetwork};
use quorate_apiserver_registry::settings::Settings;
use quorate_apiserver_storage::fence::Fence;
use quorate_apiserver_storage::record::Record;
use quorate_apiserver_storage::{Storage, StoredError, key, read_status};
use quorate_raft_store::{Compare, Consistency, Numbering, Op, Transaction};

/// How a member's flags or files differ from what its cluster was created with, and what to do.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum FoundingError {
    #[error(
        "{flag} {told}: this cluster was created with {recorded}, and its {users} have addresses in that range; start with {flag} \
         {recorded}, or with another --data-dir for a new cluster"
    )]
    Range { flag: &'static str, users: &'static str, told: IpNet, recorded: IpNet },
    #[error(
        "{} is not the CA that this cluster was created with (SHA-256 {told}, the cluster's is {recorded}): put the \
         cluster's own pki directory there, from another member or a backup; or start once with --replace-pki to \
         continue with this one: every kubeconfig, node and token of the other CA must then be recreated. That is also \
         the way after restoring a backup from before a rotation of the CAs",
        path.display()
    )]
    Authority { path: PathBuf, told: String, recorded: String },
    #[error("what the cluster was created with cannot be read: {0}")]
    Read(Status),
    #[error("what the cluster was created with cannot be read: {0}; start a version that can, or put back a backup")]
    Stored(#[from] StoredError),
}

/// Compares with what is recorded, as this member has it: one that has just started may be behind. `pki` is absent where
/// its authority need not be the recorded one.
pub async fn check(storage: &Storage, settings: &Settings, pki: Option<&Pki>) -> Result<(), FoundingError> {
    check_as(storage, settings, pki, Consistency::Local).await
}

/// Whether the store holds the objects of an API server.
pub async fn exists(storage: &Storage, consistency: Consistency) -> Result<bool, FoundingError> {
    Ok(read(storage, services_key(), consistency).await?.is_some())
}

/// The key and value that record the Services' range, for a store that is filled offline.
pub fn service_range_record(range: IpNet) -> (Bytes, Bytes) {
    (services_key(), range.to_string().into())
}

/// Marks a cluster that was never bootstrapped as a federation hub. Any other cluster is left as it is.
pub async fn record_hub(storage: &Storage) -> Result<(), Status> {
    let compares = vec![Compare::Absent { key: services_key() }, Compare::Absent { key: hub_key() }];
    put(storage, hub_key(), "hub".to_owned(), compares).await
}

/// Whether the cluster is a federation hub, by this member's copy. `None` until the cluster's bootstrap has decided it.
pub async fn is_hub(storage: &Storage) -> Result<Option<bool>, FoundingError> {
    // In this order: the hub's mark is written first, so its absence is final once the other key exists.
    let is_bootstrapped = exists(storage, Consistency::Local).await?;
    let is_marked = read(storage, hub_key(), Consistency::Local).await?.is_some();
    Ok((is_bootstrapped || is_marked).then_some(is_marked))
}

/// The cluster's DNS domain, by this member's copy. `None` until the cluster's bootstrap has decided it.
pub async fn cluster_domain(storage: &Storage) -> Result<Option<String>, FoundingError> {
    // In this order: the domain is written first, so its absence is final once the other key exists.
    let is_decided = read(storage, pod_cidr::network_key(), Consistency::Local).await?.is_some();
    let recorded = read(storage, domain_key(), Consistency::Local).await?.map(|record| record.text);
    Ok(recorded.or_else(|| is_decided.then(|| Settings::default().cluster_domain)))
}

/// The pod range of an IPv6-only cluster, by this member's copy. `None` for other clusters, and before the bootstrap.
pub async fn ipv6_only(storage: &Storage) -> Result<Option<Ipv6Net>, FoundingError> {
    Ok(read(storage, ipv6_only_key(), Consistency::Local).await?.as_ref().map(Record::parse).transpose()?)
}

/// Marks a cluster that was never bootstrapped as IPv6-only. Any other cluster is left as it is.
pub(crate) async fn record_ipv6_only(storage: &Storage, pods: Ipv6Net) -> Result<(), Status> {
    let is_new = [ipv6_only_key(), pod_cidr::network_key()].map(|key| Compare::Absent { key });
    put(storage, ipv6_only_key(), pods.to_string(), is_new.into()).await
}

/// [`check`] with what the cluster has now, if it answers.
pub async fn confirm(storage: &Storage, settings: &Settings, pki: Option<&Pki>) -> Result<(), FoundingError> {
    check_as(storage, settings, pki, Consistency::Linearizable).await
}

fn check_as<'a>(
    storage: &'a Storage,
    settings: &'a Settings,
    pki: Option<&'a Pki>,
    consistency: Consistency,
) -> BoxFuture<'a, Result<(), FoundingError>> {
    Box::pin(async move {
        let services = read(storage, services_key(), consistency).await?;
        let services = services.as_ref().map(Record::parse).transpose()?;
        let pods = read(storage, pod_cidr::network_key(), consistency).await?;
        let pods = pods.as_ref().map(PodNetwork::decode).transpose()?.map(|network| network.cidr.into());
        differing("--service-cidr", "Services", settings.service_cidr, services)?;
        differing("--cluster-cidr", "pods", settings.pod_network.cidr.into(), pods)?;
        let recorded = read(storage, authority_key(), consistency).await?.map(|record| record.text);
        match (pki, recorded) {
            (Some(pki), Some(recorded)) if !pki.trusts(&recorded) => {
                Err(FoundingError::Authority { path: pki.dir().join("ca.crt"), told: pki.ca_hash(), recorded })
            }
            (None | Some(_), None | Some(_)) => Ok(()),
        }
    })
}

fn differing(
    flag: &'static str,
    users: &'static str,
    told: IpNet,
    recorded: Option<IpNet>,
) -> Result<(), FoundingError> {
    match recorded.map(|recorded| recorded.trunc()).filter(|recorded| *recorded != told.trunc()) {
        Some(recorded) => Err(FoundingError::Range { flag, users, told, recorded }),
        None => Ok(()),
    }
}

/// Records what is not recorded yet; and the authority if it succeeds the recorded one, or with `replace`.
pub(crate) async fn record(
    storage: &Storage,
    settings: &Settings,
    pki: Option<&Pki>,
    replace: bool,
    fence: &Fence,
) -> Result<(), Status> {
    // The default is not recorded, so that clusters of earlier releases have it too.
    if settings.cluster_domain != Settings::default().cluster_domain {
        let is_new = [domain_key(), pod_cidr::network_key()].map(|key| Compare::Absent { key });
        put(storage, domain_key(), settings.cluster_domain.clone(), is_new.into()).await?;
    }
    pod_cidr::record(storage, settings.pod_network).await?;
    let once = |key: &Bytes| vec![fence.compare(), Compare::Absent { key: key.clone() }];
    put(storage, services_key(), settings.service_cidr.to_string(), once(&services_key())).await?;
    let Some(pki) = pki else { return Ok(()) };
    let recorded = read(storage, authority_key(), Consistency::Local).await.map_err(Status::internal)?;
    let is_rotated = recorded.is_some_and(|recorded| recorded.text != pki.ca_hash() && pki.trusts(&recorded.text));
    let compares = if replace || is_rotated { vec![fence.compare()] } else { once(&authority_key()) };
    put(storage, authority_key(), pki.ca_hash(), compares).await
}

async fn put(storage: &Storage, key: Bytes, value: String, compares: Vec<Compare>) -> Result<(), Status> {
    let then = vec![Op::Put { key, value: value.into(), ttl: None }];
    storage.commit(Transaction { compares, then, numbering: Numbering::PerObject }).await.map(drop)
}

async fn read(storage: &Storage, key: Bytes, consistency: Consistency) -> Result<Option<Record>, FoundingError> {
    let found = storage.store().get(key, consistency).await;
    let (found, _revision) = found.map_err(|error| FoundingError::Read(read_status(error)))?;
    Ok(found.as_ref().map(Record::open).transpose()?)
}

fn services_key() -> Bytes {
    key::internal("network", "services")
}

fn domain_key() -> Bytes {
    key::internal("network", "domain")
}

fn ipv6_only_key() -> Bytes {
    key::internal("network", "ipv6-only")
}

fn hub_key() -> Bytes {
    key::internal("federation", "role")
}

fn authority_key() -> Bytes {
    key::internal("pki", "authority")
}

#[cfg(test)]
mod tests {
    use quorate_env::{Env, Scope};
    use quorate_raft_store::{Config, Store};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_a_cluster_was_made_with_stays() {
        let env = Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 7);
        let storage =
            Storage::new(Store::open(Config::in_memory("m1"), env.clone(), Scope::root("test")).await.unwrap());
        let home = tempfile::tempdir().unwrap();
        let pki = |name: &str| Pki::create(&home.path().join(name), &env).unwrap();
        let (own, other, told) = (pki("own"), pki("other"), Settings::default());
        check(&storage, &told, Some(&own)).await.unwrap();
        let term = storage.store().leadership().borrow().term;
        let fence = Fence::take(&storage, term, "m1").await.unwrap();
        record(&storage, &told, Some(&own), false, &fence).await.unwrap();
        check(&storage, &told, Some(&own)).await.unwrap();

        let renamed = Settings { cluster_domain: "corp.example".to_owned(), ..told.clone() };
        record(&storage, &renamed, Some(&own), false, &fence).await.unwrap();
        assert_eq!(cluster_domain(&storage).await.unwrap().as_deref(), Some("cluster.local"));

        let services = Settings { service_cidr: "10.97.0.0/16".parse().unwrap(), ..told.clone() };
        record(&storage, &services, Some(&other), false, &fence).await.unwrap();
        let refused = check(&storage, &services, Some(&own)).await.unwrap_err();
        assert_eq!(
            refused.to_string(),
            "--service-cidr 10.97.0.0/16: this cluster was created with 10.96.0.0/16, and its Services have addresses in that range; \
             start with --service-cidr 10.96.0.0/16, or with another --data-dir for a new cluster"
        );
        let network = PodNetwork { cidr: "10.200.0.0/16".parse().unwrap(), ..PodNetwork::default() };
        let pods = Settings { pod_network: network, ..told.clone() };
        let refused = check(&storage, &pods, Some(&own)).await.unwrap_err().to_string();
        assert!(
            refused
                .starts_with("--cluster-cidr 10.200.0.0/16: this cluster was created with 10.244.0.0/16, and its pods"),
            "{refused}"
        );

        let refused = check(&storage, &told, Some(&other)).await.unwrap_err();
        let path = home.path().join("other/ca.crt");
        assert_eq!(refused, FoundingError::Authority { path, told: other.ca_hash(), recorded: own.ca_hash() });
        assert!(refused.to_string().contains("--replace-pki"), "{refused}");
        assert_eq!(confirm(&storage, &told, Some(&other)).await.unwrap_err(), refused);
        check(&storage, &told, None).await.unwrap();
        record(&storage, &told, Some(&other), true, &fence).await.unwrap();
        check(&storage, &told, Some(&other)).await.unwrap();

        put(&storage, services_key(), "10.96".to_owned(), Vec::new()).await.unwrap();
        let damaged = StoredError::Damaged {
            key: "local/-/network/services".to_owned(),
            detail: "\"10.96\": invalid IP address syntax".to_owned(),
        };
        assert_eq!(check(&storage, &told, None).await.unwrap_err(), FoundingError::Stored(damaged));
    }
}
