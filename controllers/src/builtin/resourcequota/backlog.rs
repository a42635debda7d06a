//! What is yet to be counted in one namespace, and when it may be listed.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_env::clock::Instant;

use super::cached::Unknown;
use crate::kind::{Kind, ResourceType};

/// How long the watches of pods and quotas may disagree before the API is asked.
const LAG_MAX: Duration = Duration::from_millis(250);
/// A namespace rests so many times as long as its lists took, so that a large and busy one costs a tenth of a processor.
const REST_FACTOR: u32 = 9;
const MAX_REST: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kinds {
    All,
    Only(BTreeSet<ResourceType>),
}

impl Default for Kinds {
    fn default() -> Self {
        Self::Only(BTreeSet::new())
    }
}

impl Kinds {
    pub(super) fn one(resource: ResourceType) -> Self {
        Self::Only([resource].into())
    }

    pub(super) fn has(&self, resource: &ResourceType) -> bool {
        match self {
            Self::All => true,
            Self::Only(own) => own.iter().any(|own| own.group == resource.group && own.plural == resource.plural),
        }
    }

    fn add(&mut self, more: Self) {
        match (&mut *self, more) {
            (Self::Only(own), Self::Only(more)) => own.extend(more),
            (Self::All, _) | (_, Self::All) => *self = Self::All,
        }
    }
}

/// The changes since the last pass that affect the count of the pods.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum News {
    #[default]
    Nothing,
    /// The status of a quota has changed.
    Status,
    Pods,
}

#[derive(Debug, Default)]
pub(super) struct Backlog {
    to_list: Kinds,
    /// By the last pass, whose writes may have failed.
    listed: Kinds,
    news: News,
    /// Terminating pods that counted no more in the last pass.
    overdue: usize,
    behind_since: Option<Instant>,
    rests_until: Option<Instant>,
    /// When all kinds are listed without any change; `None` for at once.
    recount_at: Option<Instant>,
}

impl Backlog {
    /// An empty set means that only a quota's status has changed.
    pub(super) fn note(&mut self, changed: Kinds) {
        if changed == Kinds::one(Kind::Pod.resource()) {
            self.news = News::Pods;
        } else {
            self.news = self.news.max(News::Status);
            self.to_list.add(changed);
        }
    }

    /// Begins a pass, before it counts from the cache.
    pub(super) fn begin(&mut self, is_retry: bool, overdue: usize) -> News {
        let listed = std::mem::take(&mut self.listed);
        if is_retry {
            self.to_list.add(listed);
        }

        let news = std::mem::take(&mut self.news);
        let has_expired = std::mem::replace(&mut self.overdue, overdue) < overdue;
        if is_retry || has_expired { News::Pods } else { news }
    }

    /// Returns what to list now, given why the cache could not count the pods.
    pub(super) fn take(&mut self, unknown: Option<Unknown>, news: News, now: Instant) -> Option<Kinds> {
        let is_due = news == News::Pods || self.behind_since.is_some();
        let since = self.behind_since.or((news != News::Nothing).then_some(now));
        self.behind_since = since.filter(|_| unknown == Some(Unknown::Behind));
        let stays_behind = self.behind_since.take_if(|since| *since + LAG_MAX <= now).is_some();
        if stays_behind || (unknown == Some(Unknown::NotCached) && is_due) {
            self.to_list.add(Kinds::one(Kind::Pod.resource()));
        }
        if self.recount_at.is_none_or(|at| at <= now) {
            self.to_list = Kinds::All;
        }

        if self.to_list == Kinds::default() || self.rests_until.is_some_and(|until| until > now) {
            return None;
        }
        self.listed = std::mem::take(&mut self.to_list);
        Some(self.listed.clone())
    }

    /// The lists of [`Self::take`] were read between `began` and `now`.
    pub(super) fn counted(&mut self, recount_in: Duration, began: Instant, now: Instant) {
        // An earlier count does not find the writes that a recount waits for.
        let earlier = self.recount_at.filter(|at| self.listed != Kinds::All || *at > began);
        self.recount_at = earlier.into_iter().chain([now + recount_in]).min();
        self.rests_until = Some(now + ((now - began) * REST_FACTOR).min(MAX_REST));
    }

    /// When the next pass is due without any change.
    pub(super) fn next(&self, now: Instant) -> Instant {
        let listing = self.recount_at.filter(|_| self.to_list == Kinds::default()).unwrap_or(now);
        let listing = listing.max(self.rests_until.unwrap_or(now));
        self.behind_since.map_or(listing, |since| listing.min(since + LAG_MAX))
    }
}
