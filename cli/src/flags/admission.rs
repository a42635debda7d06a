//! The flags of the built-in admission plugins, by kube-apiserver's names.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use quorate_api::config_file;
use quorate_apiserver_admission::Plugins;
use serde::Deserialize;
use serde_json::Value;

#[derive(Debug, Clone, Args)]
pub(crate) struct AdmissionFlags {
    /// Admission plugins beside upstream's default ones and NodeRestriction: AlwaysDeny, AlwaysPullImages,
    /// DenyServiceExternalIPs, EventRateLimit, ExtendedResourceToleration, ImagePolicyWebhook,
    /// LimitPodHardAntiAffinityTopology, NamespaceAutoProvision, OwnerReferencesPermissionEnforcement, PodNodeSelector,
    /// PodTolerationRestriction, SchedulerName.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub enable_admission_plugins: Vec<String>,
    /// Admission plugins to leave out, such as ServiceAccount.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub disable_admission_plugins: Vec<String>,
    /// An AdmissionConfiguration: the settings of plugins such as PodSecurity, and the credentials for webhooks.
    #[arg(long, value_name = "FILE")]
    pub admission_control_config_file: Option<PathBuf>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Configuration {
    api_version: String,
    kind: String,
    #[serde(default)]
    plugins: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    /// From the folder of the file that names it.
    path: Option<PathBuf>,
    configuration: Option<Value>,
}

impl AdmissionFlags {
    pub(crate) fn plugins(&self, is_hub: bool) -> anyhow::Result<Plugins> {
        // Only a member knows whether the class of a claim's copy can grow.
        let resize = Some("PersistentVolumeClaimResize".to_owned());
        let resize = resize.filter(|name| is_hub && !self.enable_admission_plugins.contains(name));
        let disabled: Vec<_> = self.disable_admission_plugins.iter().cloned().chain(resize).collect();
        let mut plugins = Plugins::choose(&self.enable_admission_plugins, &disabled)?;
        if let Some(path) = &self.admission_control_config_file {
            load(&mut plugins, path, |plugins, document| configure(plugins, path, document))
                .with_context(|| format!("--admission-control-config-file {}", path.display()))?;
        }
        Ok(plugins)
    }
}

/// Applies the file's document to a copy, because a failed attempt is repeated.
fn load(
    plugins: &mut Plugins,
    path: &Path,
    apply: impl Fn(&mut Plugins, Value) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let applied = config_file::load(&std::fs::read_to_string(path)?, |text| {
        let mut copy = plugins.clone();
        apply(&mut copy, config_file::document(text).map_err(anyhow::Error::msg)?).map(|()| copy)
    });
    *plugins = applied.map_err(anyhow::Error::msg)?;
    Ok(())
}

fn configure(plugins: &mut Plugins, file: &Path, document: Value) -> anyhow::Result<()> {
    let Configuration { api_version, kind, plugins: entries } = serde_json::from_value(document)?;
    let is_known = matches!(api_version.as_str(), "apiserver.config.k8s.io/v1" | "apiserver.k8s.io/v1alpha1");
    ensure!(
        is_known && kind == "AdmissionConfiguration",
        "expected an AdmissionConfiguration of apiserver.config.k8s.io/v1"
    );
    for Entry { name, path, configuration } in entries {
        let apply = |plugins: &mut Plugins, given| plugins.configure(&name, given).with_context(|| name.clone());
        match (configuration, path.map(|path| file.with_file_name(path))) {
            (Some(given), _) => apply(plugins, given)?,
            (None, Some(path)) => load(plugins, &path, apply).with_context(|| path.display().to_string())?,
            (None, None) => {}
        }
    }
    Ok(())
}
