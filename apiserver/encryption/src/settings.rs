//! What a member is configured to encrypt, and files of keys.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use quorate_apiserver_storage::Home;
use quorate_env::Env;
use quorate_raft_store::{KeySource, SealKey, Sealing};

pub(crate) const FLAG: &str = "--seal-key-file";
pub const CONFIG_FLAG: &str = "--encryption-provider-config";
/// The line above a key that was generated for a joining member. It dies with that machine, so no snapshot may need it.
pub const GENERATED: &str = "# The next line was generated for this member. Put a key of your own above this line.";
/// Where such a member gets its file, in its data directory. Earlier releases did not mark the key.
const HANDED_OVER: &str = "settings/seal-key-file";

#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// Takes the place of the member's own keys.
    pub key_file: Option<PathBuf>,
    /// The keys of files only decrypt.
    pub disabled: bool,
    /// What the keys of files encrypt. Empty means Secrets, or everything with a `key_file`.
    pub resources: Vec<String>,
    /// An `EncryptionConfiguration`.
    pub provider_config: Option<PathBuf>,
    pub automatic_reload: bool,
}

impl Settings {
    /// For a store without an API server. `prefixes` of the store's keys; none stands for all.
    pub fn key_file_only(&self, prefixes: Vec<Vec<u8>>) -> anyhow::Result<Sealing> {
        let Some(path) = &self.key_file else { return Ok(Sealing::default()) };
        let prefixes = match (self.disabled, prefixes) {
            (true, _) => Vec::new(),
            (false, none) if none.is_empty() => vec![Vec::new()],
            (false, some) => some,
        };
        Ok(Sealing::with_keys(read(FLAG, path)?, prefixes))
    }
}

/// The prefix of all objects of a resource, such as `secrets` or `deployments.apps`.
pub(crate) fn prefix(resource: &str) -> Vec<u8> {
    let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
    Home::new(group, plural).range("").0.to_vec()
}

pub(crate) fn secret(env: &Env) -> [u8; 32] {
    let mut secret = [0; 32];
    env.random.fill(&mut secret);
    secret
}

pub(crate) fn check_private(path: &Path) -> anyhow::Result<()> {
    if std::fs::metadata(path)?.permissions().mode() & 0o077 != 0 {
        bail!("others than its owner may use it; run `chmod 600 {}`", path.display());
    }
    Ok(())
}

pub(crate) fn read(called: &str, path: &Path) -> anyhow::Result<Vec<SealKey>> {
    let place = path.display();
    let text = std::fs::read_to_string(path).with_context(|| format!("{called} {place}"))?;
    check_private(path).with_context(|| format!("{called} {place}"))?;
    let lines: Vec<&str> = quorate_api::config_file::without_bom(&text).lines().map(str::trim).collect();
    let is_users_file = called == FLAG && !path.ends_with(HANDED_OVER);

    let keys =
        lines.iter().enumerate().filter(|(_, line)| !line.is_empty() && !line.starts_with('#')).map(|(at, line)| {
            let key = SealKey::parse(line)
                .with_context(|| format!("{called} {place}: line {} is not a valid key", at + 1))?;
            let is_users = is_users_file && lines[..at].last() != Some(&GENERATED);
            Ok(if is_users { key.given_by(KeySource::KeyFile) } else { key })
        });
    let keys: Vec<SealKey> = keys.collect::<anyhow::Result<_>>()?;
    if keys.is_empty() {
        let first = format!("; for a new cluster, make one with `head -c 32 /dev/urandom | base64 > {place}`");
        let first = if called == FLAG { first.as_str() } else { "" };
        bail!("{called} {place}: there is no key in it; restore it, since no new key decrypts the stored data{first}");
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

    fn load(text: &str, mode: u32) -> Result<Sealing, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys");
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        let settings = Settings { key_file: Some(path), ..Settings::default() };
        let sealing = settings.key_file_only(Vec::new());
        sealing.map_err(|error| format!("{error:#}").replace(&directory.path().display().to_string(), ""))
    }

    #[test]
    fn keys_are_read_from_a_file_that_only_its_owner_can_read() {
        let sealing = load(&format!("# new\n{KEY}\n\n"), 0o600).unwrap();
        assert_eq!((sealing.retired.len(), &sealing.rules[0].prefix[..]), (1, &[][..]));
        for (text, mode, refusal) in [
            (KEY, 0o640, "--seal-key-file /keys: others than its owner may use it; run `chmod 600 /keys`"),
            ("#\n", 0o600, "--seal-key-file /keys: there is no key in it; restore it, since no new key"),
            ("\nsecret", 0o600, "--seal-key-file /keys: line 2 is not a valid key: expected 32 random bytes in base64"),
        ] {
            let error = load(text, mode).unwrap_err();
            assert!(error.starts_with(refusal), "{error}");
        }
        assert!(load("#\n", 0o600).unwrap_err().ends_with("make one with `head -c 32 /dev/urandom | base64 > /keys`"));
        assert!(Settings::default().key_file_only(vec!["a".into()]).unwrap().is_empty());
    }

    #[test]
    fn a_generated_key_is_not_one_that_the_user_holds() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("settings")).unwrap();
        let source = |called, name: &str, text: &str| {
            let path = directory.path().join(name);
            quorate_apiserver_pki::write_private(&path, text.as_bytes(), &Env::real()).unwrap();
            quorate_raft_store::Sealer::source(&read(called, &path).unwrap()[0])
        };

        assert_eq!(source(FLAG, "keys", &format!("{KEY}\n{GENERATED}\n{KEY}")), Some(KeySource::KeyFile));
        assert_eq!(source(FLAG, "keys", &format!("{GENERATED}\n{KEY}")), None);
        assert_eq!([source(FLAG, HANDED_OVER, KEY), source("the member's own keys", "seal.keys", KEY)], [None, None]);
    }

    #[test]
    fn resources_are_named_as_kubectl_names_them() {
        assert_eq!(prefix("secrets"), b"local/core/secrets/");
        assert_eq!(prefix("widgets.example.com"), b"local/example.com/widgets/");
    }
}
