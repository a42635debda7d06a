//! An unmodified kube-apiserver with three members of `quorate store` as its etcd.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;

use super::group::leader;
use super::{Etcd, Program};
use crate::peer::Server;
use quorate_demo::kubectl::{Kubectl, text};
use quorate_lab::await_until::{await_true, await_until};
use quorate_lab::process::Process;

const DEADLINE: Duration = Duration::from_secs(60);
const CONFIG_MAPS: usize = 20;

pub fn runs(programs: &Path, directory: &Path) -> Result<()> {
    let mut etcd = Etcd::start(Program::Quorate, programs, &directory.join("store"), 3)?;
    let home = directory.join("kube-apiserver");
    let mut server = Server::kube_apiserver_on(programs, &home, &etcd.endpoints())?;
    let kubectl = server.kubectl(programs);
    server.await_ready(&kubectl)?;
    kubectl.run(&["create", "namespace", "n"])?;
    let mut watch =
        Process::spawn("watch", &home, kubectl.command(&["-n", "n", "get", "configmaps", "--watch", "-o", "name"]))?;
    write(&kubectl, 0)?;
    an_event_has_a_lease(&kubectl, &etcd, &home)?;
    // The store's leader dies; the API goes on, and so does the watch.
    let (index, _) = leader(&etcd)?;
    etcd.members.remove(index).process.kill()?;
    write(&kubectl, CONFIG_MAPS)?;
    let log = watch.log.clone();
    await_true("the watch to tell of all", DEADLINE, || {
        let told = std::fs::read_to_string(&log)?;
        Ok((0..2 * CONFIG_MAPS).all(|number| told.contains(&format!("configmap/c{number}\n"))))
    })?;
    watch.kill()?;
    // As many as were made, in pages, and from the store by its own client.
    let listed = kubectl.run(&["-n", "n", "get", "configmaps", "-o", "name", "--chunk-size", "7"])?;
    ensure!(listed.lines().filter(|line| line.starts_with("configmap/c")).count() == 2 * CONFIG_MAPS, "{listed}");
    let kept = etcd.run(&["get", "/registry/configmaps/n/c", "--prefix", "--keys-only"])?;
    ensure!(kept.matches("/registry/configmaps/n/c").count() == 2 * CONFIG_MAPS, "{kept}");
    kubectl.run(&["-n", "n", "delete", "configmap", "c0"])?;
    ensure!(etcd.run(&["get", "/registry/configmaps/n/c0"])?.is_empty(), "c0 is still there");
    server.process.stop_well()?;
    etcd.stop()
}

/// Each is made and changed; a member that has just lost its leader may let the API server ask again.
fn write(kubectl: &Kubectl, from: usize) -> Result<()> {
    for number in from..from + CONFIG_MAPS {
        let name = format!("c{number}");
        await_until(&format!("{name} to be made"), DEADLINE, || {
            let (code, _, errors) =
                kubectl.try_run(&["-n", "n", "create", "configmap", &name, "--from-literal=a=1"])?;
            Ok((code == Some(0) || errors.contains("already exists")).then_some(()))
        })?;
    }
    let name = format!("c{from}");
    kubectl.run(&["-n", "n", "patch", "configmap", &name, "-p", r#"{"data":{"a":"2"}}"#])?;
    let read = kubectl.get(&["-n", "n", "configmap", &name])?;
    ensure!(text(&read, "/data/a") == "2", "{read}");
    Ok(())
}

/// Events go after an hour by the lease that they are put with.
fn an_event_has_a_lease(kubectl: &Kubectl, etcd: &Etcd, home: &Path) -> Result<()> {
    let event = json!({
        "apiVersion": "v1", "kind": "Event", "metadata": {"name": "e", "namespace": "n"}, "reason": "Made", "type": "Normal",
        "message": "by a test", "involvedObject": {"kind": "ConfigMap", "namespace": "n", "name": "c0"},
    });
    let file = home.join("event.json");
    std::fs::write(&file, event.to_string())?;
    kubectl.run(&["create", "-f", &file.to_string_lossy()])?;
    let leases = etcd.run(&["lease", "list"])?;
    let held = leases.lines().skip(1).map(|lease| etcd.run(&["lease", "timetolive", lease, "--keys"]));
    let held: Vec<String> = held.collect::<Result<_>>()?;
    ensure!(held.iter().any(|told| told.contains("/registry/events/n/e")), "{held:?}");
    Ok(())
}
