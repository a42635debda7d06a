//! Logs for machines, and what is logged changed while the process runs.

use std::io::{Read, Write};
use std::net::TcpStream;

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::process::{Running, free_address, quorate};

const REFUSED: &str = "TLS handshake failed";
const CHANGED: &str = "log level changed";

/// Something that is logged at debug level only.
fn speak_plainly(address: &str) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    // Its answer, or a reset: either way it has heard.
    let _alert = stream.read_to_end(&mut Vec::new());
}

#[test]
fn logs_are_json_and_signals_turn_debug_logs_on_and_off() {
    let (data, address) = (tempfile::tempdir().unwrap(), free_address());
    let mut command = quorate("server --name x --log-format json --listen");
    command.arg(&address).arg("--data-dir").arg(data.path());
    let running = Running::start(command);
    let mut ready: Value = serde_json::from_str(&running.says("\"ready\"")).unwrap();
    let time = ready["timestamp"].take();
    time.as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    let expected =
        json!({"timestamp": null, "level": "INFO", "target": "quorate::command::server", "message": "ready"});
    assert_eq!(ready, expected);

    running.signal(Signal::SIGHUP);
    running.says("SIGHUP is ignored");

    running.signal(Signal::SIGUSR1);
    running.says(CHANGED);
    speak_plainly(&address);
    let refused: Value = serde_json::from_str(&running.says(REFUSED)).unwrap();
    assert_eq!(refused["level"], "DEBUG");

    running.signal(Signal::SIGUSR2);
    running.says(CHANGED);
    speak_plainly(&address);
    running.signal(Signal::SIGTERM);
    let rest = running.rest();
    assert!(rest.iter().any(|line| line.contains("shutting down")), "{rest:?}");
    assert!(!rest.iter().any(|line| line.contains(REFUSED)), "{rest:?}");
}
