//! What is sealed on the disk, and where the keys for it come from: the member's own file, one that a flag names, an
//! `EncryptionConfiguration`, key services. Start at `keyring`; why it is so: docs/decisions/0020.

mod config;
mod data_keys;
mod follow;
mod keyring;
mod kms;
mod metrics;

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Args;
use quorate_apiserver::storage::Home;
use quorate_env::Env;
use quorate_raft_store::{SealKey, Sealing};

pub(crate) use keyring::Keyring;

const FLAG: &str = "--seal-key-file";
pub(crate) const CONFIG_FLAG: &str = "--encryption-provider-config";

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct SealFlags {
    /// Encrypt at rest with the first key of this file: one key per line, 32 random bytes in base64. Keep old keys
    /// below it until `quorate status` or the metric store_resealing shows that re-encryption is complete.
    #[arg(long, value_name = "FILE")]
    pub seal_key_file: Option<PathBuf>,
    /// Turn encryption at rest off, and decrypt what was encrypted with --seal-key-file or the member's own keys.
    #[arg(long)]
    pub unseal: bool,
}

/// Of a member with an API server, which seals Secrets with a key of its own unless it is told otherwise.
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
    /// `prefixes` of the store's keys; none stands for all.
    pub(crate) fn sealing(&self, prefixes: Vec<Vec<u8>>) -> anyhow::Result<Sealing> {
        let Some(path) = &self.seal_key_file else { return Ok(Sealing::default()) };
        let prefixes = match (self.unseal, prefixes) {
            (true, _) => Vec::new(),
            (false, none) if none.is_empty() => vec![Vec::new()],
            (false, some) => some,
        };
        Ok(Sealing::with_keys(read(FLAG, path)?, prefixes))
    }
}

/// The prefix of all objects of a resource, such as `secrets` or `deployments.apps`.
fn prefix(resource: &str) -> Vec<u8> {
    let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
    Home::new(group, plural).range("").0.to_vec()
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

fn secret(env: &Env) -> [u8; 32] {
    let mut secret = [0; 32];
    env.random.fill(&mut secret);
    secret
}

fn check_private(path: &Path) -> anyhow::Result<()> {
    if std::fs::metadata(path)?.permissions().mode() & 0o077 != 0 {
        bail!("others than its owner may use it; run `chmod 600 {}`", path.display());
    }
    Ok(())
}

fn read(called: &str, path: &Path) -> anyhow::Result<Vec<SealKey>> {
    let place = path.display();
    let text = std::fs::read_to_string(path).with_context(|| format!("{called} {place}"))?;
    check_private(path).with_context(|| format!("{called} {place}"))?;
    let lines = crate::flags::yaml_file::without_bom(&text)
        .lines()
        .map(str::trim)
        .enumerate()
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let keys = lines.map(|(number, line)| {
        SealKey::parse(line).with_context(|| format!("{called} {place}: line {} is no key", number + 1))
    });
    let keys: Vec<SealKey> = keys.collect::<anyhow::Result<_>>()?;
    if keys.is_empty() {
        bail!("{called} {place}: there is no key in it; make one with `head -c 32 /dev/urandom | base64 > {place}`");
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

    fn told(text: &str, mode: u32) -> Result<Sealing, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys");
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        let flags = SealFlags { seal_key_file: Some(path), unseal: false };
        let sealing = flags.sealing(Vec::new());
        sealing.map_err(|error| format!("{error:#}").replace(&directory.path().display().to_string(), ""))
    }

    #[test]
    fn keys_are_read_from_a_file_that_only_its_owner_can_read() {
        let sealing = told(&format!("# new\n{KEY}\n\n"), 0o600).unwrap();
        assert_eq!((sealing.retired.len(), &sealing.rules[0].prefix[..]), (1, &[][..]));
        for (text, mode, refusal) in [
            (KEY, 0o640, "--seal-key-file /keys: others than its owner may use it; run `chmod 600 /keys`"),
            ("#\n", 0o600, "--seal-key-file /keys: there is no key in it; make one with `head -c 32"),
            ("\nsecret", 0o600, "--seal-key-file /keys: line 2 is no key: 32 random bytes in base64 are wanted"),
        ] {
            let told = told(text, mode).unwrap_err();
            assert!(told.starts_with(refusal), "{told}");
        }
        assert!(SealFlags::default().sealing(vec!["a".into()]).unwrap().is_empty());
    }

    #[test]
    fn resources_are_named_as_kubectl_names_them() {
        assert_eq!(prefix("secrets"), b"local/core/secrets/");
        assert_eq!(prefix("widgets.example.com"), b"local/example.com/widgets/");
    }

    #[test]
    fn a_misspelt_resource_is_refused() {
        let names = ["secrets", "deployments.apps", "widgets.example.com", "secret", "deployments", "Secrets"];
        assert_eq!(names.map(|name| stored_resource(name).is_ok()), [true, true, true, false, false, false]);
    }
}
