//! What simulated containers use: the amounts that their pod's annotations name, within their limits.
//!
//! As in the kernel, use of CPU is throttled at its limit, and a container that exceeds its memory limit is killed.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use quorate_api::quantity::Quantity;

use super::{Held, SimulatedRuntime, life, no_container};
use crate::pod_spec::{ContainerKind, container};
use crate::proto;
use crate::runtime::{ContainerState, RuntimeError, Usage};

const ANNOTATION_CPU: &str = "simulated.quorate.io/cpu";
const ANNOTATION_MEMORY: &str = "simulated.quorate.io/memory";
/// The exit code of a process ended by SIGKILL.
const EXIT_KILLED: i32 = 137;

#[derive(Debug, Default)]
pub(super) struct Meter {
    pub limits: proto::LinuxContainerResources,
    cpu_milli: u32,
    memory_bytes: u64,
    cpu_used: Duration,
}

impl Meter {
    pub(super) fn new(limits: proto::LinuxContainerResources) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Counts and returns the CPU time that is used while `passed` goes by.
    pub(super) fn run(&mut self, passed: Duration) -> Duration {
        let limit = self.limits.cpu_quota.saturating_mul(1000).checked_div(self.limits.cpu_period);
        let limit = limit.and_then(|limit| u32::try_from(limit).ok()).filter(|limit| *limit > 0);
        let used = passed.saturating_mul(limit.map_or(self.cpu_milli, |limit| limit.min(self.cpu_milli))) / 1000;
        self.cpu_used = self.cpu_used.saturating_add(used);
        used
    }
}

fn parse_amount(text: &str) -> Option<Quantity> {
    Quantity::parse(text).ok().filter(|amount| !amount.is_negative())
}

/// Validates a pod's annotation for simulated nodes, with or without a container's name before it.
pub fn validate_annotation(key: &str, value: &str) -> Result<(), String> {
    let key = key.find("simulated.quorate.io/").map_or(key, |start| &key[start..]);
    if matches!(key, ANNOTATION_CPU | ANNOTATION_MEMORY) && parse_amount(value).is_none() {
        return Err("expected a quantity, such as 250m or 64Mi".to_owned());
    }
    life::validate(key, value)
}

fn is_running(held: &Held) -> bool {
    held.container.state == ContainerState::Running
}

impl SimulatedRuntime {
    /// Applies a pod's present annotations to its running containers. The error names an invalid annotation.
    pub(crate) fn set_usage(&self, pod: &Pod) -> Result<(), String> {
        let (now, none) = (self.env.clock.wall(), BTreeMap::new());
        let annotations = pod.metadata.annotations.as_ref().unwrap_or(&none);
        let mut state = self.state.lock();
        state.advance(now);
        let is_own = |held: &&mut Held| is_running(held) && pod.metadata.uid.as_ref() == Some(&held.container.pod_uid);
        for held in state.containers.values_mut().map(Box::as_mut).filter(is_own) {
            let name = &held.container.name;
            let is_main = container(pod, name).is_some_and(|(kind, _)| kind == ContainerKind::Main);
            let amount = |key: &str| match life::annotation(annotations, name, is_main, key) {
                Some((key, text)) => parse_amount(text)
                    .ok_or_else(|| format!("annotation {key}: {text:?} is not a quantity such as 250m or 64Mi")),
                None => Ok(Quantity::zero()),
            };
            let (cpu, memory) = (amount(ANNOTATION_CPU)?, amount(ANNOTATION_MEMORY)?);
            held.meter.cpu_milli = u32::try_from(cpu.milli_value()).unwrap_or(u32::MAX);
            held.meter.memory_bytes = memory.value().unsigned_abs();
            if (1..memory.value()).contains(&held.meter.limits.memory_limit_in_bytes) {
                held.end(now, EXIT_KILLED);
                held.container.reason = "OOMKilled".into();
            }
        }
        Ok(())
    }

    /// Of each running container, by id.
    pub(crate) fn usage(&self) -> BTreeMap<String, Usage> {
        let at = self.env.clock.wall();
        let mut state = self.state.lock();
        state.advance(at);
        let usage = |meter: &Meter| Usage { cpu: meter.cpu_used, memory_bytes: meter.memory_bytes, at };
        let running = state.containers.iter().filter(|(_, held)| is_running(held));
        running.map(|(id, held)| (id.clone(), usage(&held.meter))).collect()
    }

    pub(crate) fn node_usage(&self) -> Usage {
        let at = self.env.clock.wall();
        let mut state = self.state.lock();
        state.advance(at);
        let running = state.containers.values().filter(|held| is_running(held));
        let memory_bytes = running.fold(0, |sum: u64, held| sum.saturating_add(held.meter.memory_bytes));
        Usage { cpu: state.cpu_used, memory_bytes, at }
    }

    pub(crate) fn update_container(
        &self,
        id: &str,
        limits: proto::LinuxContainerResources,
    ) -> Result<(), RuntimeError> {
        let mut state = self.state.lock();
        state.advance(self.env.clock.wall());
        state.containers.get_mut(id).ok_or_else(|| no_container(id))?.meter.limits = limits;
        Ok(())
    }
}
