//! What is made of a file, made again when the file changes. A change that is not usable leaves in force what was.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use prometheus::IntCounterVec;
use quorate_apiserver_storage::reflector::Source;
use quorate_env::Clock;

use super::{AccessError, Document};

/// A change counts when two looks in a row find it: half of a file that is being written may be valid and grant more.
const LOOK: Duration = Duration::from_millis(500);

pub(crate) type Reloaded<T> = Arc<ArcSwap<T>>;

type Take = Box<dyn Fn(&str) -> Result<(), String> + Send + Sync>;

/// `make` is given the text, and what is in force until then.
pub(crate) fn start<T: Send + Sync + 'static>(
    document: &Document,
    source: Source<'_>,
    reloads: &IntCounterVec,
    make: impl Fn(&str, Option<&T>) -> Result<T, String> + Send + Sync + 'static,
) -> Result<Reloaded<T>, AccessError> {
    let path = match document {
        Document::File(path) => path,
        Document::Given(text) => {
            let place = "the configuration that the flags stand for".to_owned();
            return make(text, None).map(fixed).map_err(|reason| AccessError { place, reason });
        }
    };
    let text = std::fs::read_to_string(path).map_err(|why| AccessError::in_file(path, why))?;
    let current = fixed(make(&text, None).map_err(|why| AccessError::in_file(path, why))?);
    let shared = Arc::clone(&current);
    let take: Take =
        Box::new(move |text| make(text, Some(&*shared.load_full())).map(|new| shared.store(Arc::new(new))));
    let clock = source.env.clock.clone();
    source.scope.spawn_until_cancelled("reload", follow(path.clone(), text, take, reloads.clone(), clock));
    Ok(current)
}

pub(crate) fn fixed<T>(value: T) -> Reloaded<T> {
    Arc::new(ArcSwap::from_pointee(value))
}

async fn follow(path: PathBuf, first: String, take: Take, reloads: IntCounterVec, clock: Clock) {
    let mut judged = Ok(first);
    let mut before = judged.clone();
    loop {
        clock.sleep(LOOK).await;
        let file = path.clone();
        let now = quorate_env::blocking(move || std::fs::read_to_string(file).map_err(|why| why.to_string())).await;
        if now == before && now != judged {
            judged.clone_from(&now);
            let outcome = before.and_then(|text| take(&text));
            reloads.with_label_values(&[if outcome.is_ok() { "success" } else { "failure" }]).inc();
            match outcome {
                Ok(()) => tracing::info!(file = %path.display(), "the changed file is in force"),
                Err(reason) => tracing::error!(file = %path.display(), reason, "the change is not taken"),
            }
        }
        before = now;
    }
}
