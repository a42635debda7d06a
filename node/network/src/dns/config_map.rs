//! Where the settings come from: the ConfigMap, and a copy on disk of the data that is in force.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use quorate_env::durable::{self, Access};
use quorate_env::{Backoff, Env, blocking};
use quorate_reflector::{Event, Retry, Watch};
use tokio::sync::watch;

use super::config::{Config, Data};
use super::zone::Zone;
use crate::outage;

pub const NAMESPACE: &str = "kube-system";
pub const NAME: &str = "quorate-dns";
/// The ConfigMap's `data` as JSON. A cache: the API's answer replaces it.
const FILE: &str = "dns-config.json";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INITIAL: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// Upstream API servers refuse for as long as they run.
const FORBIDDEN_RETRY_MAX: Duration = Duration::from_mins(5);

/// Publishes each version of the ConfigMap, and an empty one while it does not exist.
pub(super) async fn follow(client: kube::Client, latest: watch::Sender<ConfigMap>, env: Env) {
    let api = kube::Api::<ConfigMap>::namespaced(client, NAMESPACE);
    await_permission(&api, &env).await;

    let watch = outage::long_watch(Watch::new(api.clone(), &env), &env).fields(&format!("metadata.name={NAME}"));
    let mut events = watch.retry(Retry::between(RETRY_INITIAL, RETRY_MAX)).results();
    let mut listed = ConfigMap::default();

    while let Some(event) = events.next().await {
        let current = match event {
            Ok(Event::Init) => {
                listed = ConfigMap::default();
                continue;
            }
            Ok(Event::InitApply(found)) => {
                listed = found;
                continue;
            }
            Ok(Event::InitDone) => std::mem::take(&mut listed),
            Ok(Event::Apply(found)) => found,
            Ok(Event::Delete(_)) => ConfigMap::default(),
            Err(failure) => {
                if failure.is_forbidden() {
                    await_permission(&api, &env).await;
                }
                continue;
            }
        };

        latest.send_replace(current);
    }
}

/// A refusal is expected from an upstream API server, so it must not count as a failing watch.
async fn await_permission(api: &kube::Api<ConfigMap>, env: &Env) {
    let mut backoff = Backoff::new(RETRY_INITIAL, RETRY_MAX, env.random.clone());
    let mut forbidden_backoff = None;

    loop {
        let backoff = match env.clock.timeout(REQUEST_TIMEOUT, api.get(NAME)).await {
            Ok(Err(kube::Error::Api(status))) if status.is_forbidden() => forbidden_backoff.get_or_insert_with(|| {
                tracing::info!("this node may not read the ConfigMap {NAMESPACE}/{NAME}; DNS keeps its settings");
                Backoff::new(RETRY_MAX, FORBIDDEN_RETRY_MAX, env.random.clone())
            }),
            Ok(Err(error)) if outage::explains(&error) => &mut backoff,
            Err(_elapsed) => &mut backoff,
            Ok(_) => return,
        };
        env.clock.sleep(backoff.next_delay()).await;
    }
}

/// Validates the ConfigMap as the nodes of a cluster with this domain and DNS address would.
pub fn validate(config_map: &ConfigMap, domain: &str, address: IpAddr) -> Result<(), String> {
    let zone = Zone::new(domain, address).ok_or_else(|| format!("the cluster domain {domain:?} is not a DNS name"))?;
    parse(config_map, &zone).map(drop)
}

pub(super) fn parse(config_map: &ConfigMap, zone: &Zone) -> Result<Config, String> {
    match config_map.binary_data.iter().flatten().next() {
        Some((key, _)) => Err(format!("{key} is in binaryData; save it as UTF-8 and put it in data")),
        None => Config::parse(&data_of(config_map), zone),
    }
}

/// It includes `binaryData` as text, so that [`Config::salvage`] overlooks no key.
pub(super) fn data_of(config_map: &ConfigMap) -> Data {
    let binary = config_map.binary_data.iter().flatten();
    let mut data = config_map.data.clone().unwrap_or_default();

    data.extend(binary.map(|(key, bytes)| (key.clone(), String::from_utf8_lossy(&bytes.0).into_owned())));
    data
}

/// Empty if nothing is saved.
pub(super) async fn load(state_dir: &Path) -> Result<Data, String> {
    let file = state_dir.join(FILE);
    let data = match tokio::fs::read(&file).await {
        Ok(json) => serde_json::from_slice(&json).map_err(|error| error.to_string()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Data::new()),
        Err(error) => Err(error.to_string()),
    };

    data.map_err(|error| format!("{}: {error}", file.display()))
}

pub(super) async fn save(state_dir: PathBuf, data: Data) -> std::io::Result<()> {
    blocking(move || {
        let file = state_dir.join(FILE);
        if data.is_empty() && !file.exists() {
            return Ok(());
        }
        durable::write(&file, &serde_json::to_vec(&data)?, Access::Default)
    })
    .await
}
