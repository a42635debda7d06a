//! Logs: text or JSON on standard error, filtered by level, changeable at run time.

use anyhow::{Context, anyhow, ensure};
use tokio::signal::unix::{SignalKind, signal};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Registry, fmt, reload};

use super::{hangup, stderr};
use crate::flags::commands::LogFormat;

/// Changes what is logged while the process runs.
pub(crate) type LevelHandle = reload::Handle<EnvFilter, Registry>;

/// Libraries that tell at `info` what only their authors need; a filter that names them wins.
const QUIET: [(&str, &str); 4] = [
    ("openraft", "error"),
    // Calls an error whatever still comes while a store stops.
    ("openraft::raft::raft_inner", "off"),
    // Calls every failed request an error, whatever its caller makes of it.
    ("kube_client::client::builder", "off"),
    // Each handshake that is repeated or expires, without naming the peer.
    ("boringtun::noise", "off"),
];

/// Targets that are one word. The others have `_` or `::` in them.
const CRATES: [&str; 10] = ["quorate", "openraft", "kube", "hyper", "h2", "tonic", "tower", "axum", "rustls", "tokio"];

fn parse(filter: &str) -> anyhow::Result<EnvFilter> {
    let unnamed = QUIET.iter().filter(|(target, _)| !filter.contains(target));
    let mut directives: Vec<String> = unnamed.map(|(target, level)| format!("{target}={level}")).collect();

    for directive in filter.split(',') {
        let directive = if directive.eq_ignore_ascii_case("warning") { "warn" } else { directive };
        // The library takes any other word for a target, and then logs nothing else.
        let is_word = directive.chars().all(char::is_alphanumeric);
        ensure!(
            !is_word || directive.parse::<LevelFilter>().is_ok() || CRATES.contains(&directive),
            "unknown level {directive:?}; use error, warn, info, debug, trace or off"
        );
        directives.push(directive.to_owned());
    }
    // This event flushes the log before an abort, so no filter may hide it.
    directives.push(format!("{}=error", stderr::FATAL_TARGET));
    EnvFilter::try_new(directives.join(",")).map_err(|error| anyhow!("{error}"))
}

pub(crate) fn start(filter: &str, format: LogFormat) -> anyhow::Result<LevelHandle> {
    let filter = parse(filter).with_context(|| format!("--log-level {filter:?}"))?;
    let (filter, handle) = reload::Layer::new(filter);
    let registry = tracing_subscriber::registry().with(filter);
    let writer = stderr::start_queue(format)?;
    match format {
        LogFormat::Text => registry.with(fmt::layer().with_writer(writer).with_ansi(false)).try_init()?,
        LogFormat::Json => {
            registry.with(fmt::layer().json().flatten_event(true).with_writer(writer)).try_init()?;
        }
    }
    Ok(handle)
}

const DEBUG_FILTER: &str = "info,quorate=debug,quorate_apiserver=debug,quorate_raft_store=debug,\
                            quorate_scheduler=debug,quorate_controllers=debug,quorate_node=debug";

/// SIGUSR1 turns debug logs of our own crates on, SIGUSR2 goes back to what the flag said. The task lives as long as
/// the process: it holds nothing that must be closed.
#[expect(clippy::disallowed_methods, reason = "signals are the process's own, no scope outlives them")]
pub(crate) fn follow_signals(handle: LevelHandle, initial: &str) -> anyhow::Result<()> {
    hangup::handle()?;
    let (mut louder, mut quieter) = (signal(SignalKind::user_defined1())?, signal(SignalKind::user_defined2())?);
    let initial = initial.to_owned();
    tokio::spawn(async move {
        loop {
            let wanted = tokio::select! {
                Some(()) = louder.recv() => DEBUG_FILTER,
                Some(()) = quieter.recv() => initial.as_str(),
                else => return,
            };
            match parse(wanted).and_then(|filter| Ok(handle.reload(filter)?)) {
                Ok(()) => tracing::info!(filter = wanted, "log level changed"),
                Err(error) => tracing::warn!(%error, "the log level stays as it is"),
            }
        }
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_level_does_not_turn_the_log_off() {
        assert_eq!(parse("warning").unwrap().to_string(), parse("warn").unwrap().to_string());
        let filters = ["verbose", "info,degub", "INFO", "quorate", "quorate_node", "info,openraft=debug"];
        assert_eq!(filters.map(|filter| parse(filter).is_ok()), [false, false, true, true, true, true]);
    }
}
