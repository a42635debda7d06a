//! `--from-snapshot`: the members hold a copy of a cluster, and the node machines simulate its nodes.
//!
//! The copy has a new PKI, and like every testbed no route to anything else.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use quorate_lab::programs::quorate_binary;
use quorate_reflector::client::{Request, text};
use serde_json::{Value, json};

use super::{API_PORT, Testbed};
use crate::api::{Api, is_ready};
use crate::observe::ZONE_LABEL;
use crate::spec::topology::Role;
use crate::world::say;

/// The flags of a member that its restore needs too.
const RESTORE_FLAGS: [&str; 5] =
    ["--name=", "--data-dir=", "--initial-members=", "--encryption-provider-config", "--seal-key-file"];
/// Simulated pods answer no request, so these would refuse or stall everything that they concern.
const CALLERS: [&str; 3] = [
    "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations",
    "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations",
    "/apis/apiregistration.k8s.io/v1/apiservices",
];

impl Testbed {
    pub(super) fn restore(&self, snapshot: &Path) -> Result<()> {
        for member in self.topology.members(0) {
            let (arguments, snapshot) = (self.arguments(member), snapshot.to_string_lossy());
            let mut words = vec!["snapshot", "restore", &snapshot];
            let recovery_key = self.programs.recovery_key_file.as_ref().map(|file| file.to_string_lossy());
            words.extend(recovery_key.iter().flat_map(|file| ["--recovery-key-file", file]));
            for (at, flag) in arguments.iter().enumerate() {
                if RESTORE_FLAGS.iter().any(|wanted| flag.starts_with(wanted)) {
                    words.push(flag);
                    words.extend(arguments.get(at + 1).filter(|_| !flag.contains('=')).map(String::as_str));
                }
            }
            self.quorate(0, &words).context("--from-snapshot")?;
        }
        Ok(())
    }

    /// Shares the copy's ready nodes among the machines of their zones.
    pub(super) fn adopt_copy(&self, api: &Api, namespaces: &[&str]) -> Result<()> {
        for name in namespaces {
            let found = api.retry(&Request::get(&format!("/api/v1/namespaces/{name}")));
            found.with_context(|| format!("the snapshot has no namespace {name:?}; check `namespaces`"))?;
        }
        for collection in CALLERS {
            let all = api.list(collection, "")?;
            for object in all.iter().filter(|own| own["webhooks"].is_array() || own["spec"]["service"].is_object()) {
                let name = text(object, "/metadata/name");
                api.retry(&Request::delete(&format!("{collection}/{name}"), &json!({})))?;
                say(format_args!("removed from the copy, since no pod would answer: {collection}/{name}"));
            }
        }
        let mut shares = vec![Vec::<Value>::new(); self.machines.len()];
        for node in api.list("/api/v1/nodes", "")?.into_iter().filter(is_ready) {
            let zone = node["metadata"]["labels"][ZONE_LABEL].as_str();
            let is_fit = |own: &&str| zone.is_none_or(|zone| zone == *own);
            let fit = self.topology.select(|machine| machine.role == Role::Node && is_fit(&machine.zone.as_str()));
            let machine = fit.into_iter().min_by_key(|index| shares[*index].len()).with_context(|| {
                let (name, zone) = (text(&node, "/metadata/name"), zone.unwrap_or_default());
                format!(
                    "no machine can simulate {name} of zone {zone:?}; list every zone in `zones`, with `nodes` for each"
                )
            })?;
            shares[machine].push(node);
        }
        for index in self.topology.select(|machine| machine.role == Role::Node) {
            let (spec, nodes) = (&self.topology.machines[index], &shares[index]);
            ensure!(
                !nodes.is_empty(),
                "the snapshot has no ready node for {} in zone {:?}; check `zones` and `nodes`",
                spec.name,
                spec.zone
            );
            std::fs::write(self.file(index, "nodes"), json!({"items": nodes}).to_string())?;
            *self.machines[index].nodes.lock() =
                nodes.iter().map(|own| text(own, "/metadata/name").to_owned()).collect();
            say(format_args!("{} simulates nodes: {}", spec.name, nodes.len()));
            // A member of its own zone is up whenever the machine starts again.
            let members = self.topology.members(0);
            let near =
                members.iter().find(|own| self.topology.machines[**own].zone == spec.zone).unwrap_or(&members[0]);
            let server = format!("--server=https://{}:{API_PORT}", self.machines[*near].address);
            let pki = format!("--pki-dir={}", self.file(0, "pki").display());
            let out = format!("--out={}", self.file(index, "simulator").display());
            self.quorate(0, &["kubeconfig", &pki, &server, &out])?;
            // The members' binary may be too old for it.
            *self.machines[index].binary.lock() = quorate_binary()?.canonicalize()?;
        }
        Ok(())
    }

    pub(super) fn simulator_arguments(&self, index: usize) -> Vec<String> {
        let own = [
            "node".to_owned(),
            "--simulated-access=connected".to_owned(),
            format!("--simulated-nodes-from={}", self.file(index, "nodes").display()),
            format!("--kubeconfig={}", self.file(index, "simulator").display()),
        ];
        [&own[..], &self.topology.node_flags].concat()
    }
}
