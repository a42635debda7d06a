//! The member's keys that key services have wrapped: clear in memory only, wrapped in a file beside the store.

use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use quorate_apiserver_pki::write_private;
use quorate_raft_store::{KeyId, SealKey, Sealer};

use super::kms::{Client, Service, Wrapped};

/// A service that changes its key faster than the store is sealed anew is not followed beyond so many.
const MAX_KEYS_OF_A_SERVICE: usize = 16;

/// A line of the file, and what backups carry.
#[derive(Clone, Message)]
pub(crate) struct Record {
    #[prost(string, tag = 1)]
    pub(crate) provider: String,
    #[prost(message, required, tag = 2)]
    wrapped: Wrapped,
}

pub(crate) struct DataKeys {
    path: PathBuf,
    client: Client,
    /// The newest first; without a key until its service has unwrapped it.
    all: Vec<(Record, Option<SealKey>)>,
}

impl DataKeys {
    pub(crate) fn load(path: PathBuf, client: Client) -> anyhow::Result<Self> {
        let text = match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            text => text.with_context(|| path.display().to_string())?,
        };
        let all = text.lines().map(|line| Ok((Record::decode(&STANDARD.decode(line)?[..])?, None)));
        let all = all.collect::<anyhow::Result<_>>().with_context(|| format!("{} is damaged", path.display()))?;
        Ok(Self { path, client, all })
    }

    /// The first is to seal.
    pub(crate) fn of(&self, service: &Service) -> Vec<SealKey> {
        self.all
            .iter()
            .filter(|(record, _)| record.provider == service.name)
            .filter_map(|(_, key)| key.clone())
            .collect()
    }

    pub(crate) fn has_any_of(&self, service: &Service) -> bool {
        self.all.iter().any(|(record, _)| record.provider == service.name)
    }

    /// Unwraps what `service` has wrapped. If it `seals`, sees to it that the newest key is wrapped with its present one.
    pub(crate) async fn follow(&mut self, service: &Service, seals: bool) -> anyhow::Result<()> {
        let present = self.client.key_id(service).await?;
        let own: Vec<usize> = (0..self.all.len()).filter(|index| self.all[*index].0.provider == service.name).collect();
        for &index in &own {
            let (record, None) = &self.all[index] else { continue };
            match self.open(service, record).await {
                Ok(key) => self.all[index].1 = Some(key),
                Err(error) if index == own[0] => return Err(error),
                // Whether it is still needed, the store knows.
                Err(error) => tracing::warn!(provider = service.name, "an earlier data key stays wrapped: {error:#}"),
            }
        }
        if !seals || own.first().is_some_and(|newest| self.all[*newest].0.wrapped.key_id == present) {
            return Ok(());
        }
        ensure!(own.len() < MAX_KEYS_OF_A_SERVICE, "it changes its key faster than the store is re-encrypted");
        self.draw(service, &present).await
    }

    async fn draw(&mut self, service: &Service, present: &str) -> anyhow::Result<()> {
        let secret = crate::settings::secret(&self.client.env);
        let record =
            Record { provider: service.name.clone(), wrapped: self.client.encrypt(service, secret.to_vec()).await? };
        ensure!(record.wrapped.key_id == present, "it wraps with another key than its status names");
        // Else that would show at the next start, when all that the key has sealed is lost.
        let key = self.open(service, &record).await?;
        ensure!(key == SealKey::lasting(&secret, Vec::new())?, "it does not unwrap what it has wrapped");
        tracing::info!(provider = service.name, key = %key.id(), "a new data key");
        self.replace([(record, Some(key))].into_iter().chain(self.all.iter().cloned()).collect())
    }

    pub(crate) async fn open(&self, service: &Service, record: &Record) -> anyhow::Result<SealKey> {
        Ok(SealKey::lasting(&self.client.decrypt(service, record.wrapped.clone()).await?, record.encode_to_vec())?)
    }

    pub(crate) fn keep_only(&mut self, needed: &[KeyId]) -> anyhow::Result<()> {
        let mut kept = self.all.clone();
        kept.retain(|(_, key)| key.as_ref().is_some_and(|key| needed.contains(&key.id())));
        if kept.len() == self.all.len() { Ok(()) } else { self.replace(kept) }
    }

    /// A key is used only once it is durable.
    fn replace(&mut self, all: Vec<(Record, Option<SealKey>)>) -> anyhow::Result<()> {
        let text: String = all.iter().map(|(record, _)| STANDARD.encode(record.encode_to_vec()) + "\n").collect();
        write_private(&self.path, text.as_bytes(), &self.client.env)?;
        self.all = all;
        Ok(())
    }
}
