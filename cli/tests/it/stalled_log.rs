//! A server whose standard error is full, and then closed.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Child;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_env::Clock;

use crate::process::{free_address, quorate};

const DEADLINE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);

/// `quorate store` with a full socket for its log, as under a journal that has stalled.
struct Server {
    child: Child,
    address: String,
    reader: Option<UnixStream>,
    _data: tempfile::TempDir,
}

impl Server {
    async fn start() -> Self {
        let (reader, mut writer) = UnixStream::pair().unwrap();
        writer.set_nonblocking(true).unwrap();
        while writer.write(b"\n").is_ok() {}
        writer.set_nonblocking(false).unwrap();

        let data = tempfile::tempdir().unwrap();
        let address = free_address();
        let urls = format!("--listen-client-urls http://{address} --listen-peer-urls http://{}", free_address());
        let mut command = quorate(&format!("store {urls} --data-dir"));
        let child = command.arg(data.path()).stderr(OwnedFd::from(writer)).spawn().unwrap();

        let server = Self { child, address, reader: Some(reader), _data: data };
        until("it is healthy", || server.get("/health").is_ok_and(|page| page.starts_with("HTTP/1.1 200"))).await;
        server
    }

    fn get(&self, path: &str) -> std::io::Result<String> {
        let mut stream = TcpStream::connect(&self.address)?;
        stream.set_read_timeout(Some(DEADLINE))?;
        write!(stream, "GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n")?;

        let mut page = String::new();
        stream.read_to_string(&mut page)?;
        Ok(page)
    }

    fn dropped_lines(&self) -> u64 {
        let page = self.get("/metrics").unwrap();
        page.lines().find_map(|line| line.strip_prefix("quorate_log_lines_dropped_total ")).unwrap().parse().unwrap()
    }

    async fn shut_down(mut self) {
        kill(Pid::from_raw(i32::try_from(self.child.id()).unwrap()), Signal::SIGTERM).unwrap();
        until("it exits", || self.child.try_wait().unwrap().is_some()).await;
        assert!(self.child.wait().unwrap().success());
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

pub(crate) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let clock = Clock::real();
    let deadline = clock.now() + DEADLINE;
    while !condition() {
        assert!(clock.now() < deadline, "timed out until {what}");
        clock.sleep(POLL).await;
    }
}

#[tokio::test]
async fn a_server_starts_serves_and_exits_while_its_log_is_not_read() {
    let server = Server::start().await;

    assert_eq!(server.dropped_lines(), 0);
    server.shut_down().await;
}

#[tokio::test]
async fn lines_for_a_closed_log_are_counted() {
    let mut server = Server::start().await;

    drop(server.reader.take());
    until("lines are dropped", || server.dropped_lines() > 0).await;
    server.shut_down().await;
}
