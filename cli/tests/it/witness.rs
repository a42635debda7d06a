//! A member of the control plane that votes, and tells how it is.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate_lab::await_until::await_true;

use crate::process::{Running, free_address, quorate, said};

const DEADLINE: Duration = Duration::from_secs(60);

fn answer(address: &str, path: &str) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    write!(stream, "GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

fn member(home: &Path, name: &str, peer: &str, all: &str) -> Command {
    let mut command = quorate("server --initial-members");
    command.args([all, "--name", name, "--listen-peer", peer, "--pki-dir"]).arg(home.join("pki"));
    command.arg("--data-dir").arg(home.join(name));
    command
}

#[test]
fn probes_and_dashboards_find_a_witness() {
    let home = tempfile::tempdir().unwrap();
    let mut pki = quorate("pki create --dir");
    pki.arg(home.path().join("pki"));
    said(pki);
    let [full, witness, told] = [free_address(), free_address(), free_address()];
    let all = format!("full={full},witness={witness}");
    let mut command = member(home.path(), "witness", &witness, &all);
    command.args(["--witness", "--etcd-listen", &format!("http://{told}")]);
    let _witness = Running::start(command);
    await_true("the witness to live", DEADLINE, || Ok(answer(&told, "/livez")?.ends_with("ok\n"))).unwrap();
    assert!(answer(&told, "/readyz").unwrap().contains("waiting for the other members"));

    let mut command = member(home.path(), "full", &full, &all);
    command.args(["--without", "scheduler,controllers", "--listen", &free_address()]);
    let _full = Running::start(command);
    await_true("both to agree", DEADLINE, || Ok(answer(&told, "/readyz")?.ends_with("ok\n"))).unwrap();
    assert!(answer(&told, "/metrics").unwrap().contains("\netcd_server_has_leader 1\n"));
    assert!(answer(&told, "/v3/kv/range").unwrap().starts_with("HTTP/1.1 404"), "it serves no keys");
}
