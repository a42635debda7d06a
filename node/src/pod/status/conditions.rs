//! The conditions the node owns in a pod's status, and those it keeps for others.

use k8s_openapi::api::core::v1::{PodCondition, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_api::condition;

use crate::pod::restart_all;
use crate::pod::step::{Input, View, Views};
use crate::pod_spec::{ContainerKind, host_network};

/// Says that a pod ends for a reason outside of it. Others set it as well.
pub const DISRUPTION_TARGET: &str = "DisruptionTarget";
const ALL_RESTARTING: &str = "AllContainersRestarting";

struct Verdict {
    holds: bool,
    reason: Option<&'static str>,
    message: Option<String>,
}

impl Verdict {
    fn yes() -> Self {
        Self { holds: true, reason: None, message: None }
    }

    fn no(reason: &'static str, message: String) -> Self {
        Self { holds: false, reason: Some(reason), message: (!message.is_empty()).then_some(message) }
    }
}

pub(super) fn conditions(
    input: &Input<'_>,
    views: &Views<'_>,
    status: &PodStatus,
    old: &PodStatus,
) -> Vec<PodCondition> {
    let phase = status.phase.as_deref().unwrap_or_default();
    let containers_ready = containers_ready(input, views, phase);
    let ready = ready(input, &containers_ready, old);
    let own = [
        ("PodReadyToStartContainers", sandbox_ready(input, views, phase)),
        ("Initialized", initialized(input, views, phase)),
        ("Ready", ready),
        ("ContainersReady", containers_ready),
        ("PodScheduled", Verdict::yes()),
    ];
    let mut conditions: Vec<PodCondition> =
        own.into_iter().map(|(kind, verdict)| condition(input, kind, verdict, old)).collect();
    if restart_all::has_rule(input.pod) {
        conditions.push(condition(input, ALL_RESTARTING, all_restarting(views, phase), old));
    }
    let others = old.conditions.iter().flatten();
    let disruption = input.memory.verdict.as_ref().and_then(|given| Some((given.disruption?, given.message.clone())));
    let ours = |kind: &str| is_own(kind) || (kind == DISRUPTION_TARGET && disruption.is_some());
    conditions.extend(others.filter(|other| !ours(&other.type_)).cloned());
    if let Some((reason, message)) = disruption {
        let verdict = Verdict { holds: true, reason: Some(reason), message: Some(message) };
        conditions.push(condition(input, DISRUPTION_TARGET, verdict, old));
    }
    conditions
}

fn is_own(kind: &str) -> bool {
    matches!(
        kind,
        "PodReadyToStartContainers" | "Initialized" | "Ready" | "ContainersReady" | "PodScheduled" | ALL_RESTARTING
    )
}

fn all_restarting(views: &Views<'_>, phase: &str) -> Verdict {
    match phase {
        "Succeeded" => Verdict::no("PodCompleted", String::new()),
        "Failed" => Verdict::no("PodFailed", String::new()),
        _ if views.restart_all_at.is_none() => Verdict { holds: false, reason: None, message: None },
        _ => Verdict {
            holds: true,
            reason: Some("RestartAllContainersStarted"),
            message: Some("container exited with restart policy rule".to_owned()),
        },
    }
}

fn condition(input: &Input<'_>, kind: &str, verdict: Verdict, old: &PodStatus) -> PodCondition {
    let status = condition::status(verdict.holds);
    let before = old.conditions.iter().flatten().find(|condition| condition.type_ == kind);
    let before = before.map(|before| (&*before.status, before.last_transition_time.as_ref()));
    PodCondition {
        type_: kind.to_owned(),
        status: status.to_owned(),
        reason: verdict.reason.map(str::to_owned),
        message: verdict.message,
        last_probe_time: None,
        last_transition_time: Some(condition::transition_time(before, status, Time(input.now))),
        observed_generation: input.pod.metadata.generation,
    }
}

/// A pod that has ended is about to lose its sandbox.
fn sandbox_ready(input: &Input<'_>, views: &Views<'_>, phase: &str) -> Verdict {
    let networked = views.sandbox.is_some_and(|sandbox| host_network(input.pod) || !sandbox.ips.is_empty());
    if networked && !matches!(phase, "Succeeded" | "Failed") {
        return Verdict::yes();
    }
    let why = if input.observed.sandboxes.is_empty() { "no pod sandbox exists" } else { "pod sandbox is not ready" };
    Verdict::no("PodSandboxNotReady", why.to_owned())
}

fn initialized(input: &Input<'_>, views: &Views<'_>, phase: &str) -> Verdict {
    if phase == "Succeeded" {
        return Verdict { holds: true, reason: Some("PodCompleted"), message: None };
    }
    if views.initialized {
        return Verdict::yes();
    }
    // Once initialised, a pod that has ended stays so, though its sandbox is gone.
    let ran = views.of_kind(ContainerKind::Main).any(|view| view.newest.is_some());
    let missing: Vec<&View<'_>> =
        views.init().filter(|view| !(view.init_done(input) || (ran && view.succeeded()))).collect();
    if missing.is_empty() || (ran && phase != "Pending") {
        return Verdict::yes();
    }
    Verdict::no("ContainersNotInitialized", names("containers with incomplete status: ", &missing))
}

fn containers_ready(input: &Input<'_>, views: &Views<'_>, phase: &str) -> Verdict {
    match phase {
        "Succeeded" => return Verdict::no("PodCompleted", String::new()),
        "Failed" => return Verdict::no("PodFailed", String::new()),
        _ => {}
    }
    let counted = |view: &&View<'_>| matches!(view.kind, ContainerKind::Main | ContainerKind::Sidecar);
    let unready: Vec<&View<'_>> =
        views.all.iter().filter(counted).filter(|view| !(view.is_current && view.ready(input))).collect();
    if unready.is_empty() {
        return Verdict::yes();
    }
    Verdict::no("ContainersNotReady", names("containers with unready status: ", &unready))
}

fn ready(input: &Input<'_>, containers: &Verdict, old: &PodStatus) -> Verdict {
    if !containers.holds {
        return Verdict { holds: false, reason: containers.reason, message: containers.message.clone() };
    }
    if input.memory.leaving.is_some() {
        return Verdict::no("NodeShutdown", "the node is shutting down".to_owned());
    }
    let gates = input.pod.spec.as_ref().and_then(|spec| spec.readiness_gates.as_deref()).unwrap_or_default();
    let mut unmet = Vec::new();
    for gate in gates {
        let found = old.conditions.iter().flatten().find(|condition| condition.type_ == gate.condition_type);
        match found {
            Some(condition) if condition.status == "True" => {}
            Some(_) => unmet.push(format!(
                "the status of pod readiness gate \"{}\" is not \"True\", but False",
                gate.condition_type
            )),
            None => unmet.push(format!(
                "corresponding condition of pod readiness gate \"{}\" does not exist.",
                gate.condition_type
            )),
        }
    }
    if unmet.is_empty() { Verdict::yes() } else { Verdict::no("ReadinessGatesNotReady", unmet.join(", ")) }
}

fn names(prefix: &str, views: &[&View<'_>]) -> String {
    let names: Vec<&str> = views.iter().map(|view| view.name()).collect();
    format!("{prefix}[{}]", names.join(" "))
}
