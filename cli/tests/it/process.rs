//! The binary as a process, and what it says.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// From one line of a process to the next, until it has said what is waited for.
const DEADLINE: Duration = Duration::from_secs(60);
const BUFFERED_LINES: usize = 64;
pub(crate) const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

pub(crate) fn quorate(words: &str) -> Command {
    let mut command = Command::new(QUORATE);
    command.args(words.split(' ')).stdin(Stdio::null()).env_remove("QUORATE_TOKEN").env_remove("KUBECONFIG");
    command
}

/// The standard output of a command that succeeds.
pub(crate) fn said(mut command: Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// The last line of what a command says that ends by itself.
pub(crate) fn refusal(mut command: Command) -> String {
    let output: Output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{command:?}: {text}");
    text.lines().last().unwrap_or_default().trim_start_matches("quorate: ").to_owned()
}

/// An address that nobody listens on just now.
pub(crate) fn free_address() -> String {
    format!("127.0.0.1:{}", quorate_lab::port::free_port().unwrap())
}

/// A process that runs, until it has said `line`; ended when dropped.
pub(crate) struct Running {
    child: Child,
    log: Receiver<String>,
}

impl Running {
    pub(crate) fn start(mut command: Command) -> Self {
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stderr.take().unwrap()).lines();
        let (heard, log) = sync_channel(BUFFERED_LINES);
        // Ends with the process, whose output it reads.
        std::thread::spawn(move || lines.map_while(Result::ok).all(|line| heard.send(line).is_ok()));
        Self { child, log }
    }

    pub(crate) fn says(&self, wanted: &str) -> String {
        let mut heard = Vec::new();
        while let Ok(line) = self.log.recv_timeout(DEADLINE) {
            if line.contains(wanted) {
                return line;
            }
            heard.push(line);
        }
        panic!("it did not say {wanted:?}:\n{}", heard.join("\n"));
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(i32::try_from(self.child.id()).unwrap()), signal).unwrap();
    }

    /// What it says from now on until it ends by itself.
    pub(crate) fn rest(mut self) -> Vec<String> {
        let rest = std::iter::from_fn(|| match self.log.recv_timeout(DEADLINE) {
            Ok(line) => Some(line),
            Err(RecvTimeoutError::Disconnected) => None,
            Err(RecvTimeoutError::Timeout) => panic!("it neither ends nor says anything"),
        });
        let rest = rest.collect();
        assert!(self.child.wait().unwrap().success(), "{rest:?}");
        rest
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}
