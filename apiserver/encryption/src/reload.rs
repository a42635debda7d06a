//! While a member runs, its store follows the files of keys and the key services. What cannot be followed changes nothing.

use std::time::Duration;

use prometheus::Registry;
use quorate_env::Scope;
use quorate_raft_store::{KeyId, Sealing, Store};

use super::Keyring;
use super::config::{self, Group};

/// Between two looks at the files.
const LOOK: Duration = Duration::from_secs(1);
/// Key services are asked at one of so many looks, and whenever the configuration has changed.
const LOOKS_A_PROBE: u32 = 10;

type Outline<'a> = (Vec<(&'a [u8], Option<KeyId>)>, Vec<KeyId>);

fn outline(sealing: &Sealing) -> Outline<'_> {
    let rules = sealing.rules.iter().map(|rule| (&rule.prefix[..], rule.sealer.as_ref().map(|sealer| sealer.id())));
    (rules.collect(), sealing.retired.iter().map(|sealer| sealer.id()).collect())
}

impl Keyring {
    /// `report` receives the health of the KMS plugins, or None where there are none.
    pub fn follow(
        self,
        store: Store,
        report: impl Fn(Option<Result<(), String>>) + Send + 'static,
        metrics: &Registry,
        scope: &Scope,
    ) -> anyhow::Result<()> {
        self.metrics.register(metrics)?;
        scope.spawn_lasting_until_cancelled("keys", Box::pin(self.run(store, report)));
        Ok(())
    }

    async fn run(mut self, store: Store, report: impl Fn(Option<Result<(), String>>) + Send + 'static) {
        let (mut health, mut refusal) = (None, None);
        for look in (0..LOOKS_A_PROBE).cycle() {
            let reloaded = self.reload(&store).await;
            if look == 0 || matches!(reloaded, Ok(true)) {
                let found = self.probe().await;
                report(found.clone());
                match (&health, &found) {
                    (None | Some(Ok(())), Some(Err(why))) => {
                        tracing::error!("{why}; this member keeps running, but could not restart");
                    }
                    (Some(Err(_)), Some(Ok(()))) => tracing::info!("all kms providers answer again"),
                    _ => {}
                }
                health = found;
            }
            let (is_of_config, applied) = (reloaded.is_err(), self.apply(self.groups.clone(), &store).await);
            let found =
                reloaded.and(applied).and_then(|()| self.let_go(&store)).err().map(|error| format!("{error:#}"));
            self.metrics.refused.set(found.is_some().into());
            if let Some(why) = found.as_ref().filter(|_| found != refusal) {
                self.metrics.reloads.with_label_values(&["failure"]).inc_by(is_of_config.into());
                tracing::error!("the previous keys stay in use; fix this before the next start: {why}");
            }
            refusal = found;
            self.env.clock.sleep(LOOK).await;
        }
    }

    /// Returns whether another configuration is in force now.
    async fn reload(&mut self, store: &Store) -> anyhow::Result<bool> {
        let read = self.settings.automatic_reload.then(|| self.read_config()).transpose()?;
        let Some(groups) = read.filter(|groups| *groups != self.groups) else { return Ok(false) };
        self.fetch(&groups).await?;
        self.make_local_key(&groups)?;
        self.apply(groups, store).await?;
        self.metrics.reloads.with_label_values(&["success"]).inc();
        tracing::info!("the changed EncryptionConfiguration is in force");
        Ok(true)
    }

    /// None without key services.
    async fn probe(&mut self) -> Option<Result<(), String>> {
        let mut health = None;
        for (service, seals) in config::services(&self.groups) {
            let own = self.data_keys.follow(service, seals).await;
            let own = own.map_err(|error| format!("kms provider {}: {error:#}", service.name));
            health = Some(health.unwrap_or(Ok(())).and(own));
        }
        health
    }

    async fn apply(&mut self, groups: Vec<Group>, store: &Store) -> anyhow::Result<()> {
        let sealing = self.assemble(&groups)?;
        if outline(&sealing) != outline(&self.sealing) {
            store.reseal(sealing.clone()).await?;
        }
        (self.sealing, self.groups) = (sealing, groups);
        Ok(())
    }

    /// Forgets the data keys that nothing is sealed with any more.
    fn let_go(&mut self, store: &Store) -> anyhow::Result<()> {
        if !store.status().sealing.is_some_and(|sealing| sealing.complete) {
            return Ok(());
        }
        let needed: Vec<KeyId> = outline(&self.sealing).0.into_iter().filter_map(|(_, key)| key).collect();
        self.data_keys.keep_only(&needed)
    }
}
