//! Finds a command's kubeconfig, and merges several files as kubectl does.

use std::ffi::OsStr;
use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use quorate_api::kubeconfig::{Kubeconfig, Section};

use super::identity::is_same_cluster;

/// The files to read, of which the first to define a name wins.
#[derive(Clone, Debug)]
pub struct Files {
    paths: Vec<PathBuf>,
    /// The file that kubectl reads instead, if the data directory's took its place.
    kubectls: Option<PathBuf>,
}

/// One context of some files.
#[derive(Clone, Debug)]
pub struct Selection {
    pub files: Files,
    /// Only that context, its cluster and its user.
    pub kubeconfig: Kubeconfig,
}

impl Files {
    pub fn one(path: &Path) -> Self {
        Self { paths: vec![path.to_owned()], kubectls: None }
    }

    /// From the value of `KUBECONFIG`. Files that do not exist are left out, unless none does.
    pub fn listed(variable: &OsStr) -> Self {
        let paths: Vec<PathBuf> = std::env::split_paths(variable).filter(|path| !is_absent(path)).collect();

        // A file's own name may have a colon.
        if paths.is_empty() || Path::new(variable).exists() {
            return Self::one(Path::new(variable));
        }
        Self { paths, kubectls: None }
    }

    /// The data directory's file, else kubectl's. One that cannot be read is an error, not a reason to ask another cluster.
    pub fn by_default(data_dir: &Path, home: Option<&Path>) -> Self {
        let own = data_dir.join("kubeconfig");

        match home.map(|home| home.join(".kube/config")).filter(|path| path.exists()) {
            Some(kubectls) if is_absent(&own) => Self::one(&kubectls),
            kubectls => Self { paths: vec![own], kubectls },
        }
    }

    /// `context`, else the current one. A context that the data directory's file lacks is looked up in kubectl's.
    pub fn select(self, context: Option<&str>) -> anyhow::Result<Selection> {
        let mut merged = self.merge()?;
        if let Some(context) = context {
            let known: Vec<&str> = merged.entries(Section::Context).map(|(name, _)| name).collect();
            if let Some(kubectls) = self.kubectls.as_deref().filter(|_| !known.contains(&context)) {
                return Self::one(kubectls).select(Some(context));
            }

            ensure!(known.contains(&context), "{self} has no context {context:?}; use one of: {}", known.join(", "));
            merged.use_context(context);
        }

        let kubeconfig = merged.minify().map_err(anyhow::Error::msg).with_context(|| hint(&self))?;
        Ok(Selection { files: self, kubeconfig })
    }

    /// As [`Self::select`], for a command that writes: it gets the cluster, user and namespace that kubectl would use, or
    /// is refused. The data directory's file serves only if kubectl would use no cluster at all.
    pub fn select_as_kubectl(self, context: Option<&str>) -> anyhow::Result<Selection> {
        let own = self.select(context)?;
        let Some(files) = own.files.kubectls.as_deref().map(Self::one) else { return Ok(own) };

        let mut merged = files.merge()?;
        if let Some(context) = context {
            merged.use_context(context);
        }
        let Ok(kubeconfig) = merged.minify() else { return Ok(own) };

        let kubectls = Selection { files, kubeconfig };
        if !is_same_cluster(own.cluster(), kubectls.cluster()) {
            bail!(
                "kubectl uses the cluster {kubectls}, but this machine's data directory has another, {own}; \
                 nothing was changed. Choose one with --kubeconfig"
            );
        }
        Ok(kubectls)
    }

    fn merge(&self) -> anyhow::Result<Kubeconfig> {
        let mut merged = Kubeconfig::default();
        for path in &self.paths {
            merged.merge(&read(path).with_context(|| hint(&path.display()))?);
        }
        Ok(merged)
    }
}

impl Selection {
    pub fn cluster(&self) -> &serde_json::Value {
        self.kubeconfig.current(Section::Cluster)
    }

    /// The settings of a client.
    pub fn config(&self) -> anyhow::Result<kube::Config> {
        let file =
            self.kubeconfig.typed::<kube::config::Kubeconfig>(std::fs::read_to_string).map_err(anyhow::Error::msg);
        file.and_then(|file| Ok(kube::Config::try_from(file)?)).with_context(|| hint(&self.files))
    }
}

impl fmt::Display for Selection {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let server = self.cluster()["server"].as_str().unwrap_or_default();
        write!(out, "{server} (context {} of {})", self.kubeconfig.current_context(), self.files)
    }
}

impl fmt::Display for Files {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.paths.iter().map(|path| path.to_string_lossy()).collect::<Vec<_>>().join(":"))
    }
}

fn read(path: &Path) -> anyhow::Result<Kubeconfig> {
    Kubeconfig::of_file(&std::fs::read(path)?, &std::path::absolute(path)?).map_err(|problem| anyhow!(problem))
}

fn hint(files: &dyn fmt::Display) -> String {
    format!("{files}: name the cluster's kubeconfig with --kubeconfig")
}

fn is_absent(path: &Path) -> bool {
    matches!(path.try_exists(), Ok(false))
}

#[cfg(test)]
mod tests {
    use quorate_apiserver_pki::Pki;
    use quorate_env::Env;

    use super::*;
    use crate::kubeconfig::{USER, names, render};

    #[test]
    fn a_write_goes_where_kubectl_would_or_is_refused() {
        let home = tempfile::tempdir().unwrap();
        let issue = |cluster: &str, server: &str| {
            let pki = Pki::open_or_create(&home.path().join(cluster), &Env::real()).unwrap();
            render(&pki, server, USER, &pki.admin().unwrap())
        };
        std::fs::create_dir(home.path().join(".kube")).unwrap();
        std::fs::write(home.path().join("kubeconfig"), issue("production", "m1")).unwrap();

        let beside = |kubectls: &str| {
            std::fs::write(home.path().join(".kube/config"), kubectls).unwrap();
            let chosen = Files::by_default(home.path(), Some(home.path())).select_as_kubectl(None);
            let text = chosen.map_or_else(|error| error.to_string(), |selection| selection.to_string());
            text.replace(home.path().to_str().unwrap(), "~").replace("context kubernetes-admin@quorate of ", "")
        };

        assert_eq!(beside(""), "https://m1 (~/kubeconfig)");
        assert_eq!(beside(&issue("production", "virtual-ip")), "https://virtual-ip (~/.kube/config)");
        assert_eq!(
            beside(&issue("staging", "m1")),
            "kubectl uses the cluster https://m1 (~/.kube/config), but this machine's data directory has another, \
             https://m1 (~/kubeconfig); nothing was changed. Choose one with --kubeconfig"
        );

        let staging = names::rename(&issue("staging", "m2"), &[names::cluster_entry(Some("staging"))]).unwrap();
        std::fs::write(home.path().join(".kube/config"), staging).unwrap();
        let named = Files::by_default(home.path(), Some(home.path())).select_as_kubectl(Some("staging")).unwrap();
        assert_eq!(named.cluster()["server"], "https://m2");

        assert_eq!(beside("a: b: c"), "~/.kube/config: name the cluster's kubeconfig with --kubeconfig");
    }

    #[test]
    fn entries_that_kubectl_accepts_do_not_fail_a_list() {
        let home = tempfile::tempdir().unwrap();
        let text = "current-context: c\nclusters: [{name: k, cluster: {server: 'https://m1'}}, {name: empty}]\n\
                    contexts: [{name: c, context: {cluster: k, namespace: shop}}, {name: other, context: {user: u}}]\n\
                    users: [{name: u, user: {auth-provider: {name: gcp, config: null}}}]";
        std::fs::write(home.path().join("kc"), text).unwrap();

        let config = Files::one(&home.path().join("kc")).select(None).unwrap().config().unwrap();
        assert_eq!((config.cluster_url.host(), config.default_namespace.as_str()), (Some("m1"), "shop"));
    }
}
