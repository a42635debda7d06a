//! A member that was added to a cluster withholds its API until it has the cluster's settings.
//!
//! A file in the data directory marks such a member. It is written before the store exists and removed for good when the
//! settings first agree, so no later restart, reload or upgrade closes the gate again.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Context;
use quorate_apiserver_server::server::Server;
use quorate_env::blocking;
use quorate_env::durable::{self, Access};

use super::compare::Verdict;

/// It holds the difference that was last found, if any.
const MARK: &str = "withheld";
const START_CHECK: &str = "poststarthook/cluster-settings";
const UNKNOWN: &str = "no serving member has reported its settings; this member must reach the API address of one";

/// Call it before the store is first opened, for a member that has others.
pub fn mark_new_member(data_dir: &Path) -> anyhow::Result<()> {
    let mark = data_dir.join(MARK);
    if mark.exists() {
        return Ok(());
    }

    durable::write(&mark, b"", Access::Private).with_context(|| mark.display().to_string())
}

/// It exists while the API is withheld.
pub(crate) struct Gate {
    server: Server,
    mark: PathBuf,
    /// The content of the mark.
    difference: String,
    logged: String,
}

impl Gate {
    /// Withholds the API if this member has never had the cluster's settings. Call it before any listener is served.
    pub(crate) fn close(data_dir: &Path, server: &Server) -> anyhow::Result<Option<Self>> {
        let mark = data_dir.join(MARK);
        let difference = match std::fs::read(&mark) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => String::from_utf8_lossy(&read.with_context(|| mark.display().to_string())?).into_owned(),
        };
        if !server.storage().store().was_added() {
            durable::remove(&mark).with_context(|| mark.display().to_string())?;
            return Ok(None);
        }

        server.withhold(true);
        server.set_start_check(START_CHECK, Some(UNKNOWN.to_owned()));
        Ok(Some(Self { server: server.clone(), mark, difference, logged: String::new() }))
    }

    /// Returns the gate while it stays closed.
    pub(crate) async fn review(mut self, verdict: Verdict) -> Option<Self> {
        let why = match verdict {
            Verdict::Differs(difference) => {
                self.record(&difference).await;
                difference
            }
            // It is not even known yet who the members are.
            Verdict::Unknown if !self.server.store_ready() => return Some(self),
            // If the others were removed before it could ask them, its settings are all that the cluster has.
            Verdict::Unknown if !self.is_last() || !self.difference.is_empty() => UNKNOWN.to_owned(),
            Verdict::Same | Verdict::Unknown => {
                self.open().await;
                return None;
            }
        };

        if why != self.logged {
            tracing::warn!("this new member votes, but withholds its API: {why}");
            self.server.set_start_check(START_CHECK, Some(why.clone()));
            self.logged = why;
        }
        Some(self)
    }

    fn is_last(&self) -> bool {
        let status = self.server.storage().store().status();
        status.members.iter().all(|member| member.id == status.member || member.witness || !member.joined)
    }

    async fn record(&mut self, difference: &str) {
        if self.difference == difference {
            return;
        }
        difference.clone_into(&mut self.difference);

        let (mark, text) = (self.mark.clone(), difference.to_owned());
        if let Err(error) = blocking(move || durable::write(&mark, text.as_bytes(), Access::Private)).await {
            tracing::error!(%error, file = %self.mark.display(), "cannot record the difference in settings");
        }
    }

    async fn open(self) {
        let mark = self.mark.clone();
        if let Err(error) = blocking(move || durable::remove(&mark)).await {
            tracing::error!(%error, file = %self.mark.display(), "the settings will be checked again at the next start");
        }

        tracing::info!("this new member has the cluster's settings");
        self.server.withhold(false);
        self.server.set_start_check(START_CHECK, None);
    }
}
