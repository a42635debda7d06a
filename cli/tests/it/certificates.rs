//! Certificates in files that change while a member runs.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use quorate_apiserver_pki::Pki;
use quorate_env::Env;
use quorate_lab::await_until::await_true;

use crate::process::{Running, free_address, quorate};

const DEADLINE: Duration = Duration::from_secs(60);

/// What the flags of `member` name, of this authority.
fn write_files(home: &Path, member: &str, pki: &Pki) {
    let leaf = pki.member(member, &[]).unwrap();
    for (file, text) in [("ca", pki.peer().pem()), ("cert", &leaf.certificate), ("key", &leaf.key)] {
        std::fs::write(home.join(format!("{member}.{file}")), text).unwrap();
    }
}

struct Member {
    name: &'static str,
    peer: String,
    client: String,
}

impl Member {
    fn start(&self, home: &Path, cluster: &str) -> Running {
        let (name, file) = (self.name, |kind: &str| home.join(format!("{}.{kind}", self.name)));
        let (peer, client) = (format!("https://{}", self.peer), format!("http://{}", self.client));
        let mut command = quorate("store --name");
        command.args([name, "--initial-cluster", cluster, "--listen-client-urls", &client]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.arg("--data-dir").arg(home.join(name)).arg("--peer-trusted-ca-file").arg(file("ca"));
        command.arg("--peer-cert-file").arg(file("cert")).arg("--peer-key-file").arg(file("key"));
        Running::start(command)
    }

    /// Whether it is in touch with a leader.
    fn is_healthy(&self) -> anyhow::Result<bool> {
        let mut stream = TcpStream::connect(&self.client)?;
        stream.write_all(b"GET /health HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer.contains(r#""health":"true""#))
    }
}

#[test]
fn members_change_their_authority_without_a_restart_of_the_one_that_runs() {
    let home = tempfile::tempdir().unwrap();
    let made = ["old", "new"].map(|name| Pki::create(&home.path().join(name), &Env::real()).unwrap());
    let members = ["a", "b"].map(|name| Member { name, peer: free_address(), client: free_address() });
    let cluster: Vec<String> =
        members.iter().map(|member| format!("{}=https://{}", member.name, member.peer)).collect();
    let start = |member: &Member| member.start(home.path(), &cluster.join(","));
    let write = |pki| members.iter().for_each(|member| write_files(home.path(), member.name, pki));
    write(&made[0]);
    let (a, b) = (start(&members[0]), start(&members[1]));
    for (running, member) in [(&a, &members[0]), (&b, &members[1])] {
        running.says("ready");
        await_true("health", DEADLINE, || member.is_healthy()).unwrap();
    }

    drop(b);
    await_true("a quorum is missed", DEADLINE, || Ok(!members[0].is_healthy()?)).unwrap();
    write(&made[1]);
    let _b = start(&members[1]);
    a.says("changed certificate files are in use");
    await_true("a quorum", DEADLINE, || Ok(members[0].is_healthy()? && members[1].is_healthy()?)).unwrap();
}
