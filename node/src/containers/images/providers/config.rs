//! The kubelet's `CredentialProviderConfig`: one file, or a directory of them.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_api::{config_file, duration};
use serde::Deserialize;
use serde_json::Value;

const KIND: &str = "CredentialProviderConfig";
const CONFIG_GROUP: &str = "kubelet.config.k8s.io/";
const EXEC_GROUP: &str = "credentialprovider.kubelet.k8s.io/";
const VERSIONS: [&str; 3] = ["v1", "v1beta1", "v1alpha1"];
const EXTENSIONS: [&str; 3] = ["json", "yaml", "yml"];

/// A program that the node runs to get the credentials of some registries.
#[derive(Clone)]
pub struct CredentialProvider {
    pub(super) spec: Spec,
    pub(super) program: PathBuf,
    pub(super) cache_duration: Duration,
}

impl std::fmt::Debug for CredentialProvider {
    /// Its arguments and variables may hold secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CredentialProvider").field("program", &self.program).finish_non_exhaustive()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct File {
    api_version: String,
    kind: String,
    providers: Vec<Value>,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Spec {
    pub name: String,
    pub api_version: String,
    pub match_images: Vec<String>,
    default_cache_duration: String,
    pub args: Option<Vec<String>>,
    pub env: Option<Vec<Variable>>,
    pub token_attributes: Option<TokenAttributes>,
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Variable {
    pub name: String,
    #[serde(default)]
    pub value: String,
}

/// The provider gets a token of the pod's service account.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct TokenAttributes {
    pub service_account_token_audience: String,
    pub cache_type: CacheType,
    pub require_service_account: bool,
    #[serde(default)]
    pub required_service_account_annotation_keys: Vec<String>,
    #[serde(default)]
    pub optional_service_account_annotation_keys: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
pub(super) enum CacheType {
    Token,
    ServiceAccount,
}

impl CredentialProvider {
    /// Reads the providers of a file or a directory, and checks that their programs are in `bin_dir`.
    pub fn load(config: &Path, bin_dir: &Path) -> Result<Vec<Self>, String> {
        let (mut providers, mut names) = (Vec::new(), BTreeSet::new());
        for file in files(config).map_err(|error| format!("{}: {error}", config.display()))? {
            let in_file = |why: String| format!("{}: {why}", file.display());
            let text = std::fs::read_to_string(&file).map_err(|error| in_file(error.to_string()))?;
            for spec in config_file::load(&text, parse).map_err(in_file)? {
                let name = spec.name.clone();
                if !names.insert(name.clone()) {
                    return Err(in_file(format!("the provider {name:?} is configured twice")));
                }
                providers.push(Self::new(spec, bin_dir).map_err(|why| in_file(format!("provider {name:?}: {why}")))?);
            }
        }
        if providers.is_empty() {
            return Err(format!("{}: no provider is configured", config.display()));
        }
        Ok(providers)
    }

    fn new(spec: Spec, bin_dir: &Path) -> Result<Self, String> {
        if spec.name.contains(['/', ' ']) || matches!(spec.name.as_str(), "" | "." | "..") {
            return Err("the name must be that of a program, without slashes or spaces".to_owned());
        }
        let version = check_version(&spec.api_version, EXEC_GROUP)?;
        if spec.match_images.is_empty() || spec.match_images.iter().any(|image| image.is_empty() || image.contains(' '))
        {
            return Err("matchImages needs patterns such as registry.example or *.example:5000/team".to_owned());
        }
        let nanoseconds = duration::nanoseconds(&spec.default_cache_duration).ok();
        let cache_duration = nanoseconds.and_then(|count| u64::try_from(count).ok()).map(Duration::from_nanos);
        let cache_duration = cache_duration.ok_or("invalid defaultCacheDuration (examples: 0s, 10m, 12h)")?;
        if let Some(token) = &spec.token_attributes {
            token.check(version).map_err(|why| format!("tokenAttributes: {why}"))?;
        }
        let program = std::path::absolute(bin_dir.join(&spec.name)).map_err(|error| error.to_string())?;
        if !program.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0) {
            return Err(format!("{} is not an executable file; install the program there", program.display()));
        }
        Ok(Self { spec, program, cache_duration })
    }
}

impl TokenAttributes {
    fn check(&self, version: &str) -> Result<(), &'static str> {
        let required = &self.required_service_account_annotation_keys;
        if version != VERSIONS[0] {
            Err("they need apiVersion credentialprovider.kubelet.k8s.io/v1")
        } else if self.service_account_token_audience.is_empty() {
            Err("serviceAccountTokenAudience is empty")
        } else if !self.require_service_account && !required.is_empty() {
            Err("requiredServiceAccountAnnotationKeys need requireServiceAccount: true")
        } else if self.optional_service_account_annotation_keys.iter().any(|key| required.contains(key)) {
            Err("an annotation key cannot be both required and optional")
        } else {
            Ok(())
        }
    }
}

fn files(config: &Path) -> std::io::Result<Vec<PathBuf>> {
    if !config.metadata()?.is_dir() {
        return Ok(vec![config.to_owned()]);
    }
    let mut files = std::fs::read_dir(config)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    files.retain(|file| !file.is_dir() && file.extension().is_some_and(|own| EXTENSIONS.iter().any(|one| own == *one)));
    files.sort();
    Ok(files)
}

fn parse(text: &str) -> Result<Vec<Spec>, String> {
    let document = config_file::document(text)?;
    if !document.is_object() {
        return Err(format!("expected a {KIND} with apiVersion, kind and providers"));
    }
    let file: File = serde_json::from_value(document).map_err(|error| error.to_string())?;
    if file.kind != KIND {
        return Err(format!("expected kind {KIND}, not {:?}", file.kind));
    }
    check_version(&file.api_version, CONFIG_GROUP)?;
    let spec = |(index, provider): (usize, Value)| {
        serde_json::from_value(provider).map_err(|error| format!("providers[{index}]: {error}"))
    };
    file.providers.into_iter().enumerate().map(spec).collect()
}

fn check_version<'a>(api_version: &'a str, group: &str) -> Result<&'a str, String> {
    let version = api_version.strip_prefix(group).filter(|version| VERSIONS.contains(version));
    version.ok_or_else(|| format!("unknown apiVersion {api_version:?}; use {group}{}", VERSIONS[0]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = "apiVersion: kubelet.config.k8s.io/v1\nkind: CredentialProviderConfig\nproviders:\n\
        - name: sh\n  apiVersion: credentialprovider.kubelet.k8s.io/v1\n  matchImages: ['*.example']\n  \
        defaultCacheDuration: 10m\n  env: [{name: PORT, value: '80'}]\n";

    fn load(files: &[(&str, &str)]) -> Result<Vec<CredentialProvider>, String> {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in files {
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        CredentialProvider::load(directory.path(), Path::new("/bin"))
    }

    #[test]
    fn a_directory_is_read_in_order_and_other_files_are_left_alone() {
        let windows = format!("\u{feff}{}", CONFIG.replace("name: sh", "name: cat").replace('\n', "\r\n"));
        let providers = load(&[("b.yaml", CONFIG), ("a.yml", &windows), ("a.yml.bak", "{")]).unwrap();
        assert_eq!(providers.iter().map(|one| one.spec.name.as_str()).collect::<Vec<_>>(), ["cat", "sh"]);
        assert_eq!(providers[1].cache_duration, Duration::from_mins(10));
        assert!(load(&[("a.yaml", CONFIG), ("b.yaml", CONFIG)]).unwrap_err().ends_with("\"sh\" is configured twice"));
        assert!(load(&[]).unwrap_err().ends_with("no provider is configured"));
    }

    #[test]
    fn mistakes_are_named() {
        for (right, wrong, refusal) in [
            ("name: sh", "name: ../bin/sh", "without slashes"),
            ("name: sh", "name: absent", "/bin/absent is not an executable file"),
            ("matchImages", "matchImage", "providers[0]: unknown field `matchImage`"),
            ("['*.example']", "[]", "matchImages needs patterns"),
            ("10m", "-1s", "invalid defaultCacheDuration"),
            ("'80'", "80", "put the value in quotes"),
            ("kubelet.k8s.io/v1", "kubelet.k8s.io/v2", "use credentialprovider.kubelet.k8s.io/v1"),
            ("kind: Cred", "kind: NoCred", "expected kind CredentialProviderConfig"),
        ] {
            let error = load(&[("a.yaml", &CONFIG.replace(right, wrong))]).unwrap_err();
            assert!(error.contains("a.yaml: ") && error.contains(refusal), "{wrong}: {error}");
        }
    }
}
