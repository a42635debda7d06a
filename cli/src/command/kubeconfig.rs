//! `quorate kubeconfig`: a kubeconfig for the administrator or any other user, from the PKI directory.

use std::path::Path;

use anyhow::{Context, bail};
use quorate_api::kubeconfig::Section;
use quorate_apiserver_pki::Pki;
use quorate_apiserver_pki::identity::CLUSTER_ADMINS;
use quorate_env::Env;
use quorate_operations::kubeconfig::{CLUSTER, USER, names, render};

use crate::flags::commands::Kubeconfig;
use crate::flags::default_paths;

pub(crate) fn run(flags: &Kubeconfig) -> anyhow::Result<()> {
    let env = Env::real();
    anyhow::ensure!(!flags.ttl.is_zero(), "--ttl must be more than 0, such as 8h");
    if let Some(path) = &flags.out {
        check("--out", path, Path::new(""))?;
    }
    let dir = match &flags.pki_dir {
        Some(dir) => dir.clone(),
        None => default_paths::data_dir(None)?.join("pki"),
    };
    let pki = Pki::open(&dir, &env)
        .context("the kubeconfig is made from a member's PKI directory, which --pki-dir names (DATA-DIR/pki)")?;
    let (user, groups) = match &flags.user {
        Some(user) => (user.as_str(), flags.group.clone()),
        None => (USER, vec![CLUSTER_ADMINS.to_owned()]),
    };
    let leaf = pki.cluster().issue_user(user, &groups, flags.ttl, &env)?;
    let mut text = match &crate::flags::addresses("--failover", &flags.failover)?[..] {
        [] => render(&pki, &flags.server, user, &leaf),
        members => crate::client::failover::kubeconfig(&pki, members, CLUSTER, user, &leaf),
    };
    if let Some(name) = &flags.name {
        text = names::rename(&text, &[names::cluster_entry(Some(name))])?;
    }
    match &flags.out {
        Some(path) => save(&text, path),
        None => Ok(super::print(&text)?),
    }
}

/// Writes the file of `--out`.
pub(super) fn save(text: &str, out: &Path) -> anyhow::Result<()> {
    if let Some(copied) = quorate_operations::kubeconfig::save(text, "--out", out)? {
        quorate_terminal::answer::diagnostic(&copied);
    }
    Ok(())
}

/// Whether a kubeconfig may be written to `path`, which `flag` has named: not over what somebody else has in it.
pub(crate) fn check(flag: &str, path: &Path, data_dir: &Path) -> anyhow::Result<()> {
    default_paths::check_writable(flag, path, data_dir)?;
    let text = match std::fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error).with_context(|| format!("{flag} {}", path.display())),
    };
    if let Some(others) = others_in(&text) {
        bail!(
            "{flag} {}: {others} in it would be lost; name another file, and have KUBECONFIG list both (A:B)",
            path.display()
        );
    }
    Ok(())
}

/// What a file holds that is not ours.
fn others_in(text: &str) -> Option<String> {
    if text.trim().is_empty() {
        return None;
    }
    let held = quorate_api::kubeconfig::Kubeconfig::parse(text.as_bytes()).unwrap_or_default();
    if !held.has(Section::Cluster) {
        return Some("what is".to_owned());
    }
    let mut others: Vec<&str> = held.entries(Section::Cluster).map(|(name, _)| name).collect();
    if let Some(alias) = others.iter().position(|name| names::is_alias(&held, name)) {
        others.remove(alias);
    }
    // A merged file has several of ours, and only one is being replaced.
    if let Some(replaced) = others.iter().position(|name| names::is_ours(name)) {
        others.remove(replaced);
    }
    (!others.is_empty()).then(|| format!("cluster {}", others.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_ours_is_replaced() {
        let of = |names: &[&str]| {
            let clusters: Vec<_> = names.iter().map(|name| serde_json::json!({"name": name})).collect();
            others_in(&serde_json::json!({"kind": "Config", "clusters": clusters}).to_string())
        };
        assert_eq!([of(&[]), of(&["quorate"])], [None, None]);
        assert_eq!(of(&["quorate", "work", "home"]).as_deref(), Some("cluster work, home"));
        assert_eq!(of(&["quorate/eu", "quorate/us"]).as_deref(), Some("cluster quorate/us"));
        assert_eq!(["", "a letter"].map(others_in), [None, Some("what is".to_owned())]);
    }

    #[test]
    fn a_second_name_is_replaced_only_if_it_is_of_the_same_cluster() {
        let beside = |authority: &str| {
            others_in(&format!(
                "clusters: [{{name: quorate, cluster: {{certificate-authority-data: a}}}}, \
                 {{name: quorate/eu, cluster: {{certificate-authority-data: {authority}}}}}]"
            ))
        };

        assert_eq!(["a", "b"].map(beside), [None, Some("cluster quorate/eu".to_owned())]);
    }
}
