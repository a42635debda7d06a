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
const QUIET: [(&str, &str); 6] = [
    ("openraft", "error"),
    // Calls an error whatever still comes while a store stops.
    ("openraft::raft::raft_inner", "off"),
    ("kube_runtime", "error"),
    // Calls every failed request an error, whatever its caller makes of it.
    ("kube_client::client::builder", "off"),
    // Each query of each pod.
    ("hickory_server", "warn"),
    // Each handshake that is repeated or expires, without naming the peer.
    ("boringtun::noise", "off"),
];

/// Targets that are one word. The others have `_` or `::` in them.
const CRATES: [&str; 10] = ["quorate", "openraft", "kube", "hyper", "h2", "tonic", "tower", "axum", "rustls", "tokio"];

/// Modules that moved to another crate: the target that users' filters name, and today's.
const MOVED: [(&str, &str); 7] = [
    ("quorate_node::", "quorate_node_network::"),
    ("quorate::manifests", "quorate_operations::manifests"),
    ("quorate::run::admin_kubeconfig", "quorate_operations::kubeconfig::admin"),
    ("quorate::run::health", "quorate_operations::health"),
    ("quorate::run::member_metrics", "quorate_operations::health::metrics"),
    ("quorate::run::upgrade", "quorate_operations::upgrade"),
    ("quorate::run::virtual_ip", "quorate_operations::virtual_ip"),
];

/// The same directive for the moved modules that it names, or whose former parent it names.
fn for_moved_modules(directive: &str) -> impl Iterator<Item = String> {
    let (target, level) = directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len()));

    MOVED.iter().filter_map(move |(old, new)| match directive.strip_prefix(old) {
        Some(rest) => Some(format!("{new}{rest}")),
        None => (target.contains("::") && old.starts_with(target)).then(|| format!("{new}{level}")),
    })
}

fn parse(filter: &str) -> anyhow::Result<EnvFilter> {
    let unnamed = QUIET.iter().filter(|(target, _)| !filter.contains(target));
    let mut directives: Vec<String> = unnamed.map(|(target, level)| format!("{target}={level}")).collect();

    // Of two directives for one target the later wins, so parents come first.
    let mut by_depth: Vec<&str> = filter.split(',').collect();
    by_depth.sort_by_key(|directive| directive.matches("::").count());
    directives.extend(by_depth.into_iter().flat_map(for_moved_modules));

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
    fn a_filter_follows_a_module_that_has_moved() {
        use tracing::{Level, enabled};

        let filter = parse("warn,quorate_node::proxy=debug,quorate::run::health=off,quorate::run=info").unwrap();
        tracing::subscriber::with_default(tracing_subscriber::registry().with(filter), || {
            assert!(enabled!(target: "quorate_node_network::proxy::nft", Level::DEBUG));
            assert!(!enabled!(target: "quorate_node_network::dns", Level::INFO));
            assert!(enabled!(target: "quorate_operations::virtual_ip", Level::INFO));
            assert!(!enabled!(target: "quorate_operations::health", Level::ERROR));
        });
    }

    #[test]
    fn a_misspelt_level_does_not_turn_the_log_off() {
        assert_eq!(parse("warning").unwrap().to_string(), parse("warn").unwrap().to_string());
        let filters = ["verbose", "info,degub", "INFO", "quorate", "quorate_node", "info,openraft=debug"];
        assert_eq!(filters.map(|filter| parse(filter).is_ok()), [false, false, true, true, true, true]);
    }
}
