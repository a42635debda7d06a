//! Flags for encryption at rest.

use std::path::PathBuf;

use clap::Args;
use quorate_apiserver_encryption::Settings;
use quorate_raft_store::Sealing;

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct SealFlags {
    /// Encrypt at rest with the first key of this file: one key per line, 32 random bytes in base64. Keep old keys
    /// below it until `quorate status` or the metric store_resealing shows that re-encryption is complete.
    /// Snapshots and the log archive are encrypted too, so keep a copy off the machines.
    #[arg(long, value_name = "FILE")]
    pub seal_key_file: Option<PathBuf>,
    /// Turn encryption at rest off, and decrypt what was encrypted with --seal-key-file or the member's own keys.
    #[arg(long)]
    pub unseal: bool,
}

/// For a member with an API server, which encrypts Secrets with a key of its own by default.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct AtRest {
    #[command(flatten)]
    pub seal: SealFlags,
    /// Encrypt these resources, such as secrets or widgets.example.com [default: secrets, with DATA-DIR/seal.keys; with
    /// --seal-key-file all that is stored].
    #[arg(long, value_name = "RESOURCE", value_delimiter = ',', conflicts_with = "unseal", value_parser = stored_resource)]
    pub seal_resources: Vec<String>,
    /// An EncryptionConfiguration as kube-apiserver reads it, with keys or KMS v2 plugins. They encrypt backups too.
    #[arg(long, value_name = "FILE")]
    pub encryption_provider_config: Option<PathBuf>,
    /// Reload the EncryptionConfiguration when it changes.
    #[arg(long, requires = "encryption_provider_config", num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = clap::ArgAction::Set)]
    pub encryption_provider_config_automatic_reload: bool,
}

impl SealFlags {
    fn settings(&self) -> Settings {
        Settings { key_file: self.seal_key_file.clone(), disabled: self.unseal, ..Settings::default() }
    }

    pub(crate) fn sealing(&self, prefixes: Vec<Vec<u8>>) -> anyhow::Result<Sealing> {
        self.settings().key_file_only(prefixes)
    }
}

impl AtRest {
    pub(crate) fn settings(&self) -> Settings {
        Settings {
            resources: self.seal_resources.clone(),
            provider_config: self.encryption_provider_config.clone(),
            automatic_reload: self.encryption_provider_config_automatic_reload,
            ..self.seal.settings()
        }
    }
}

/// A misspelt name would leave its objects clear. Only a group with a dot may be that of a definition to come.
fn stored_resource(resource: &str) -> Result<String, String> {
    let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
    let rows = quorate_api::resource::table().rows();
    if group.contains('.') || rows.iter().any(|row| !row.legacy && row.group == group && row.plural == plural) {
        return Ok(resource.to_owned());
    }
    Err("nothing is stored by that name: write the plural and the group, as in secrets or deployments.apps".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_resource_is_refused() {
        let names = ["secrets", "deployments.apps", "widgets.example.com", "secret", "deployments", "Secrets"];
        assert_eq!(names.map(|name| stored_resource(name).is_ok()), [true, true, true, false, false, false]);
    }
}
