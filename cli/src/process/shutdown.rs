//! How a process ends. The order is a promise to clients and is kept by `control_plane` and `command`:
//!
//! | step | what happens | bound |
//! |---|---|---|
//! | 1 signal | SIGTERM or SIGINT, or a part that has failed; a signal from then on ends the process at once | – |
//! | 2 unready | `/readyz` fails, so that balancers look elsewhere; requests are still answered | `--shutdown-delay-duration` |
//! | 3 node | in `up` and `node`, unless they keep their pods: pods of a private containerd get `--shutdown-grace-period` with their hooks, critical ones last; then its network goes | `node` |
//! | 4 drain | no new connections; watches end; requests in flight finish | `DRAIN` |
//! | 5 hand over | scheduler and controllers end, then leadership moves to another member | `HAND_OVER` |
//! | 6 close | reflectors and every other task end; the store flushes and closes | `CLOSE` |
//!
//! `quorate store` hands over before it drains: its clients are led on to the new leader by the requests that still run.

use std::ffi::OsStr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{OnceLock, mpsc};
use std::time::Duration;

use anyhow::Context;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// The node's agent keeps to its own bound; what is added is for its tasks to be joined.
pub(crate) const fn node(grace: Duration) -> Duration {
    quorate_node::agent::stop_limit(grace).saturating_add(Duration::from_secs(5))
}
/// The API server keeps to its own bound, too.
pub(crate) const DRAIN: Duration =
    quorate_apiserver_server::serve::CLOSE_DEADLINE.saturating_add(Duration::from_secs(1));
pub(crate) const HAND_OVER: Duration = Duration::from_secs(3);
pub(crate) const CLOSE: Duration = Duration::from_secs(20);

/// Of a process that a second signal ended: as a shell shows a death by SIGINT.
const EXIT_IMPATIENT: i32 = 130;

/// Whether the process is to end, or ends already. Begun when somebody first asks; until then signals do what they always do.
static ENDING: OnceLock<Result<watch::Sender<bool>, String>> = OnceLock::new();

static IS_RESTART: AtomicBool = AtomicBool::new(false);
static IS_SIGNALLED: AtomicBool = AtomicBool::new(false);
static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Shuts down as a signal would, but for a restart within this process, of which the service manager is not told.
pub(crate) fn restart() {
    if let Some(Ok(ending)) = ENDING.get() {
        IS_RESTART.store(true, Ordering::SeqCst);
        ending.send_replace(true);
    }
}

/// A signal turns a restart into a plain shutdown.
pub(crate) fn is_restart() -> bool {
    IS_RESTART.load(Ordering::SeqCst) && !is_signalled()
}

pub(crate) fn is_signalled() -> bool {
    IS_SIGNALLED.load(Ordering::SeqCst)
}

/// Whether SIGINT has arrived, as from Ctrl-C.
pub(crate) fn is_interrupted() -> bool {
    IS_INTERRUPTED.load(Ordering::SeqCst)
}

/// Resolves at the first SIGTERM or SIGINT, or at once if there was one; the next one ends the process, whatever it is doing.
pub(crate) async fn requested() -> anyhow::Result<()> {
    let ending = ENDING.get_or_init(|| listen().map_err(|error| format!("{error:#}")));
    let mut ending = ending.as_ref().map_err(|error| anyhow::anyhow!("{error}"))?.subscribe();
    ending.wait_for(|is_ending| *is_ending).await.context("the thread that waits for signals")?;
    Ok(())
}

/// The process ends in order, whoever wants it: from now on a signal ends it at once.
pub(crate) fn begin() {
    if let Some(Ok(ending)) = ENDING.get() {
        ending.send_replace(true);
    }
    if !is_restart() {
        notify_service_manager("STOPPING=1");
    }
}

/// On a thread of its own, since the runtime may be what hangs. Returns when no signal is missed any more.
fn listen() -> anyhow::Result<watch::Sender<bool>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().context("a runtime for signals")?;
    let (ending, (listens, listening)) = (watch::Sender::new(false), mpsc::channel());
    let told = ending.clone();
    let wait = move || {
        let outcome: std::io::Result<()> = runtime.block_on(async {
            let mut terminate = signal(SignalKind::terminate())?;
            let mut interrupt = signal(SignalKind::interrupt())?;
            // Whoever began this waits for it.
            let _gone = listens.send(());
            loop {
                tokio::select! {
                    _ = terminate.recv() => {}
                    _ = interrupt.recv() => IS_INTERRUPTED.store(true, Ordering::SeqCst),
                }
                end_or_tell(&told);
            }
        });
        if let Err(error) = outcome {
            tracing::error!(%error, "cannot handle signals");
        }
    };
    std::thread::Builder::new().name("signals".into()).spawn(wait).context("a thread for signals")?;
    listening.recv().context("cannot install handlers for SIGTERM and SIGINT")?;
    Ok(ending)
}

#[expect(clippy::exit, reason = "whoever sends a signal while the process ends does not want to wait for anything")]
fn end_or_tell(ending: &watch::Sender<bool>) {
    let was_restart = is_restart();
    IS_SIGNALLED.store(true, Ordering::SeqCst);
    if ending.send_replace(true) && !was_restart {
        tracing::warn!("signal received during shutdown: exiting without a clean shutdown");
        super::stderr::flush();
        std::process::exit(EXIT_IMPATIENT);
    }
    tracing::info!("shutting down; send another signal to exit immediately");
}

/// Tells systemd (`Type=notify`) how far we are: `READY=1`, `STOPPING=1`. Does nothing outside systemd.
pub(crate) fn notify_service_manager(state: &str) {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = notify(path.as_encoded_bytes(), state) {
        tracing::warn!(%error, "the service manager could not be notified");
    }
}

/// A path, or after an `@` a name without a file.
fn notify(socket: &[u8], state: &str) -> std::io::Result<()> {
    let address = match socket.strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(OsStr::from_bytes(socket))?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    use nix::sys::signal::{Signal, kill};
    use nix::unistd::Pid;
    use quorate_node::config::SHUTDOWN_GRACE;

    use super::*;

    const IN_CHILD: &str = "QUORATE_TEST_HANG_AT_SHUTDOWN";

    /// Runs in a process of its own: says when it listens and when it was told to end, and then hangs.
    fn hang_at_shutdown() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            // Polled in this order: once it is said, the signals are listened to.
            let (told, ()) = tokio::join!(requested(), async { println!("\nlistening") });
            told.unwrap();
            println!("\nstopping");
        });
        loop {
            std::thread::park();
        }
    }

    fn received(socket: &UnixDatagram) -> String {
        let mut buffer = [0; 32];
        let length = socket.recv(&mut buffer).unwrap();
        String::from_utf8_lossy(&buffer[..length]).into_owned()
    }

    #[test]
    fn the_service_manager_is_told_at_a_path_or_an_abstract_name() {
        let path = std::env::temp_dir().join(format!("quorate-notify-{}", std::process::id()));
        let at_path = UnixDatagram::bind(&path).unwrap();
        notify(path.as_os_str().as_encoded_bytes(), "READY=1").unwrap();
        std::fs::remove_file(&path).unwrap();
        assert_eq!(received(&at_path), "READY=1");
        let name = format!("quorate-notify-{}", std::process::id());
        let abstract_one = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
        notify(format!("@{name}").as_bytes(), "STOPPING=1").unwrap();
        assert_eq!(received(&abstract_one), "STOPPING=1");
        assert!(notify(b"/nowhere/at/all", "READY=1").is_err());
    }

    #[test]
    fn a_second_signal_ends_a_process_whose_shutdown_hangs() {
        if std::env::var_os(IN_CHILD).is_some() {
            hang_at_shutdown();
        }
        let name = "process::shutdown::tests::a_second_signal_ends_a_process_whose_shutdown_hangs";
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([name, "--exact", "--nocapture"])
            .env(IN_CHILD, "1")
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let pid = Pid::from_raw(i32::try_from(child.id()).unwrap());
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        for said in ["listening", "stopping"] {
            assert!(lines.any(|line| line.unwrap() == said), "the other process says {said:?}");
            kill(pid, Signal::SIGTERM).unwrap();
        }
        assert_eq!(child.wait().unwrap().code(), Some(EXIT_IMPATIENT));
    }

    #[test]
    fn the_units_wait_longer_than_the_steps_may_take() {
        let server = (include_str!("../../../docs/systemd/quorate.service"), DRAIN * 3 + HAND_OVER * 2 + CLOSE * 3);
        let node = (include_str!("../../../docs/systemd/quorate-node.service"), node(SHUTDOWN_GRACE) + CLOSE);
        for (unit, steps) in [server, node] {
            let line = unit.lines().find_map(|line| line.strip_prefix("TimeoutStopSec=")).unwrap();
            let patience = Duration::from_secs(line.parse().unwrap());
            assert!(patience > steps, "{patience:?} for {steps:?}");
            assert!(unit.contains("StateDirectoryMode=0700"));
        }
    }
}
