//! Users, capabilities, namespaces and profiles of a pod's containers.

use std::collections::BTreeMap;
use std::path::Path;

use k8s_openapi::api::core::v1::{
    AppArmorProfile, Container as ContainerSpec, Pod, PodSecurityContext, SELinuxOptions, SeccompProfile,
};

use crate::pod_spec::expansion::TooLong;
use crate::pod_spec::host_network;
use crate::proto::{
    Capability, Int64Value, LinuxContainerSecurityContext, LinuxSandboxSecurityContext, NamespaceMode, NamespaceOption,
    SeLinuxOption, SecurityProfile, SupplementalGroupsPolicy, UserNamespace, security_profile::ProfileType,
};
use crate::runtime::Image;

/// Parts of `/proc` and `/sys` that tell of, or reach into, the host: hidden from containers.
const MASKED_PATHS: [&str; 12] = [
    "/proc/asound",
    "/proc/acpi",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
];
const READONLY_PATHS: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// The specification cannot be turned into a container, as it stands.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum ConfigError {
    #[error("container has runAsNonRoot and image will run as root (pod: \"{pod}\", container: {container})")]
    RunsAsRoot { pod: String, container: String },
    #[error("container's runAsUser breaks non-root policy (pod: \"{pod}\", container: {container})")]
    UserIsRoot { pod: String, container: String },
    #[error(
        "container has runAsNonRoot and image has non-numeric user ({user}), cannot verify user is non-root (pod: \"{pod}\", container: {container})"
    )]
    UnknownUser { user: String, pod: String, container: String },
    #[error(
        "container has runAsNonRoot and image has an invalid user id ({user}). (Must be 1-(2147483647)): must be between 0 and 2147483647, inclusive (pod: \"{pod}\", container: {container})"
    )]
    InvalidUser { user: i64, pod: String, container: String },
    #[error("can't set `spec.hostUsers: false`, runtime does not support user namespaces")]
    NoUserNamespace,
    #[error(transparent)]
    TooLong(#[from] TooLong),
}

fn pod_context(pod: &Pod) -> PodSecurityContext {
    pod.spec.as_ref().and_then(|spec| spec.security_context.clone()).unwrap_or_default()
}

fn namespaces(pod: &Pod) -> NamespaceOption {
    let spec = crate::pod_spec::spec(pod);
    let node_or =
        |host: Option<bool>, other: NamespaceMode| if host == Some(true) { NamespaceMode::Node } else { other };
    // The interface's own default would share one process namespace with the sandbox.
    let own_pid =
        if spec.share_process_namespace == Some(true) { NamespaceMode::Pod } else { NamespaceMode::Container };
    let mut options = NamespaceOption::default();
    options.set_network(node_or(Some(host_network(pod)), NamespaceMode::Pod));
    options.set_pid(node_or(spec.host_pid, own_pid));
    options.set_ipc(node_or(spec.host_ipc, NamespaceMode::Pod));
    options
}

pub(in crate::pod) fn wants_strict_groups(pod: &Pod) -> bool {
    let context = pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref());
    context.is_some_and(|context| context.supplemental_groups_policy.as_deref() == Some("Strict"))
}

fn groups_policy(pod: &Pod) -> i32 {
    if wants_strict_groups(pod) { SupplementalGroupsPolicy::Strict } else { SupplementalGroupsPolicy::Merge }.into()
}

pub(super) fn sandbox(pod: &Pod, users: Option<UserNamespace>) -> Result<LinuxSandboxSecurityContext, ConfigError> {
    if super::user_namespace::is_wanted(pod) && users.is_none() {
        return Err(ConfigError::NoUserNamespace);
    }
    let context = pod_context(pod);
    let privileged = crate::pod_spec::containers(pod).iter().any(|(_, container)| {
        container.security_context.as_ref().and_then(|context| context.privileged).unwrap_or(false)
    });
    Ok(LinuxSandboxSecurityContext {
        namespace_options: Some(NamespaceOption { userns_options: users, ..namespaces(pod) }),
        run_as_user: context.run_as_user.map(|value| Int64Value { value }),
        run_as_group: context.run_as_user.and(context.run_as_group).map(|value| Int64Value { value }),
        supplemental_groups: groups(&context),
        supplemental_groups_policy: groups_policy(pod),
        privileged,
        selinux_options: context.se_linux_options.as_ref().map(selinux),
        seccomp: Some(profile(Some(ProfileType::RuntimeDefault), None)),
        ..Default::default()
    })
}

pub(super) fn sysctls(pod: &Pod) -> BTreeMap<String, String> {
    pod_context(pod).sysctls.into_iter().flatten().map(|sysctl| (sysctl.name, sysctl.value)).collect()
}

fn groups(context: &PodSecurityContext) -> Vec<i64> {
    let mut groups = context.supplemental_groups.clone().unwrap_or_default();
    groups.extend(context.fs_group);
    groups
}

fn profile(kind: Option<ProfileType>, reference: Option<String>) -> SecurityProfile {
    let mut profile = SecurityProfile { localhost_ref: reference.unwrap_or_default(), ..Default::default() };
    profile.set_profile_type(kind.unwrap_or(ProfileType::Unconfined));
    profile
}

fn selinux(options: &SELinuxOptions) -> SeLinuxOption {
    SeLinuxOption {
        user: options.user.clone().unwrap_or_default(),
        role: options.role.clone().unwrap_or_default(),
        r#type: options.type_.clone().unwrap_or_default(),
        level: options.level.clone().unwrap_or_default(),
    }
}

/// Where none is asked for the runtime chooses.
fn apparmor(own: Option<&AppArmorProfile>, of_pod: Option<&AppArmorProfile>) -> Option<SecurityProfile> {
    let chosen = own.or(of_pod)?;
    Some(match chosen.type_.as_str() {
        "RuntimeDefault" => profile(Some(ProfileType::RuntimeDefault), None),
        "Localhost" => profile(Some(ProfileType::Localhost), chosen.localhost_profile.clone()),
        _ => profile(None, None),
    })
}

/// Profiles of the node's own lie below `profiles`.
fn seccomp(own: Option<&SeccompProfile>, of_pod: Option<&SeccompProfile>, profiles: &Path) -> SecurityProfile {
    let Some(chosen) = own.or(of_pod) else { return profile(None, None) };
    match chosen.type_.as_str() {
        "RuntimeDefault" => profile(Some(ProfileType::RuntimeDefault), None),
        "Localhost" => {
            let path = profiles.join(chosen.localhost_profile.as_deref().unwrap_or_default());
            profile(Some(ProfileType::Localhost), Some(path.display().to_string()))
        }
        _ => profile(None, None),
    }
}

pub(super) fn container(
    pod: &Pod,
    container: &ContainerSpec,
    image: &Image,
    profiles: &Path,
) -> Result<LinuxContainerSecurityContext, ConfigError> {
    let of_pod = pod_context(pod);
    let own = container.security_context.clone().unwrap_or_default();
    let user = own.run_as_user.or(of_pod.run_as_user);
    if own.run_as_non_root.or(of_pod.run_as_non_root) == Some(true) {
        not_root(pod, container, user, image)?;
    }
    let privileged = own.privileged.unwrap_or(false);
    let unmasked = privileged || own.proc_mount.as_deref() == Some("Unmasked");
    let paths =
        |paths: &[&str]| if unmasked { Vec::new() } else { paths.iter().map(|path| (*path).to_owned()).collect() };
    let group = own.run_as_group.or(of_pod.run_as_group);
    // A group alone is refused by the interface: the image's own user is made explicit then.
    let user_value = user.or(image.uid).or_else(|| (group.is_some() && image.username.is_empty()).then_some(0));
    let named = if user_value.is_none() { image.username.clone() } else { String::new() };
    Ok(LinuxContainerSecurityContext {
        capabilities: own.capabilities.map(|capabilities| Capability {
            add_capabilities: capabilities.add.unwrap_or_default(),
            drop_capabilities: capabilities.drop.unwrap_or_default(),
            ..Default::default()
        }),
        privileged,
        namespace_options: Some(namespaces(pod)),
        run_as_user: user_value.map(|value| Int64Value { value }),
        run_as_username: named,
        run_as_group: group.map(|value| Int64Value { value }),
        readonly_rootfs: own.read_only_root_filesystem.unwrap_or(false),
        supplemental_groups: groups(&of_pod),
        supplemental_groups_policy: groups_policy(pod),
        no_new_privs: !privileged && own.allow_privilege_escalation == Some(false),
        masked_paths: paths(&MASKED_PATHS),
        readonly_paths: paths(&READONLY_PATHS),
        seccomp: Some(if privileged {
            profile(None, None)
        } else {
            seccomp(own.seccomp_profile.as_ref(), of_pod.seccomp_profile.as_ref(), profiles)
        }),
        apparmor: apparmor(own.app_armor_profile.as_ref(), of_pod.app_armor_profile.as_ref()),
        selinux_options: own.se_linux_options.as_ref().or(of_pod.se_linux_options.as_ref()).map(selinux),
    })
}

fn not_root(pod: &Pod, container: &ContainerSpec, user: Option<i64>, image: &Image) -> Result<(), ConfigError> {
    let described = crate::pod_spec::PodKey::of(pod).described();
    let name = container.name.clone();
    match (user, image.uid) {
        (Some(0), _) => Err(ConfigError::UserIsRoot { pod: described, container: name }),
        (Some(_), _) => Ok(()),
        (None, Some(0)) => Err(ConfigError::RunsAsRoot { pod: described, container: name }),
        // Runtimes cut it to 32 bits, which may leave 0.
        (None, Some(user)) if !(1..=i64::from(i32::MAX)).contains(&user) => {
            Err(ConfigError::InvalidUser { user, pod: described, container: name })
        }
        (None, Some(_)) => Ok(()),
        (None, None) if image.username.is_empty() => Err(ConfigError::RunsAsRoot { pod: described, container: name }),
        (None, None) => Err(ConfigError::UnknownUser { user: image.username.clone(), pod: described, container: name }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn user(context: Value, uid: Option<i64>, name: &str) -> Result<(Option<i64>, String), ConfigError> {
        let spec: ContainerSpec = from_value(json!({"name": "c", "securityContext": context})).unwrap();
        let image = Image { uid, username: name.to_owned(), ..Image::default() };
        let made = container(&Pod::default(), &spec, &image, Path::new("/"))?;
        Ok((made.run_as_user.map(|user| user.value), made.run_as_username))
    }

    #[test]
    fn a_user_that_wraps_to_root_is_refused() {
        let of = |uid| user(json!({"runAsNonRoot": true}), Some(uid), "");
        assert_eq!(of(7), Ok((Some(7), String::new())));
        for uid in [1 << 32, -(1 << 32)] {
            assert!(matches!(of(uid), Err(ConfigError::InvalidUser { .. })), "{uid}");
        }
    }

    #[test]
    fn a_containers_selinux_options_replace_the_pods() {
        let pod: Pod = from_value(json!({"spec": {
            "securityContext": {"seLinuxOptions": {"user": "u", "role": "r", "type": "t", "level": "s0:c1"}},
            "containers": [{"name": "a"}, {"name": "b", "securityContext": {"seLinuxOptions": {"type": "spc_t"}}}],
        }}))
        .unwrap();
        let label =
            |options: Option<SeLinuxOption>| options.map(|it| [it.user, it.role, it.r#type, it.level].join(":"));
        let of_container = |index: usize| {
            let spec = &crate::pod_spec::spec(&pod).containers[index];
            label(container(&pod, spec, &Image::default(), Path::new("/")).unwrap().selinux_options)
        };

        assert_eq!(label(sandbox(&pod, None).unwrap().selinux_options).unwrap(), "u:r:t:s0:c1");
        assert_eq!([0, 1].map(|index| of_container(index).unwrap()), ["u:r:t:s0:c1", "::spc_t:"]);
        assert_eq!(sandbox(&Pod::default(), None).unwrap().selinux_options, None);
    }

    #[test]
    fn a_group_alone_leaves_the_user_of_the_image() {
        assert_eq!(user(json!({"runAsGroup": 5}), None, "web"), Ok((None, "web".to_owned())));
        assert_eq!(user(json!({"runAsGroup": 5}), Some(7), ""), Ok((Some(7), String::new())));
        assert_eq!(user(json!({"runAsGroup": 5}), None, ""), Ok((Some(0), String::new())));
    }
}
