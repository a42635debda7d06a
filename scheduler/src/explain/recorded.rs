//! Explains a pod by the messages that the scheduler and the quota pools have recorded, which its namespace may read.

use crate::pod::PodInfo;

/// What a pod waits for, with the recorded message.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Wait<'a> {
    Quota(&'a str),
    /// With the name of its PodGroup.
    Gang(&'a str, Option<&'a str>),
    Node(Option<&'a str>),
}

/// Words of a message, and what helps against them.
type Remedies = &'static [(&'static str, &'static str)];

const QUOTA: Remedies = &[
    ("the pool is invalid", "ask an administrator to correct the pool"),
    ("has in all", "request less, or ask an administrator to raise the pool's capacity"),
    (
        "would exceed its share",
        "wait for other pods of the namespace to end, delete some, or give this one a higher priority",
    ),
    ("would exceed its share", "ask an administrator to raise the namespace's guarantee or weight"),
    (
        "is held for the older",
        "wait for that PodGroup to start, or set an activeDeadlineSeconds that ends this pod before then",
    ),
    ("is reclaiming", "wait: borrowed pods have been evicted, and the room is held for this one"),
    ("terminating pods", "wait: it starts when they have gone"),
    (
        "no eviction that is allowed",
        "wait for pods to end, or request less so that it fits beside those that must stay",
    ),
    (
        "no eviction that is allowed",
        "ask an administrator whether the pool's condition ReclaimBlocked names a disruption budget",
    ),
];
const GANG: Remedies = &[
    ("does not exist; create it", "create the PodGroup, or correct spec.schedulingGroup.podGroupName"),
    ("same priorityClassName", "give the PodGroup and all its pods the same priorityClassName"),
    ("pods (minCount)", "create the missing pods, remove their scheduling gates, or lower the PodGroup's minCount"),
    ("pods of the role", "create the pods of that role, or correct their label scheduling.quorate.io/role"),
    ("It collects", "wait: the gang starts when the pods on the nodes that it holds have ended"),
    ("at once", "lower the PodGroup's minCount or its pods' requests, or add nodes"),
    ("at once in one", "choose a wider topology key, or add nodes to one domain"),
    ("no node has that label", "correct the key in the PodGroup's schedulingConstraints"),
    ("binding the gang", "correct what the refusal names; the gang is then tried again"),
];
const NODE: Remedies = &[
    ("no nodes available", "ask an administrator to add a node"),
    (
        "Freed room is held",
        "wait for that PodGroup to start, or set an activeDeadlineSeconds that ends this pod before then",
    ),
    ("Insufficient", "request less, wait for other pods to end, or ask an administrator for more nodes"),
    ("Too many pods", "wait for other pods to end, or ask an administrator for more nodes"),
    (
        "persistentvolumeclaim",
        "create the claim, or correct its name; `kubectl describe pvc` shows why one is not bound",
    ),
    ("volume", "provide volumes for its claims that a node can reach"),
    ("untolerated taint", "tolerate the nodes' taints, if the pod belongs there"),
    ("were unschedulable", "wait, or ask an administrator to uncordon the nodes"),
    ("node affinity/selector", "relax the pod's nodeSelector and node affinity"),
    ("free ports", "use other host ports"),
    ("topology spread", "raise maxSkew, or use whenUnsatisfiable: ScheduleAnyway"),
    ("affinity rules", "make the pod (anti-)affinity preferred instead of required"),
];
const COMPARE: &str = "compare the claim's class, selectors and count with `kubectl get resourceslices -o yaml`";
const DEVICES: Remedies = &[
    ("resourceclaim \"", "create the ResourceClaim, or correct its name"),
    ("device class", "correct the claim's deviceClassName, or ask an administrator for that DeviceClass"),
    ("no device matches", COMPARE),
    ("too few devices match", COMPARE),
    ("at most 32 devices", "split the claim"),
    ("too few devices are free", "wait for devices to be freed, request fewer, or raise the pod's priority"),
    ("free devices do not meet", "wait for devices to be freed, or relax the claim's constraints"),
    ("held for a nominated pod", "wait: the free devices are held for a pod that has evicted others"),
    ("devices have a taint", "tolerate the devices' taint; `kubectl get devicetaintrules` may show it"),
    ("too costly", "simplify the claim's selectors"),
    ("CEL ", "correct the selector"),
    ("search gave up", "split the claim, or narrow its selectors"),
    (
        "resourceclaim not available",
        "make room on a node that reaches the claim's devices, or give the pod a claim of its own",
    ),
];

fn matching<'a>(tables: &[Remedies], message: &str) -> Vec<&'a str> {
    let message = message.to_lowercase();
    let found = tables.iter().copied().flatten().filter(|(words, _)| message.contains(&words.to_lowercase()));
    let mut found: Vec<&str> = found.map(|(_, remedy)| *remedy).collect();
    found.dedup();
    found
}

/// None for a reason that is not about the devices of claims.
pub(super) fn device_remedy(reason: &str) -> Option<&'static str> {
    matching(&[DEVICES], reason).first().copied()
}

fn remedies(tables: &[Remedies], message: &str) -> String {
    let lines: Vec<String> = matching(tables, message).into_iter().map(|remedy| format!("\n  - {remedy}")).collect();
    if lines.is_empty() { String::new() } else { format!("\nWhat would help:{}", lines.concat()) }
}

/// `more` are further remedies for a gang.
fn cause(wait: Wait<'_>, more: &[Remedies]) -> Option<String> {
    Some(match wait {
        Wait::Quota(why) => format!("It waits for quota: {why}.{}", remedies(&[QUOTA], why)),
        Wait::Gang(_, Some(why)) => {
            format!(
                "It is bound with its PodGroup: {}.{}",
                why.trim_end_matches('.'),
                remedies(&[&[GANG], more].concat(), why)
            )
        }
        Wait::Gang(name, None) => format!("It is bound with its PodGroup: see `kubectl describe podgroup {name}`."),
        Wait::Node(_) => return None,
    })
}

/// What precedes the explanation by the nodes.
pub(crate) fn note(wait: Wait<'_>) -> Option<String> {
    match wait {
        Wait::Gang(..) => Some(format!("{}\nWhat follows holds for this pod alone.", cause(wait, &[])?)),
        Wait::Node(Some(why)) if why.contains(NODE[1].0) => {
            Some(format!("{} for a PodGroup that has waited longer; what follows does not count that.", NODE[1].0))
        }
        _ => cause(wait, &[]),
    }
}

/// The whole explanation, for a client that may not read the nodes.
pub(crate) fn alone(pod: &PodInfo, nominated: Option<&str>, wait: Wait<'_>) -> String {
    let (namespace, name) = &pod.key;
    if !pod.node_name.is_empty() {
        return format!("pod {namespace}/{name} is on node {}.\n", pod.node_name);
    }
    let mut lines = vec![format!("pod {namespace}/{name} is pending.")];
    lines.extend(nominated.map(|node| format!("Room is being made for it on node {node}.")));
    let recorded = cause(wait, &[NODE, DEVICES]).filter(|_| !pod.awaits_generated_claims());
    lines.push(recorded.unwrap_or_else(|| match wait {
        _ if pod.gated => {
            "It has scheduling gates: no scheduler considers it until spec.schedulingGates is empty.".to_owned()
        }
        _ if pod.awaits_generated_claims() => format!(
            "Its ResourceClaim has not been created from its template.\nWhat would help:\n  - create the template, or raise the \
             ResourceQuota; `kubectl events --for pod/{name}` says which"
        ),
        Wait::Node(Some(why)) => format!("{why}{}", remedies(&[NODE, DEVICES], why)),
        _ => format!("The scheduler {:?} has recorded nothing on it; check that it is running.", pod.scheduler_name),
    }));
    lines.push(
        "\nThis is what the scheduler has recorded. With the right to list nodes and all pods, each node is shown."
            .to_owned(),
    );
    lines.join("\n") + "\n"
}
