//! A rehearsal is a restored cluster that runs beside its origin, production
//! (`docs/decisions/0088-the-bucket-belongs-to-the-cluster.md`).
//!
//! It has CAs of its own, so the nodes, members and clients of either cluster refuse the other. Its mark is a file among
//! those CAs, which every member has. Before a member is first ready, `isolation` removes what would act on production.

mod isolation;

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use quorate_apiserver_pki::{Pki, write_private};
use quorate_apiserver_server::server::Server;
use quorate_env::{Env, Scope};
use serde::{Deserialize, Serialize};

/// Pods start only in namespaces where this label is `run`.
pub const LABEL: &str = "quorate.io/rehearsal";
const MARK: &str = "rehearsal.json";
const START_CHECK: &str = "poststarthook/rehearsal";
const RETRY: Duration = Duration::from_millis(500);

/// The beginnings of the flags that name production's addresses, servers, directories, keys or runtime, or that start pods.
const PRODUCTION_FLAGS: [&str; 21] = [
    "archive-",
    "audit-",
    "authentication-config",
    "authentication-token-webhook-",
    "authorization-config",
    "authorization-webhook-",
    "cgroup-root",
    "client-ca-file",
    "containerd-address",
    "encryption-provider-config",
    "manifests",
    "node-external-ip",
    "node-ipv6",
    "oidc-",
    "pod-manifest-path",
    "provider-id",
    "service-account-key-file",
    "service-account-signing-key-file",
    "snapshot-",
    "tls-san",
    "virtual-ip",
];

/// The items of lists that make a member call production's servers.
const PRODUCTION_ITEMS: [(&str, &str); 2] =
    [("authorization-mode", "Webhook"), ("enable-admission-plugins", "ImagePolicyWebhook")];

/// Removes from production's flags what a rehearsal must not take over, and returns that.
pub fn isolate_flags(flags: &mut BTreeMap<String, String>) -> Vec<String> {
    let is_production = |flag: &String, _: &mut String| PRODUCTION_FLAGS.iter().any(|start| flag.starts_with(start));
    let mut left_out: Vec<String> = flags.extract_if(.., is_production).map(|(flag, _)| flag).collect();

    for (flag, item) in PRODUCTION_ITEMS {
        let Some(list) = flags.remove(flag) else { continue };
        let (removed, kept): (Vec<&str>, Vec<&str>) = list.split(',').partition(|other| other.trim() == item);
        left_out.extend(removed.first().map(|_| format!("{flag}={item}")));
        flags.extend((!kept.is_empty()).then(|| (flag.to_owned(), kept.join(","))));
    }
    left_out
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rehearsal {
    /// They get [`LABEL`] at the first start.
    pub namespaces: BTreeSet<String>,
}

impl Rehearsal {
    /// None for the PKI of any other cluster.
    pub fn read(pki_dir: &Path) -> anyhow::Result<Option<Self>> {
        let path = pki_dir.join(MARK);
        match std::fs::read(&path) {
            Ok(content) => serde_json::from_slice(&content)
                .with_context(|| format!("{} is damaged; restore the rehearsal again", path.display()))
                .map(Some),
            // Opening the PKI reports a directory that cannot be used.
            Err(error) if error.kind() == ErrorKind::NotFound || !path.exists() => Ok(None),
            Err(error) => Err(error).context(path.display().to_string()),
        }
    }

    /// A directory serves either a rehearsal or a real cluster, whose volumes and backups may still be there.
    pub fn check_directory(data_dir: &Path, is_rehearsal: bool) -> anyhow::Result<()> {
        let is_marked = Self::read(&data_dir.join("pki"))?.is_some();
        let shown = data_dir.display();
        ensure!(is_rehearsal || !is_marked, "{shown} holds a rehearsal; restore into another --data-dir");

        let is_used = ["pki", "store", "node", "backups"].iter().any(|name| data_dir.join(name).exists());
        ensure!(
            !is_rehearsal || is_marked || !is_used,
            "--rehearsal: {shown} is another cluster's; name an empty --data-dir"
        );
        Ok(())
    }

    /// Must precede the store, which then never exists without the mark.
    pub fn create_pki(&self, pki_dir: &Path, env: &Env) -> anyhow::Result<()> {
        Pki::open_or_create(pki_dir, env)?;
        Ok(write_private(&pki_dir.join(MARK), &serde_json::to_vec(self)?, env)?)
    }

    /// Keeps the member unready, and so its controllers and nodes waiting, until the cluster is isolated.
    pub fn start(self, server: &Server, scope: &Scope) {
        server.set_start_check(START_CHECK, Some("not finished".to_owned()));
        let server = server.clone();

        scope.spawn_until_cancelled("rehearsal", async move {
            while let Err(error) = Box::pin(isolation::run(&server, &self.namespaces)).await {
                server.set_start_check(START_CHECK, Some(format!("{error:#}")));
                server.env().clock.sleep(RETRY).await;
            }

            server.outbound().distrust_services(false);
            tracing::warn!("this cluster is a rehearsal: pods start only in namespaces with the label {LABEL}=run");
            server.set_start_check(START_CHECK, None);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rehearsal_inherits_no_server_of_production() {
        let isolated = |words: &str| {
            let pairs = words.split(' ').filter_map(|word| word.split_once('='));
            let mut flags = pairs.map(|(flag, value)| (flag.to_owned(), value.to_owned())).collect();
            format!("{} {flags:?}", isolate_flags(&mut flags).join(" "))
        };

        assert_eq!(
            isolated(
                "authorization-mode=Node,Webhook,RBAC authorization-webhook-config-file=f oidc-issuer-url=u max-pods=9"
            ),
            r#"authorization-webhook-config-file oidc-issuer-url authorization-mode=Webhook {"authorization-mode": "Node,RBAC", "max-pods": "9"}"#
        );
        assert_eq!(
            isolated(
                "enable-admission-plugins=ImagePolicyWebhook audit-webhook-config-file=f encryption-provider-config=f"
            ),
            "audit-webhook-config-file encryption-provider-config enable-admission-plugins=ImagePolicyWebhook {}"
        );
    }

    #[test]
    fn a_directory_serves_a_rehearsal_or_a_real_cluster() {
        let home = tempfile::tempdir().unwrap();
        let pki = home.path().join("pki");
        let accepted =
            || [true, false].map(|is_rehearsal| Rehearsal::check_directory(home.path(), is_rehearsal).is_ok());
        assert_eq!(accepted(), [true, true]);

        std::fs::create_dir(&pki).unwrap();
        assert_eq!(accepted(), [false, true]);

        // The first format of the mark.
        std::fs::write(pki.join(MARK), r#"{"namespaces":["shop"]}"#).unwrap();
        assert_eq!(accepted(), [true, false]);
        assert_eq!(Rehearsal::read(&pki).unwrap(), Some(Rehearsal { namespaces: ["shop".to_owned()].into() }));

        std::fs::write(pki.join(MARK), "null").unwrap();
        assert_eq!(accepted(), [false, false]);
    }
}
