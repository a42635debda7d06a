//! Which images a pod may use without showing that it could pull them: the kubelet's
//! `imagePullCredentialsVerificationPolicy` and `preloadedImagesVerificationAllowlist`.

use super::{DEFAULT_REGISTRY, is_reference, registry_of};

const NAMES: [&str; 4] = ["NeverVerify", "NeverVerifyPreloadedImages", "NeverVerifyAllowlistedImages", "AlwaysVerify"];

/// The default is the kubelet's, `NeverVerifyPreloadedImages`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VerificationPolicy(Exempt);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Exempt {
    All,
    #[default]
    Preloaded,
    /// Repositories, and prefixes that end with `/`.
    Listed(Vec<String>),
}

impl VerificationPolicy {
    /// From the values of the two flags. The error names the flag to change.
    pub fn new(name: Option<&str>, allowlist: &[String]) -> Result<Self, String> {
        const POLICY: &str = "--image-pull-credentials-verification-policy";
        const ALLOWLIST: &str = "--preloaded-images-verification-allowlist";
        let exempt = match name {
            Some("NeverVerifyAllowlistedImages") => {
                let patterns = allowlist.iter().map(|text| pattern(text).map_err(|why| format!("{ALLOWLIST}: {why}")));
                return Ok(Self(Exempt::Listed(patterns.collect::<Result<_, _>>()?)));
            }
            Some("NeverVerify") => Exempt::All,
            Some("NeverVerifyPreloadedImages") | None => Exempt::Preloaded,
            Some("AlwaysVerify") => Exempt::Listed(Vec::new()),
            Some(other) => return Err(format!("{POLICY}: unknown policy {other:?}; use one of {}", NAMES.join(", "))),
        };
        if allowlist.is_empty() {
            return Ok(Self(exempt));
        }
        Err(format!("{ALLOWLIST} needs {POLICY} NeverVerifyAllowlistedImages"))
    }

    /// `is_private` if the image came to the node by a pod's pull secret.
    pub(super) fn exempts(&self, repository: &str, is_private: bool) -> bool {
        match &self.0 {
            Exempt::All => true,
            Exempt::Preloaded => !is_private,
            Exempt::Listed(patterns) => {
                patterns.iter().any(|own| own == repository || (own.ends_with('/') && repository.starts_with(own)))
            }
        }
    }
}

fn pattern(text: &str) -> Result<String, String> {
    let prefix = text.strip_suffix('*').filter(|prefix| prefix.ends_with('/'));
    // A prefix is valid if a repository below it is.
    let name = prefix.map_or_else(|| text.to_owned(), |prefix| format!("{prefix}any/image"));
    if is_reference(&name) && !name.contains(['*', ' ']) && repository(&name) == name {
        return Ok(prefix.unwrap_or(text).to_owned());
    }
    Err(format!(
        "invalid pattern {text:?}: expected a repository with its registry and without tag or digest, or a prefix \
         (examples: docker.io/library/nginx, registry.example/team/*)"
    ))
}

/// An image's name with its registry, and without tag or digest.
pub(super) fn repository(image: &str) -> String {
    let name = image.split('@').next().unwrap_or_default();
    let name = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(name, _)| name);
    let registry = registry_of(name);
    let path = name.strip_prefix(registry).and_then(|rest| rest.strip_prefix('/')).unwrap_or(name);
    match (DEFAULT_REGISTRY.contains(&registry), path.contains('/')) {
        (true, false) => format!("docker.io/library/{path}"),
        (true, true) => format!("docker.io/{path}"),
        (false, _) => format!("{registry}/{path}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repository_has_one_spelling() {
        for name in ["nginx", "nginx:1", "library/nginx@sha256:ab", "index.docker.io/nginx:1@sha256:ab"] {
            assert_eq!(repository(name), "docker.io/library/nginx", "{name}");
        }
        assert_eq!(["r.example:5000/a", "r.example:5000/a:1"].map(repository), ["r.example:5000/a"; 2]);
    }

    #[test]
    fn each_policy_exempts_its_images() {
        let images = [("r.example/a", false), ("r.example/ab", true), ("r.example/team/a", true)];
        let listed = ["r.example/a".to_owned(), "r.example/team/*".to_owned()];
        let expected = [[true, true, true], [true, false, false], [true, false, true], [false, false, false]];
        for (name, expected) in NAMES.into_iter().zip(expected) {
            let policy = VerificationPolicy::new(Some(name), if name == NAMES[2] { &listed } else { &[] }).unwrap();
            assert_eq!(images.map(|(name, is_private)| policy.exempts(name, is_private)), expected, "{name}");
        }
    }

    #[test]
    fn settings_without_effect_are_refused() {
        for bad in ["", "nginx", "r.example/a:1", "r.example/a*", "*.example/*", "/*", "team/*", " r.example/a"] {
            assert!(VerificationPolicy::new(Some(NAMES[2]), &[bad.to_owned()]).is_err(), "{bad}");
        }
        assert!(VerificationPolicy::new(None, &["r.example/a".to_owned()]).is_err());
        assert!(VerificationPolicy::new(Some("Always"), &[]).is_err());
    }
}
