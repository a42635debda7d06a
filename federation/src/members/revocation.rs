//! A revocation of the hub's account that is still to be done, stored in a Secret for the next leader.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::client::{Client, Error, text};
use crate::cluster::{KUBECONFIG_KEY, NAMESPACE, SECRETS};

/// The label and the type of the Secrets.
const LABEL: &str = "federation.quorate.io/revocation";
const FIELD_MANAGER: &str = "federation-members";

/// A Cluster that has been deleted.
#[derive(Clone)]
pub(super) struct Former {
    pub(super) name: String,
    pub(super) uid: String,
    /// The member's own identity.
    pub(super) id: String,
}

pub(super) struct Revocation {
    pub(super) cluster: Former,
    pub(super) account: String,
    /// With a token of that account.
    pub(super) kubeconfig: String,
}

impl Revocation {
    pub(super) async fn list(hub: &Client) -> Result<Vec<Self>, Error> {
        let mut found = Vec::new();
        for secret in hub.list(&SECRETS, NAMESPACE, LABEL).await?.items {
            match Self::decode(&secret) {
                Some(revocation) => found.push(revocation),
                None => tracing::warn!(
                    secret = text(&secret, "/metadata/name"),
                    "a pending revocation is damaged; delete the hub's ClusterRoleBinding in that cluster, then the Secret"
                ),
            }
        }
        Ok(found)
    }

    pub(super) async fn store(&self, hub: &Client) -> Result<(), Error> {
        hub.apply(&self.path(), FIELD_MANAGER, &self.encode()).await.map(drop)
    }

    pub(super) fn path(&self) -> String {
        SECRETS.path(NAMESPACE, &self.name())
    }

    fn name(&self) -> String {
        format!("revoke-{}-{}", self.cluster.name, self.cluster.uid)
    }

    fn encode(&self) -> Value {
        json!({
            "apiVersion": "v1", "kind": "Secret", "type": LABEL,
            "metadata": {"name": self.name(), "labels": {LABEL: self.cluster.name}},
            "data": {
                "cluster-uid": STANDARD.encode(&self.cluster.uid),
                "cluster-id": STANDARD.encode(&self.cluster.id),
                "account": STANDARD.encode(&self.account),
                KUBECONFIG_KEY: STANDARD.encode(&self.kubeconfig),
            },
        })
    }

    fn decode(secret: &Value) -> Option<Self> {
        let value = |key: &str| String::from_utf8(STANDARD.decode(secret["data"][key].as_str()?).ok()?).ok();
        let name = secret["metadata"]["labels"][LABEL].as_str()?.to_owned();

        Some(Self {
            cluster: Former { name, uid: value("cluster-uid")?, id: value("cluster-id")? },
            account: value("account")?,
            kubeconfig: value(KUBECONFIG_KEY)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hubs have stored this.
    #[test]
    fn the_stored_format_opens() {
        let stored: Value = serde_json::from_str(include_str!("revocation-1.json")).unwrap();
        assert_eq!(Revocation::decode(&stored).unwrap().encode(), stored);
    }
}
