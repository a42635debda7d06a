//! What the routes and the background tasks of one term share.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use jiff::Timestamp;
use parking_lot::Mutex;
use quorate_api::quorate::volumes::volume::BACKUPS;
use quorate_backup::{Offsite, VolumeBucket};
use quorate_reflector::client::{Client, Error, Request, Resource, text};
use quorate_restic::record::{Failure, INTERVAL};
use serde_json::json;
use tokio::sync::watch;

use crate::folder::Folder;
use crate::volume::{Claim, Policy, Volume, annotation};

pub(crate) const VOLUMES: Resource = Resource::new("v1", "persistentvolumes", "PersistentVolume");
pub(crate) const CLAIMS: Resource = Resource::new("v1", "persistentvolumeclaims", "PersistentVolumeClaim");
pub(crate) const NODES: Resource = Resource::new("v1", "nodes", "Node");
const CLASSES: Resource = Resource::new("storage.k8s.io/v1", "storageclasses", "StorageClass");

const WRITE_ATTEMPTS: usize = 5;
const MAX_MESSAGE_CHARS: usize = 600;

#[derive(Debug)]
pub struct Leader {
    pub(crate) api: Client,
    pub(crate) offsite: Offsite,
    pub(crate) scratch: PathBuf,
    /// The volumes that have or want backups, as the controller last saw them.
    pub(crate) volumes: watch::Sender<Arc<Vec<(Volume, Policy)>>>,
    /// The volumes that are being pruned, or whose upload is beginning.
    reserved: Mutex<Vec<String>>,
}

pub(crate) struct Reservation<'a> {
    leader: &'a Leader,
    volume: &'a str,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.leader.reserved.lock().retain(|volume| volume != self.volume);
    }
}

impl Leader {
    /// The client's writes must be fenced by the term. `scratch` is a directory for restic's cache, which is emptied.
    pub fn new(api: Client, offsite: Offsite, scratch: PathBuf) -> Self {
        Self { api, offsite, scratch, volumes: watch::Sender::default(), reserved: Mutex::default() }
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.api.env().clock.wall()
    }

    pub(crate) fn folder(&self, volume: &str) -> anyhow::Result<Folder> {
        Ok(Folder { bucket: VolumeBucket::of(&self.offsite)?, volume: volume.to_owned() })
    }

    pub(crate) fn reserve<'a>(&'a self, volume: &'a str) -> Option<Reservation<'a>> {
        let mut reserved = self.reserved.lock();
        if reserved.iter().any(|other| other == volume) {
            return None;
        }

        reserved.push(volume.to_owned());
        Some(Reservation { leader: self, volume })
    }

    /// A linearizable read.
    pub(crate) async fn volume(&self, name: &str) -> Result<Volume, Error> {
        Ok(Volume::read(&self.api.request(&Request::get(&VOLUMES.path("", name))).await?))
    }

    pub(crate) async fn policy(&self, volume: &Volume) -> Result<Policy, Error> {
        if self.offsite.is_rehearsal() || volume.class.is_empty() || volume.claim_name.is_empty() {
            return Ok(Policy::default());
        }

        let claim = self.api.get(&CLAIMS.path(&volume.claim_namespace, &volume.claim_name)).await?;
        let class = self.api.get(&CLASSES.path("", &volume.class)).await?.unwrap_or_default();
        Ok(Policy::of(volume, claim.as_ref().map(Claim::read).as_ref(), annotation(&class, INTERVAL)))
    }

    pub(crate) async fn cluster_uid(&self) -> anyhow::Result<String> {
        let namespace = self.api.get("/api/v1/namespaces/kube-system").await?.context("kube-system does not exist")?;
        Ok(text(&namespace, "/metadata/uid").to_owned())
    }

    /// Stores the record as `change` leaves it, provided that the volume is still as `change` saw it.
    pub(crate) async fn update(
        &self,
        name: &str,
        change: &(dyn Fn(&mut Volume) -> Result<(), Error> + Sync),
    ) -> Result<(), Error> {
        for _ in 0..WRITE_ATTEMPTS {
            let mut volume = self.volume(name).await?;
            let before = volume.record.clone();
            change(&mut volume)?;
            if volume.record == before {
                return Ok(());
            }

            let annotations = json!({BACKUPS: json!(volume.record).to_string()});
            let patch = json!({"metadata": {"resourceVersion": volume.version, "annotations": annotations}});
            match self.api.patch(&VOLUMES.path("", name), &patch).await {
                Err(error) if error.is_conflict() => {}
                outcome => return outcome.map(drop),
            }
        }
        Err(Error::status(500, format!("PersistentVolume {name} keeps changing; try again")))
    }

    /// Replaces the failure in `slot`, and counts it.
    pub(crate) fn note_failure(&self, slot: &mut Option<Failure>, message: &str, request: &str) {
        let earlier = slot.as_ref().filter(|earlier| earlier.request == request).map_or(0, |earlier| earlier.count);
        // It may quote the names of a tenant's files, and is shown in terminals.
        let message = message.chars().take(MAX_MESSAGE_CHARS).collect::<String>().replace(char::is_control, " ");

        *slot =
            Some(Failure { time: self.now(), message, request: request.to_owned(), count: earlier.saturating_add(1) });
    }
}
