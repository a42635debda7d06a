//! Keeps the cluster as its objects ask for: one module per controller, one cache and one loop for all.
//!
//! Knows nothing of storage and of the API server's internals: it reads by watches and writes through
//! [`kube::Client`]s. Controllers know nothing of each other; they meet in the objects they write.
//!
//! Start at [`run`], then `control_loop` (how a change becomes a pass), then any module of `builtin` (what a pass decides).
//!
//! Flow: a watch → `informer::Cache` and `Change` → a controller's `wakes` → `queue::Queue` → its `plan`
//! (pure: cache and time in, `plan::Action`s out) → `executor::Executor` → the API → the watch again.
//!
//! Invariants:
//! - a pass never acts on a picture older than the last pass's writes (`tests::scenes::a_lagging_watch_never_creates_twice`);
//! - a creation without an answer is settled before another is decided on (`tests::scenes::an_answer_lost_creates_nothing_twice`);
//! - a panic holds back only its key (`tests::panics`);
//! - one key has one pass at a time (`queue::tests`);
//! - a zone loses its pods no faster than its state allows (`builtin::nodelifecycle::zones::tests`);
//! - a stall, a lagging cache or a step of the wall clock ends no grace period (`tests::stalls`);
//! - a rollout stays within its surge and its unavailability (`builtin::deployment::tests`);
//! - nothing with a living owner is collected (`builtin::garbage::tests`);
//! - a report of progress waits at most a second, and not at all after a quiet time (`pacing::tests`);
//! - after a 429, the key's next pass waits for Retry-After (`tests::throttling`).
//!
//! Tasks: a watch per kind, a loop and an event writer per controller, the grace clock; all end with the caller's scope.
//! Bounds: `control_loop::PASSES_IN_FLIGHT`, `executor::PODS_IN_FLIGHT`, `queue::BACKOFF_MAX`, the event queue.
//!
//! # Module order
//! A module imports only from the lines above its own.
//! 1. `body`, `kind`, `metrics`, `pacing`, `queue`, `selection`
//! 2. `discovery`, `objects`, `plan`
//! 3. `census`, `failures`, `informer`
//! 4. `executor`, `settings`
//! 5. `grace`, `panics`
//! 6. `control_loop`
//! 7. `builtin`

mod body;
mod builtin;
mod census;
mod control_loop;
mod discovery;
mod executor;
mod failures;
mod grace;
mod informer;
mod kind;
mod metrics;
mod objects;
mod pacing;
mod panics;
mod plan;
mod queue;
mod selection;
mod settings;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_env::{Env, Scope};

use crate::builtin::garbage::Collection;
pub use crate::builtin::volumes::reclaim::validate_class_annotation;
use crate::control_loop::ControllerLoop;
use crate::grace::Grace;
pub use crate::informer::Informers;
use crate::informer::Listener;
pub use crate::metrics::Metrics;
pub use crate::selection::Selection;
pub use crate::settings::{ClientFor, MemberClusters, Settings, Sign, Wanted};

/// Runs the controllers until the scope is cancelled. The caller starts them where they may act, and only there.
pub fn run(settings: Settings, env: Env, scope: Scope) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let informers = settings.informers.clone().unwrap_or_else(|| Informers::start(&settings.client, &env, &scope));
        let cache = Arc::clone(&informers.cache);
        let grace = Grace::new((settings.client_for)(grace::ACCOUNT), env.clock.clone());
        grace.start(&cache, &scope);

        let selection = &settings.selection;
        let start = |controller| Arc::new(ControllerLoop::new(controller, &settings, &env, &scope));
        let selected = builtin::all(&settings, &env).into_iter().filter(|own| selection.includes_loop(own.name()));
        let mut loops: Vec<_> = selected.map(start).collect();
        if selection.includes("resourcequota") {
            loops.push(builtin::resourcequota::control_loop(&settings, &env, &scope));
        }
        let collector =
            selection.includes("garbage-collector").then(|| Collection::new(&settings, &cache, &env, &scope));

        let listener: Listener = {
            let cache = Arc::clone(&cache);
            let loops: Vec<_> = loops.iter().cloned().chain(collector.as_ref().map(Collection::control_loop)).collect();
            Arc::new(move |change| loops.iter().for_each(|own| own.notify(&cache, change)))
        };
        informers.attach(listener).await;

        if selection.includes("storage-version-migrator") {
            builtin::migration::start(&settings, &env, &scope);
        }
        if let Some(collector) = collector {
            collector.start(&scope);
        }
        for own in loops {
            scope.spawn_lasting(&format!("{own:?}"), own.work(Arc::clone(&cache), grace.clone(), scope.clone()));
        }
        scope.cancelled().await;
    })
}
