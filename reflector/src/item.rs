//! What a watch delivers: events, and failures to a consumer that asks for them.

use futures::stream::BoxStream;

use crate::client::Error;

/// The stream never ends. Dropping a pending `next()` loses nothing.
pub type Events<T> = BoxStream<'static, Event<T>>;
/// Like [`Events`], with each failure. The watch retries when it is polled again.
pub type Results<T> = BoxStream<'static, Result<Event<T>, Failure>>;

#[derive(Clone, Debug)]
pub enum Event<T> {
    /// Precedes every attempt to list, also one that fails.
    Init,
    /// An object of the list.
    InitApply(T),
    /// The list is complete. An object that it did not bring has been deleted.
    InitDone,
    Apply(T),
    Delete(T),
}

impl<T> Event<T> {
    /// Converts the object, if the event has one.
    pub fn try_map<U, E>(self, convert: impl FnOnce(T) -> Result<U, E>) -> Result<Event<U>, E> {
        Ok(match self {
            Self::Init => Event::Init,
            Self::InitApply(object) => Event::InitApply(convert(object)?),
            Self::InitDone => Event::InitDone,
            Self::Apply(object) => Event::Apply(convert(object)?),
            Self::Delete(object) => Event::Delete(convert(object)?),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    List,
    /// The request that starts a watch.
    Open,
    /// A watch that had started.
    Read,
}

/// One failed attempt to list or watch.
#[derive(Clone, Debug)]
pub struct Failure {
    pub stage: Stage,
    pub error: Error,
}

impl Failure {
    /// Whether a request was answered with 403.
    pub fn is_forbidden(&self) -> bool {
        self.stage != Stage::Read && self.error.code() == Some(403)
    }

    /// Whether a request was answered with 403 or 404, which last until an administrator acts.
    pub fn is_refusal(&self) -> bool {
        self.stage != Stage::Read && matches!(self.error.code(), Some(403 | 404))
    }

    /// A 410: the server no longer has the revision, so the watch lists again.
    pub fn is_expired(&self) -> bool {
        self.error.code() == Some(410)
    }
}

impl std::error::Error for Failure {}

impl std::fmt::Display for Failure {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let stage = match self.stage {
            Stage::List => "failed to perform initial object list",
            Stage::Open => "failed to start watching object",
            Stage::Read => "watch stream failed",
        };
        write!(formatter, "{stage}: {}", self.error)
    }
}
