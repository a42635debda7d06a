//! Where a watch begins, what it is told beside changes, and when it ends.

use std::time::Duration;

use quorate_api::field::{FieldError, FieldPath};
use quorate_api::query::Query;
use quorate_api::status::Status;
use quorate_raft_store::{Consistency, Revision};

use crate::verb::read;

/// Whatever a client asks for, its watch ends after a day.
const MAX_WATCH: Duration = Duration::from_hours(24);

pub(super) struct WatchOptions {
    /// `None`: not given.
    pub(super) revision: Option<Revision>,
    /// The state comes before the changes.
    pub(super) initial: bool,
    pub(super) bookmarks: bool,
    pub(super) timeout: Option<Duration>,
}

impl WatchOptions {
    pub(super) fn parse(query: &Query) -> Result<Self, Status> {
        let send_initial = query.has("sendInitialEvents").then(|| query.flag("sendInitialEvents"));
        let matching = query.get("resourceVersionMatch");
        let version = query.get("resourceVersion");
        // Upstream's default, which is judged like what was said.
        let is_defaulted = send_initial.is_none() && matching.is_empty() && matches!(version, "" | "0");
        let (send_initial, matching) =
            if is_defaulted { (Some(true), "NotOlderThan") } else { (send_initial, matching) };
        query.integer("limit")?;
        let timeout = query.integer("timeoutSeconds")?.filter(|seconds| *seconds != 0);
        read::refuse(watch_errors(send_initial, matching, query.get("continue")))?;
        Ok(Self {
            revision: read::version(query).map_err(read::unexpected)?,
            initial: send_initial == Some(true),
            bookmarks: query.flag("allowWatchBookmarks"),
            timeout: timeout.map(|seconds| Duration::from_secs(seconds.max(0).unsigned_abs()).min(MAX_WATCH)),
        })
    }

    pub(super) fn consistency(&self) -> Consistency {
        match self.revision {
            None => Consistency::Linearizable,
            Some(Revision(0)) => Consistency::Local,
            Some(revision) => Consistency::AtLeast(revision),
        }
    }
}

fn watch_errors(send_initial: Option<bool>, matching: &str, token: &str) -> Vec<FieldError> {
    let path = FieldPath::new("resourceVersionMatch");
    let mut errors = Vec::new();
    if send_initial.is_some() && matching != "NotOlderThan" {
        errors.push(FieldError::forbidden(
            &path,
            "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
        ));
    }
    if !matching.is_empty() {
        if send_initial.is_none() {
            let why = "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided";
            errors.push(FieldError::forbidden(&path, why));
        }
        if matching != "NotOlderThan" {
            errors.push(FieldError::not_supported(&path, matching, &["NotOlderThan"]));
        }
        if !token.is_empty() {
            errors.push(FieldError::forbidden(&path, "resourceVersionMatch is forbidden when continue is provided"));
        }
    }
    errors
}
