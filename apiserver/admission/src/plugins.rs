//! Which plugins are on, and what an `AdmissionConfiguration` tells them.

use std::path::PathBuf;

use quorate_apiserver_auth::access::drop_nulls;
use quorate_apiserver_outbound::{ConfigError, Credentials};
use serde::Deserialize;
use serde_json::Value;

use super::pod_security::policy::Settings;
use super::{event_rate, image_policy, node_selector, toleration_restriction};
use crate::quota::evaluator::Limited;

macro_rules! plugins {
    (on: $($on:ident)+; off: $($off:ident)+) => {
        /// By upstream's names.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Plugin { $($on,)+ $($off,)+ }

        const ALL: &[(&str, Plugin, bool)] =
            &[$((stringify!($on), Plugin::$on, true),)+ $((stringify!($off), Plugin::$off, false),)+];
    };
}

plugins! {
    on: NamespaceLifecycle LimitRanger ServiceAccount NodeRestriction TaintNodesByCondition PodSecurity Priority
        DefaultTolerationSeconds DefaultStorageClass StorageObjectInUseProtection PersistentVolumeClaimResize RuntimeClass
        CertificateApproval CertificateSigning ClusterTrustBundleAttest CertificateSubjectRestriction DefaultIngressClass
        PodTopologyLabels NodeDeclaredFeatureValidator PodResizeValidator MutatingAdmissionPolicy MutatingAdmissionWebhook
        ValidatingAdmissionPolicy ValidatingAdmissionWebhook ResourceQuota PodGroupProtection;
    off: LimitPodHardAntiAffinityTopology AlwaysPullImages ExtendedResourceToleration DenyServiceExternalIPs AlwaysDeny
        EventRateLimit ImagePolicyWebhook NamespaceAutoProvision OwnerReferencesPermissionEnforcement PodNodeSelector
        PodTolerationRestriction SchedulerName
}

impl Plugin {
    pub(super) const COUNT: usize = ALL.len();

    pub(super) fn name(self) -> &'static str {
        ALL[self as usize].0
    }
}

/// On or off, these change nothing: the second is part of NamespaceLifecycle.
const WITHOUT_EFFECT: [&str; 2] = ["AlwaysAdmit", "NamespaceExists"];

#[derive(Debug, thiserror::Error)]
pub enum PluginError {
    #[error("admission plugin {0:?} is unknown; there are {all}", all = names())]
    Unknown(String),
    #[error("admission plugin {0} needs its entry in --admission-control-config-file")]
    Unconfigured(&'static str),
    #[error("admission plugin {0} is both enabled and disabled")]
    Both(String),
    #[error("NamespaceLifecycle cannot be disabled: a living namespace is a condition of every create's transaction")]
    Indispensable,
    #[error("admission plugin {0} takes no configuration")]
    Unconfigurable(String),
    #[error("expected a configuration of kind {0}")]
    Kind(&'static str),
    #[error(transparent)]
    Configuration(#[from] serde_json::Error),
    #[error(transparent)]
    Kubeconfig(#[from] ConfigError),
    #[error("{0}")]
    Invalid(String),
}

fn names() -> String {
    ALL.iter().map(|(name, ..)| *name).collect::<Vec<_>>().join(", ")
}

/// See the module. By default upstream's are on, and NodeRestriction.
#[derive(Clone, Debug)]
pub struct Plugins {
    on: Vec<bool>,
    pub(super) pod_security: Settings,
    pub limited: Vec<Limited>,
    pub(super) shown_to_mutating: Credentials,
    pub(super) shown_to_validating: Credentials,
    pub(super) event_rate: event_rate::Settings,
    pub(super) image_policy: Option<image_policy::Settings>,
    pub(super) node_selector: node_selector::Settings,
    pub(crate) tolerations: toleration_restriction::Settings,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct WebhookConfiguration {
    kube_config_file: PathBuf,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct QuotaConfiguration {
    limited_resources: Vec<Limited>,
}

impl Default for Plugins {
    fn default() -> Self {
        Self {
            on: ALL.iter().map(|(.., on)| *on).collect(),
            pod_security: Settings::default(),
            limited: Vec::new(),
            shown_to_mutating: Credentials::default(),
            shown_to_validating: Credentials::default(),
            event_rate: event_rate::Settings::default(),
            image_policy: None,
            node_selector: node_selector::Settings::default(),
            tolerations: toleration_restriction::Settings::default(),
        }
    }
}

impl Plugins {
    pub fn choose(enabled: &[String], disabled: &[String]) -> Result<Self, PluginError> {
        let mut plugins = Self::default();
        for name in enabled.iter().chain(disabled).filter(|name| !name.is_empty()) {
            let on = enabled.contains(name);
            match find(name)? {
                _ if on && disabled.contains(name) => return Err(PluginError::Both(name.clone())),
                Some(Plugin::NamespaceLifecycle) if !on => return Err(PluginError::Indispensable),
                Some(plugin) => plugins.on[plugin as usize] = on,
                None => {}
            }
        }
        Ok(plugins)
    }

    /// One entry of an `AdmissionConfiguration`. That of a plugin that is off is not looked at.
    pub fn configure(&mut self, name: &str, mut configuration: Value) -> Result<(), PluginError> {
        let Some(plugin) = find(name)?.filter(|plugin| self.is_on(*plugin)) else { return Ok(()) };
        let kinds: &[&str] = match plugin {
            Plugin::PodSecurity => &["PodSecurityConfiguration"],
            Plugin::ResourceQuota => &["ResourceQuotaConfiguration"],
            Plugin::MutatingAdmissionWebhook | Plugin::ValidatingAdmissionWebhook => {
                &["WebhookAdmissionConfiguration", "WebhookAdmission"]
            }
            Plugin::EventRateLimit | Plugin::PodTolerationRestriction => &["Configuration"],
            _ => &[],
        };
        if let Some(kind) = kinds.first().filter(|_| kinds.iter().all(|kind| configuration["kind"] != *kind)) {
            return Err(PluginError::Kind(kind));
        }
        if let Some(fields) = configuration.as_object_mut() {
            fields.retain(|field, _| field != "kind" && field != "apiVersion");
        }
        drop_nulls(&mut configuration);
        match plugin {
            Plugin::PodSecurity => self.pod_security = Settings::deserialize(&configuration)?,
            Plugin::ResourceQuota => self.limited = QuotaConfiguration::deserialize(&configuration)?.limited_resources,
            Plugin::MutatingAdmissionWebhook => self.shown_to_mutating = credentials(&configuration)?,
            Plugin::ValidatingAdmissionWebhook => self.shown_to_validating = credentials(&configuration)?,
            Plugin::EventRateLimit => self.event_rate = Deserialize::deserialize(&configuration)?,
            Plugin::ImagePolicyWebhook => self.image_policy = Deserialize::deserialize(&configuration["imagePolicy"])?,
            Plugin::PodNodeSelector => self.node_selector = Deserialize::deserialize(&configuration)?,
            Plugin::PodTolerationRestriction => {
                self.tolerations = Deserialize::deserialize(&configuration)?;
                if let Some(fault) = self.tolerations.first_fault() {
                    return Err(PluginError::Invalid(fault.to_string()));
                }
            }
            _ => return Err(PluginError::Unconfigurable(name.to_owned())),
        }
        Ok(())
    }

    /// Some have no defaults, and would let everything in.
    pub(super) fn check_complete(&self) -> Result<(), PluginError> {
        let lacks = [
            (Plugin::EventRateLimit, self.event_rate.limits.is_empty()),
            (Plugin::ImagePolicyWebhook, self.image_policy.is_none()),
        ];
        let lacking = lacks.into_iter().find(|(plugin, lacks)| *lacks && self.is_on(*plugin));
        lacking.map_or(Ok(()), |(plugin, _)| Err(PluginError::Unconfigured(plugin.name())))
    }

    pub fn is_on(&self, plugin: Plugin) -> bool {
        self.on[plugin as usize]
    }
}

fn credentials(configuration: &Value) -> Result<Credentials, PluginError> {
    match WebhookConfiguration::deserialize(configuration)?.kube_config_file {
        file if file.as_os_str().is_empty() => Ok(Credentials::default()),
        file if file.is_absolute() => Ok(Credentials::read(&file)?),
        _ => Err(PluginError::Invalid("kubeConfigFile must be an absolute path".to_owned())),
    }
}

/// None for a name that only upstream has code for.
fn find(name: &str) -> Result<Option<Plugin>, PluginError> {
    match ALL.iter().find(|(own, ..)| *own == name) {
        Some((_, plugin, _)) => Ok(Some(*plugin)),
        None if WITHOUT_EFFECT.contains(&name) => Ok(None),
        None => Err(PluginError::Unknown(name.to_owned())),
    }
}

impl super::AdmissionRequest<'_> {
    pub(super) fn plugins(&self) -> &Plugins {
        &self.admission().settings.plugins
    }

    /// Whether the plugin is on.
    pub(crate) fn meets(&self, plugin: Plugin) -> bool {
        self.plugins().is_on(plugin)
    }
}
