//! All keys of a member, from wherever they come, put together to what the store is to seal with.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use quorate_apiserver_pki::write_private;
use quorate_env::Env;
use quorate_raft_store::{SealKey, SealRule, Sealer, Sealing};

use super::config::{self, Group, Provider};
use super::data_keys::{DataKeys, Record};
use super::kms::Client;
use super::metrics::Metrics;
use super::settings::{CONFIG_FLAG, FLAG, Settings, prefix};

/// In the data directory.
const LOCAL_KEYS: &str = "seal.keys";
const WRAPPED_KEYS: &str = "wrapped.keys";
/// A key service that starts with the member is waited for: so often, with this pause.
const START_ATTEMPTS: u32 = 120;
const START_PAUSE: Duration = Duration::from_millis(500);

#[expect(missing_debug_implementations, reason = "it holds keys")]
pub struct Keyring {
    pub(crate) settings: Settings,
    pub(crate) env: Env,
    pub(crate) metrics: Metrics,
    pub(crate) data_keys: DataKeys,
    /// The configuration in force.
    pub(crate) groups: Vec<Group>,
    /// What the store was given last.
    pub sealing: Sealing,
    local: PathBuf,
}

fn sealer(key: &SealKey) -> Arc<dyn Sealer> {
    Arc::new(key.clone())
}

impl Keyring {
    /// Only a member with an API server keeps keys in its directory.
    pub fn is_in(data_dir: &Path) -> bool {
        [LOCAL_KEYS, WRAPPED_KEYS].iter().any(|file| data_dir.join(file).exists())
    }

    pub fn has_local_key(data_dir: &Path) -> bool {
        data_dir.join(LOCAL_KEYS).exists()
    }

    pub async fn open(settings: Settings, data_dir: &Path, env: &Env) -> anyhow::Result<Self> {
        let metrics = Metrics::new()?;
        let client = Client { env: env.clone(), latency: metrics.latency.clone() };
        let mut keyring = Self {
            settings,
            env: env.clone(),
            metrics,
            data_keys: DataKeys::load(data_dir.join(WRAPPED_KEYS), client)?,
            groups: Vec::new(),
            sealing: Sealing::default(),
            local: data_dir.join(LOCAL_KEYS),
        };
        let groups = keyring.read_config()?;
        for attempt in 1.. {
            match keyring.fetch(&groups).await {
                Ok(()) => break,
                Err(error) if attempt == START_ATTEMPTS => {
                    return Err(error.context("cannot load the store's encryption keys"));
                }
                Err(error) if attempt == 1 => tracing::warn!("waiting for {error:#}"),
                Err(_logged) => {}
            }
            env.clock.sleep(START_PAUSE).await;
        }
        keyring.make_local_key(&groups)?;
        (keyring.sealing, keyring.groups) = (keyring.assemble(&groups)?, groups);
        Ok(keyring)
    }

    pub(crate) fn read_config(&self) -> anyhow::Result<Vec<Group>> {
        let Some(path) = &self.settings.provider_config else { return Ok(Vec::new()) };
        let read = || {
            let groups = config::parse(&std::fs::read_to_string(path)?)?;
            let mut providers = groups.iter().flat_map(|group| &group.providers);
            if providers.any(|provider| matches!(provider, Provider::Keys(keys) if !keys.is_empty())) {
                crate::settings::check_private(path)?;
            }
            anyhow::Ok(groups)
        };
        read().with_context(|| format!("{CONFIG_FLAG} {}", path.display()))
    }

    /// From the services that `groups` cannot do without.
    pub(crate) async fn fetch(&mut self, groups: &[Group]) -> anyhow::Result<()> {
        for (service, seals) in config::services(groups) {
            if self.data_keys.of(service).is_empty() && (seals || self.data_keys.has_any_of(service)) {
                self.data_keys
                    .follow(service, seals)
                    .await
                    .with_context(|| format!("kms provider {}", service.name))?;
            }
        }
        Ok(())
    }

    /// What is for the key of a file: what the flags choose, unless the configuration speaks of it.
    fn left_over(&self, groups: &[Group]) -> Vec<Vec<u8>> {
        let Settings { key_file, disabled, resources, .. } = &self.settings;
        let mut chosen = match &resources[..] {
            _ if *disabled => Vec::new(),
            [] if key_file.is_some() => vec![Vec::new()],
            [] => vec![prefix("secrets")],
            named => named.iter().map(|resource| prefix(resource)).collect(),
        };
        chosen.retain(|own| !groups.iter().flat_map(|group| &group.prefixes).any(|wide| own.starts_with(wide)));
        chosen
    }

    pub(crate) fn make_local_key(&self, groups: &[Group]) -> anyhow::Result<()> {
        if self.settings.key_file.is_none() && !self.left_over(groups).is_empty() && !self.local.try_exists()? {
            let line = STANDARD.encode(crate::settings::secret(&self.env)) + "\n";
            write_private(&self.local, line.as_bytes(), &self.env)?;
        }
        Ok(())
    }

    /// Reads the files of keys anew.
    pub(crate) fn assemble(&self, groups: &[Group]) -> anyhow::Result<Sealing> {
        let mut of_files =
            self.settings.key_file.as_ref().map_or(Ok(Vec::new()), |path| crate::settings::read(FLAG, path))?;
        let left_over = self.left_over(groups);
        if self.local.try_exists()? || (of_files.is_empty() && !left_over.is_empty()) {
            of_files.extend(crate::settings::read("the member's own keys", &self.local)?);
        }
        let Sealing { rules: last, mut retired } = Sealing::with_keys(of_files, left_over);
        let mut rules = Vec::new();
        for group in groups {
            for (index, provider) in group.providers.iter().enumerate() {
                let keys = match provider {
                    Provider::Keys(keys) => keys.clone(),
                    Provider::Service(service) => self.data_keys.of(service),
                };
                if index == 0 {
                    ensure!(
                        !keys.is_empty() || matches!(provider, Provider::Keys(_)),
                        "a kms provider has no data key"
                    );
                    let rule = |prefix| SealRule { prefix, sealer: keys.first().map(sealer) };
                    rules.extend(group.prefixes.iter().cloned().map(rule));
                }
                retired.extend(keys.iter().map(sealer));
            }
        }
        // The first sealer gets log and backups, where secrets are, too.
        let secrets = prefix("secrets");
        if let Some(rule) = rules.iter().find(|rule| secrets.starts_with(&rule.prefix)).cloned() {
            rules.insert(0, SealRule { prefix: secrets, ..rule });
        }
        rules.extend(last);
        Ok(Sealing { rules, retired })
    }

    /// The data key that a backup carries.
    pub async fn key_of_backup(&self, wrapped: &[u8]) -> anyhow::Result<Arc<dyn Sealer>> {
        let record = Record::decode(wrapped)?;
        let found = config::services(&self.groups).into_iter().find(|(service, _)| service.name == record.provider);
        let (service, _) = found.with_context(|| format!("{CONFIG_FLAG} lacks kms provider {}", record.provider))?;
        Ok(sealer(&self.data_keys.open(service, &record).await?))
    }
}
