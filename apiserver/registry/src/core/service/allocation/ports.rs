//! Choosing the node ports of a service.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::field::{FieldError, FieldPath};
use quorate_api::status::{Reason, Status};
use serde_json::Value;

use super::super::{may_have_node_ports, needs_health_check_port, needs_node_ports, node_ports, number, spec_of};
use super::invalid;
use super::pool::{self, Port};
use crate::defaulting::{set, text};
use crate::guard::GuardRequest;

/// Of the range the first one in `SPARED_STEP` are spared, within these bounds. A range of no more than `SPARED_MIN`
/// ports spares none.
const SPARED_STEP: u64 = 32;
const SPARED_MIN: u64 = 16;
const SPARED_MAX: u64 = 128;
/// A dry run counts on from here, as upstream's does: such ports are plainly nobody's.
const DRY_RUN_BASE: i64 = 32_768;
const HEALTH_CHECK: &str = "healthCheckNodePort";

pub(super) async fn choose(request: &GuardRequest<'_>, service: &str, spec: &mut Value) -> Result<(), Status> {
    if !may_have_node_ports(spec) {
        return Ok(());
    }
    let old = request.old.map(spec_of);
    let mut asked = node_ports(spec);
    asked.insert(number(spec, HEALTH_CHECK));
    let mut choice = Choice { request, service, fills_in: needs_node_ports(spec), asked, used: BTreeSet::new() };
    match (spec.get_mut("ports").and_then(Value::as_array_mut), old) {
        (Some(ports), None) => choice.on_create(ports).await?,
        (Some(ports), Some(old)) => choice.on_update(ports, old).await?,
        (None, _) => {}
    }
    if !needs_health_check_port(spec) || old.is_some_and(needs_health_check_port) {
        return Ok(());
    }
    let port = number(spec, HEALTH_CHECK);
    if port == 0 {
        set(spec, HEALTH_CHECK, choice.free("HealthCheck NodePort 0").await?);
    } else if let Some(why) = choice.objection(port).await? {
        return Err(Status::internal(format!("failed to allocate requested HealthCheck NodePort {port}: {why}")));
    }
    Ok(())
}

struct Choice<'a> {
    request: &'a GuardRequest<'a>,
    service: &'a str,
    /// Whether ports that name no node port get one.
    fills_in: bool,
    /// What the client names; chance must not take it first.
    asked: BTreeSet<i64>,
    /// What this write has taken so far.
    used: BTreeSet<i64>,
}

impl Choice<'_> {
    /// A port that is served over several protocols gets one node port for all of them, unless it names others.
    async fn on_create(&mut self, ports: &mut [Value]) -> Result<(), Status> {
        let numbers = |port: &Value| (number(port, "port"), number(port, "nodePort"));
        let first_named: BTreeMap<i64, i64> = ports.iter().rev().map(numbers).filter(|(_, node)| *node != 0).collect();
        let mut shared: BTreeMap<i64, i64> = BTreeMap::new();
        for (index, port) in ports.iter_mut().enumerate() {
            let (own, node) = numbers(port);
            let node = match (shared.get(&own), first_named.get(&own)) {
                _ if node == 0 && !self.fills_in => continue,
                (Some(&common), _) if node == 0 || node == common => common,
                (Some(_), _) => self.named(index, node).await?,
                (None, Some(&named)) => self.named(index, named).await?,
                (None, None) => self.free("nodePort").await?,
            };
            shared.entry(own).or_insert(node);
            set(port, "nodePort", node);
        }
        Ok(())
    }

    async fn on_update(&mut self, ports: &mut [Value], old: &Value) -> Result<(), Status> {
        let held = if may_have_node_ports(old) { node_ports(old) } else { BTreeSet::new() };
        let mut seen = BTreeSet::new();
        for (index, port) in ports.iter_mut().enumerate() {
            let node = match number(port, "nodePort") {
                0 if !self.fills_in => continue,
                0 => self.free("nodePort").await?,
                node if held.contains(&node) || self.used.contains(&node) => node,
                node => self.named(index, node).await?,
            };
            set(port, "nodePort", node);
            let protocol = text(port, "protocol");
            if !seen.insert((protocol, node)) {
                return Err(Status::failure(Reason::Unknown, format!("duplicate nodePort: {{{protocol} {node}}}"))
                    .with_code(500));
            }
        }
        Ok(())
    }

    async fn named(&mut self, index: usize, port: i64) -> Result<i64, Status> {
        let Some(why) = self.objection(port).await? else { return Ok(port) };
        let path = FieldPath::new("spec.ports").index(index).child("nodePort");
        Err(invalid(self.service, &[FieldError::invalid(&path, port, why)]))
    }

    /// Uses a port, or says why not. Upstream's dry run does not look at the range.
    async fn objection(&mut self, port: i64) -> Result<Option<String>, Status> {
        let (first, last) = self.request.cluster.node_ports.clone().into_inner();
        if !self.request.dry_run && !(i64::from(first)..=i64::from(last)).contains(&port) {
            return Ok(Some(format!(
                "provided port is not in the valid range. The range of valid ports is {first}-{last}"
            )));
        }
        let is_taken = !self.used.insert(port) || pool::is_taken(self.request.storage, Port(port)).await?;
        Ok(is_taken.then(|| "provided port is already allocated".to_owned()))
    }

    async fn free(&mut self, what: &str) -> Result<i64, Status> {
        let unused = |port: u64| {
            i64::try_from(port).ok().filter(|port| !self.used.contains(port) && !self.asked.contains(port)).map(Port)
        };
        let found = if self.request.dry_run {
            Some(Port(self.used.last().map_or(DRY_RUN_BASE, |last| (*last).clamp(0, i64::from(i32::MAX) - 1)) + 1))
        } else {
            let range = &self.request.cluster.node_ports;
            let (first, size) = (u64::from(*range.start()), range.len() as u64);
            let spared = if size <= SPARED_MIN { 0 } else { (size / SPARED_STEP).clamp(SPARED_MIN, SPARED_MAX) };
            pool::free(self.request, first..first + size, spared, &unused).await?
        };
        let Port(port) =
            found.ok_or_else(|| Status::internal(format!("failed to allocate a {what}: range is full")))?;
        self.used.insert(port);
        Ok(port)
    }
}
