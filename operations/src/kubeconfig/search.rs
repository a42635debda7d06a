//! Finds a command's kubeconfig, and merges several files as kubectl does.

use std::ffi::OsStr;
use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use kube::config::Kubeconfig;

/// The files to read, of which the first to define a name wins.
#[derive(Debug)]
pub struct Files(Vec<PathBuf>);

impl Files {
    pub fn one(path: &Path) -> Self {
        Self(vec![path.to_owned()])
    }

    /// From the value of `KUBECONFIG`. Files that do not exist are left out, unless none does.
    pub fn listed(variable: &OsStr) -> Self {
        let present: Vec<PathBuf> = std::env::split_paths(variable).filter(|path| !is_absent(path)).collect();

        // A file's own name may have a colon.
        if present.is_empty() || Path::new(variable).exists() { Self::one(Path::new(variable)) } else { Self(present) }
    }

    /// The data directory's file, else kubectl's. One that cannot be read is an error, not a reason to ask another cluster.
    pub fn by_default(data_dir: &Path, home: Option<&Path>) -> Self {
        let own = data_dir.join("kubeconfig");
        let kubectls = home.map(|home| home.join(".kube/config")).filter(|path| is_absent(&own) && path.exists());

        Self(vec![kubectls.unwrap_or(own)])
    }

    /// `context` becomes the current one.
    pub fn load(&self, context: Option<&str>) -> anyhow::Result<Kubeconfig> {
        let mut merged = Kubeconfig::default();
        for path in &self.0 {
            let hint = || format!("{}: name the cluster's kubeconfig with --kubeconfig", path.display());

            // From an absolute path, the files that it names become absolute too.
            let mut file = super::load(&std::path::absolute(path)?).with_context(hint)?;
            file.current_context = file.current_context.filter(|name| !name.is_empty());
            merged = merged.merge(file).with_context(hint)?;
        }

        if let Some(context) = context {
            let known: Vec<&str> = merged.contexts.iter().map(|entry| entry.name.as_str()).collect();
            ensure!(known.contains(&context), "{self} has no context {context:?}; use one of: {}", known.join(", "));
            merged.current_context = Some(context.to_owned());
        }

        Ok(merged)
    }
}

impl fmt::Display for Files {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0.iter().map(|path| path.to_string_lossy()).collect::<Vec<_>>().join(":"))
    }
}

fn is_absent(path: &Path) -> bool {
    matches!(path.try_exists(), Ok(false))
}
