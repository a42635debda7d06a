//! What a run needs from outside: the binary under test, kubectl, the images, a cache for them.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
pub use quorate_lab::programs::{cache_dir, on_path, quorate_binary, repository};

use crate::cluster::path_text;
use quorate_lab::process::run;

/// The demo uses only common commands, so it accepts an older kubectl than the tests do.
const OLDEST_DEMO_KUBECTL_MINOR: u32 = 32;

/// What real containers need.
const RUNTIME_PROGRAMS: [&str; 5] = ["containerd", "ctr", "runc", "nft", "ip"];

/// Everything that comes from outside. Made ready before a lab is entered: from inside it nothing can be fetched.
#[derive(Debug, Clone)]
pub struct Tools {
    pub quorate: PathBuf,
    pub kubectl: PathBuf,
    /// The archives to run, or why no real containers can be had.
    pub images: Result<Vec<PathBuf>, String>,
}

impl Tools {
    pub fn prepare() -> Result<Self> {
        Self::with_kubectl(Client::Kubectl.program()?)
    }

    /// Prefers the user's own kubectl, the only one that an installed package has.
    pub fn for_demo() -> Result<Self> {
        let own = PathBuf::from("kubectl");
        let is_suitable = kubectl_minor(&own).is_some_and(|minor| minor >= OLDEST_DEMO_KUBECTL_MINOR);
        if is_suitable { Self::with_kubectl(own) } else { Self::prepare() }
    }

    pub fn with_kubectl(kubectl: PathBuf) -> Result<Self> {
        let missing = RUNTIME_PROGRAMS.into_iter().find(|program| on_path(Path::new(program)).is_none());
        let images = match missing {
            _ if !nix::unistd::geteuid().is_root() => Err("not root".to_owned()),
            Some(program) => Err(format!("{program} is not installed")),
            None => image_archives().map_err(|error| format!("the images cannot be made: {error:#}")),
        };
        Ok(Self { quorate: quorate_binary()?, kubectl, images })
    }

    /// What to type for a cluster that stays: what starts it, and what asks it for its nodes from the same folder.
    pub fn to_keep_a_cluster(&self) -> Result<[String; 2]> {
        let quorate = std::path::absolute(&self.quorate)?;
        let mut start = format!("{} up --kubeconfig kubeconfig", shell_word(path_text(&quorate)?));
        match &self.images {
            Ok(archives) => {
                let archives: Vec<&str> = archives.iter().map(|path| path_text(path)).collect::<Result<_>>()?;
                start = start + " --image-archives " + &shell_word(&archives.join(","));
            }
            Err(_reason) => start += " --runtime simulated",
        }
        Ok([start, format!("{} --kubeconfig kubeconfig get nodes", shell_word(path_text(&self.kubectl)?))])
    }
}

/// As a shell must be told it.
fn shell_word(text: &str) -> String {
    let is_plain = |character: char| character.is_alphanumeric() || "/._-+,=:@".contains(character);
    if text.chars().all(is_plain) { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// A client that `tests/tool` takes from the PATH, or installs once per cache.
#[derive(Debug, Clone, Copy)]
pub enum Client {
    Kubectl,
    Helm3,
    Helm4,
}

impl Client {
    /// The program, in a folder that hides no other when it is first on the PATH. Call it before entering a lab.
    pub fn program(self) -> Result<PathBuf> {
        let mut command = Command::new(repository().join("tests/tool"));
        command.arg(match self {
            Self::Kubectl => "kubectl",
            Self::Helm3 => "helm-3",
            Self::Helm4 => "helm-4",
        });
        Ok(run(command)?.trim_end().into())
    }
}

fn kubectl_minor(program: &Path) -> Option<u32> {
    let mut command = Command::new(program);
    command.args(["version", "--client", "-o", "json"]);
    let version: serde_json::Value = serde_json::from_str(&run(command).ok()?).ok()?;
    version.pointer("/clientVersion/minor")?.as_str()?.trim_end_matches('+').parse().ok()
}

/// The archives of the images that the examples name, made once per cache.
fn image_archives() -> Result<Vec<PathBuf>> {
    let folder = cache_dir()?.join("images");
    let mut command = Command::new(repository().join("images/build"));
    command.arg(&folder);
    run(command)?;
    Ok(["pause", "probe", "busybox", "nginx"].iter().map(|name| folder.join(format!("{name}.tar"))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_keeps_a_cluster_can_be_typed_as_it_is_told() {
        let tools = Tools {
            quorate: "/my clone/target/release/quorate".into(),
            kubectl: "kubectl".into(),
            images: Ok(vec!["/cache/pause.tar".into(), "/cache/nginx.tar".into()]),
        };
        let start = "'/my clone/target/release/quorate' up --kubeconfig kubeconfig";
        let look = "kubectl --kubeconfig kubeconfig get nodes";
        let images = "--image-archives /cache/pause.tar,/cache/nginx.tar";
        assert_eq!(tools.to_keep_a_cluster().unwrap(), [&format!("{start} {images}"), look]);
        let tools = Tools { images: Err("not root".to_owned()), ..tools };
        assert_eq!(tools.to_keep_a_cluster().unwrap(), [&format!("{start} --runtime simulated"), look]);
        assert_eq!(shell_word("it's"), r"'it'\''s'");
    }
}
