//! The controls of the Pod Security Standards. Pure; words and order are upstream's, because tools match them.

use quorate_api::object::StringMap;
use quorate_api::quote::quote;
use quorate_apiserver_registry::display::{field, items};
use serde_json::Value;

use super::found::{Found, other_than, plural, quoted, when};
use super::policy::{Level, Standard};
use crate::containers;

const CONTEXT: &str = "securityContext";
const CONFINED: &[&str] = &["RuntimeDefault", "Localhost"];
const CAPABILITIES: &[&str] = &[
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];
const VOLUMES: &[&str] = &[
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];
/// Below `net.ipv4.`, by the release that allowed them.
const NETWORK_SYSCTLS: &[(i64, &[&str])] = &[
    (0, &["ip_local_port_range", "ip_unprivileged_port_start", "ping_group_range", "tcp_syncookies"]),
    (27, &["ip_local_reserved_ports"]),
    (29, &["tcp_fin_timeout", "tcp_keepalive_intvl", "tcp_keepalive_probes", "tcp_keepalive_time"]),
    (32, &["tcp_rmem", "tcp_wmem"]),
    (37, &["tcp_notsent_lowat", "tcp_slow_start_after_idle"]),
];

/// Its name, and what to change.
pub(super) type Violation = (&'static str, String);
type Control = fn(&Judged<'_>) -> Option<Violation>;

/// A pod or a template, and what it is held against.
#[derive(Debug)]
pub(super) struct Judged<'a> {
    pub(super) annotations: StringMap<'a>,
    pub(super) spec: &'a Value,
    pub(super) standard: Standard,
}

pub(super) fn violations(pod: &Judged<'_>) -> Vec<Violation> {
    let standard = pod.standard;
    if !standard.restricts() {
        return Vec::new();
    }
    let restricted = |minor| standard.level == Level::Restricted && standard.since(minor);
    let linux = !(standard.since(25) && pod.spec["os"]["name"] == "windows");
    // Root of a user namespace is nobody on the node.
    let real_root = !(standard.since(35) && pod.spec["hostUsers"] == false);
    let controls: [(bool, Control); 20] = [
        (true, app_armor),
        (!restricted(22), |pod| Some(("non-default capabilities", added_capabilities(pod, CAPABILITIES)?))),
        (true, host_namespaces),
        (!restricted(0), host_paths),
        (true, host_ports),
        (standard.since(34), probed_hosts),
        (true, privileged),
        (!restricted(35) && real_root, proc_mount),
        (true, se_linux),
        (!standard.since(19), seccomp_annotations),
        (standard.since(19) && !restricted(19), seccomp_off),
        (true, sysctls),
        (true, host_process),
        (restricted(8) && linux, escalation),
        (restricted(22) && linux, all_capabilities),
        (restricted(35), proc_mount),
        (restricted(0), volume_types),
        (restricted(0) && real_root, non_root),
        (restricted(23) && real_root, user_zero),
        (restricted(19) && linux, |pod| seccomp_off(pod).or_else(|| seccomp_unset(pod))),
    ];
    controls.into_iter().filter(|(applies, _)| *applies).filter_map(|(_, control)| control(pod)).collect()
}

/// Annotations, as `key="value"`, that name a profile which is neither local nor one of `allowed`.
fn loose_profiles(pod: &Judged<'_>, is_profile: &dyn Fn(&str) -> bool, allowed: [&str; 2]) -> Vec<String> {
    let loose = |value: &str| !allowed.contains(&value) && !value.starts_with("localhost/");
    let found = pod.annotations.iter().filter(|(key, value)| is_profile(key) && loose(value));
    let mut found: Vec<String> = found.map(|(key, value)| format!("{key}={}", quote(value))).collect();
    found.sort();
    found
}

fn app_armor(pod: &Judged<'_>) -> Option<Violation> {
    let is_profile = |key: &str| key.starts_with("container.apparmor.security.beta.kubernetes.io/");
    let annotations = loose_profiles(pod, &is_profile, ["", "runtime/default"]);
    let found = Found::anywhere(pod.spec, &|own| other_than(&own[CONTEXT]["appArmorProfile"]["type"], CONFINED));
    let what: Vec<&str> = found.iter().flat_map(Found::listed).chain(annotations.iter().map(String::as_str)).collect();
    let annotated = (!annotations.is_empty()).then(|| plural("annotation", annotations.len()));
    let who = found.iter().map(Found::who).chain(annotated).collect::<Vec<_>>().join(" and ");
    let name = if what.len() == 1 { "forbidden AppArmor profile" } else { "forbidden AppArmor profiles" };
    (!what.is_empty()).then(|| (name, format!("{who} must not set AppArmor profile type to {}", quoted(&what))))
}

fn added_capabilities(pod: &Judged<'_>, allowed: &[&str]) -> Option<String> {
    let found = Found::in_containers(pod.spec, &|own| other_than(&own[CONTEXT]["capabilities"]["add"], allowed))?;
    Some(format!("{} must not include {} in securityContext.capabilities.add", found.who(), found.what()))
}

fn all_capabilities(pod: &Judged<'_>) -> Option<Violation> {
    let keeps = |own: &Value| when(!items(own[CONTEXT]["capabilities"].get("drop")).iter().any(|name| name == "ALL"));
    let kept = Found::in_containers(pod.spec, &keeps);
    let kept = kept.map(|found| format!(r#"{} must set securityContext.capabilities.drop=["ALL"]"#, found.who()));
    let both: Vec<String> = kept.into_iter().chain(added_capabilities(pod, &["NET_BIND_SERVICE"])).collect();
    (!both.is_empty()).then(|| ("unrestricted capabilities", both.join("; ")))
}

fn host_namespaces(pod: &Judged<'_>) -> Option<Violation> {
    let shared = ["hostNetwork", "hostPID", "hostIPC"].into_iter().filter(|name| pod.spec[name] == true);
    let shared: Vec<String> = shared.map(|name| format!("{name}=true")).collect();
    (!shared.is_empty()).then(|| ("host namespaces", shared.join(", ")))
}

fn host_paths(pod: &Judged<'_>) -> Option<Violation> {
    let found = Found::among(&mut items(pod.spec.get("volumes")).iter(), &|own| when(own["hostPath"].is_object()))?;
    Some(("hostPath volumes", found.called("volume")))
}

fn volume_types(pod: &Judged<'_>) -> Option<Violation> {
    let found = Found::among(&mut items(pod.spec.get("volumes")).iter(), &|volume| {
        let sources = volume.as_object().into_iter().flatten().filter(|(_, source)| source.is_object());
        sources.map(|(kind, _)| kind).filter(|kind| !VOLUMES.contains(&kind.as_str())).cloned().collect()
    })?;
    Some(("restricted volume types", format!("{} {}", found.using("volume", "restricted volume type"), found.what())))
}

fn host_ports(pod: &Judged<'_>) -> Option<Violation> {
    let found = Found::in_containers(pod.spec, &|own| {
        let ports = items(own.get("ports")).iter().filter_map(|port| port["hostPort"].as_i64());
        ports.filter(|port| *port != 0).map(|port| port.to_string()).collect()
    })?;
    Some(("hostPort", format!("{} {}", found.using("container", "hostPort"), found.listed().join(", "))))
}

fn probed_hosts(pod: &Judged<'_>) -> Option<Violation> {
    const NAME: &str = "probe or lifecycle host";
    let mut found = Found::in_containers(pod.spec, &|own| {
        let probes = ["livenessProbe", "readinessProbe", "startupProbe"].map(|probe| &own[probe]);
        let handlers = probes.into_iter().chain(["postStart", "preStop"].map(|hook| &own["lifecycle"][hook]));
        let calls = handlers.flat_map(|handler| [&handler["httpGet"], &handler["tcpSocket"]]);
        calls.flat_map(|call| other_than(&call["host"], &[""])).collect()
    })?;
    found.names.sort_unstable();
    Some((NAME, format!("{} {}", found.using("container", NAME), found.what())))
}

fn privileged(pod: &Judged<'_>) -> Option<Violation> {
    let found = Found::in_containers(pod.spec, &|own| when(own[CONTEXT]["privileged"] == true))?;
    Some(("privileged", format!("{} must not set securityContext.privileged=true", found.who())))
}

fn proc_mount(pod: &Judged<'_>) -> Option<Violation> {
    let found = Found::in_containers(pod.spec, &|own| other_than(&own[CONTEXT]["procMount"], &["Default"]))?;
    Some(("procMount", format!("{} must not set securityContext.procMount to {}", found.who(), found.what())))
}

fn se_linux(pod: &Judged<'_>) -> Option<Violation> {
    let engine = if pod.standard.since(31) { "container_engine_t" } else { "" };
    let types = ["", "container_t", "container_init_t", "container_kvm_t", engine];
    let setting = |options: &[&str]| {
        Found::anywhere(pod.spec, &|own| {
            let allowed = |option: &str| if option == "type" { &types[..] } else { &types[..1] };
            options
                .iter()
                .flat_map(|option| other_than(&own[CONTEXT]["seLinuxOptions"][option], allowed(option)))
                .collect()
        })
    };
    let who = setting(&["type", "user", "role"])?.who();
    let what = [
        setting(&["type"]).map(|found| format!("{} {}", plural("type", found.values.len()), found.what())),
        setting(&["user"]).map(|_| "user may not be set".to_owned()),
        setting(&["role"]).map(|_| "role may not be set".to_owned()),
    ];
    let what = what.into_iter().flatten().collect::<Vec<_>>().join("; ");
    Some(("seLinuxOptions", format!("{who} set forbidden securityContext.seLinuxOptions: {what}")))
}

fn seccomp_annotations(pod: &Judged<'_>) -> Option<Violation> {
    let is_profile = |key: &str| match key.strip_prefix("container.seccomp.security.alpha.kubernetes.io/") {
        Some(name) => containers(pod.spec).any(|container| container["name"] == name),
        None => key == "seccomp.security.alpha.kubernetes.io/pod",
    };
    let found = loose_profiles(pod, &is_profile, ["runtime/default", "docker/default"]);
    (!found.is_empty())
        .then(|| ("seccompProfile", format!("forbidden {} {}", plural("annotation", found.len()), found.join(", "))))
}

fn seccomp_off(pod: &Judged<'_>) -> Option<Violation> {
    let found = Found::anywhere(pod.spec, &|own| other_than(&own[CONTEXT]["seccompProfile"]["type"], CONFINED))?;
    let (who, what) = (found.who(), found.what());
    Some(("seccompProfile", format!("{who} must not set securityContext.seccompProfile.type to {what}")))
}

/// The containers that have a setting neither of their own nor from the pod.
fn lacking(pod: &Judged<'_>, setting: &str) -> Option<String> {
    let lacks = |own: &Value| own[CONTEXT][setting].is_null();
    let found = Found::in_containers(pod.spec, &|own| when(lacks(own) && lacks(pod.spec)))?;
    Some(format!("pod or {} must set securityContext.{setting}", found.who()))
}

fn seccomp_unset(pod: &Judged<'_>) -> Option<Violation> {
    Some(("seccompProfile", lacking(pod, "seccompProfile")? + r#".type to "RuntimeDefault" or "Localhost""#))
}

fn sysctls(pod: &Judged<'_>) -> Option<Violation> {
    let is_safe = |name: &str| match name.strip_prefix("net.ipv4.") {
        Some(name) => NETWORK_SYSCTLS.iter().any(|(minor, safe)| pod.standard.since(*minor) && safe.contains(&name)),
        None => name == "kernel.shm_rmid_forced",
    };
    let names = items(pod.spec[CONTEXT].get("sysctls")).iter().map(|sysctl| field(sysctl, "name"));
    let found: Vec<&str> = names.filter(|name| !is_safe(name)).collect();
    (!found.is_empty()).then(|| ("forbidden sysctls", found.join(", ")))
}

fn host_process(pod: &Judged<'_>) -> Option<Violation> {
    let found = Found::anywhere(pod.spec, &|own| when(own[CONTEXT]["windowsOptions"]["hostProcess"] == true))?;
    Some(("hostProcess", format!("{} must not set securityContext.windowsOptions.hostProcess=true", found.who())))
}

fn escalation(pod: &Judged<'_>) -> Option<Violation> {
    let who = Found::in_containers(pod.spec, &|own| when(own[CONTEXT]["allowPrivilegeEscalation"] != false))?.who();
    Some((
        "allowPrivilegeEscalation != false",
        format!("{who} must set securityContext.allowPrivilegeEscalation=false"),
    ))
}

fn non_root(pod: &Judged<'_>) -> Option<Violation> {
    let change = match Found::anywhere(pod.spec, &|own| when(own[CONTEXT]["runAsNonRoot"] == false)) {
        Some(found) => format!("{} must not set securityContext.runAsNonRoot=false", found.who()),
        None => lacking(pod, "runAsNonRoot")? + "=true",
    };
    Some(("runAsNonRoot != true", change))
}

fn user_zero(pod: &Judged<'_>) -> Option<Violation> {
    let found = Found::anywhere(pod.spec, &|own| when(own[CONTEXT]["runAsUser"] == 0))?;
    Some(("runAsUser=0", format!("{} must not set runAsUser=0", found.who())))
}
