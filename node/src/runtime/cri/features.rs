//! What the runtime can do for a new sandbox or container.

use std::collections::BTreeMap;

use super::{CALL_LIMIT, CriRuntime};
use crate::proto;
use crate::runtime::RuntimeError;

/// A runtime that predates a feature, as containerd 1 does, ignores the fields that ask for it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Features {
    pub has_network: bool,
    pub strict_groups: bool,
    /// By handler; the default one has the empty name.
    pub user_namespaces: BTreeMap<String, bool>,
}

impl CriRuntime {
    /// containerd 1.6 has no CDI, 1.7 has it off by default, and 2 has it on. Another runtime is assumed to have it.
    pub(crate) async fn has_cdi(&self) -> Result<bool, RuntimeError> {
        let answer = self.call(CALL_LIMIT, self.runtime.clone().status(proto::StatusRequest { verbose: true })).await?;
        let config = answer.info.get("config").and_then(|text| serde_json::from_str::<serde_json::Value>(text).ok());
        if let Some(is_enabled) = config.and_then(|config| config["enableCDI"].as_bool()) {
            return Ok(is_enabled);
        }
        let runtime = self.version().await?;
        Ok(runtime.name != "containerd" || !runtime.version.trim_start_matches('v').starts_with("1."))
    }

    pub(crate) async fn features(&self) -> Result<Features, RuntimeError> {
        let answer = self.call(CALL_LIMIT, self.runtime.clone().status(proto::StatusRequest::default())).await?;
        let mut conditions = answer.status.iter().flat_map(|status| &status.conditions);
        let handlers = answer.runtime_handlers.into_iter();
        Ok(Features {
            has_network: conditions.any(|condition| condition.r#type == "NetworkReady" && condition.status),
            strict_groups: answer.features.is_some_and(|features| features.supplemental_groups_policy),
            user_namespaces: handlers
                .map(|handler| (handler.name, handler.features.is_some_and(|features| features.user_namespaces)))
                .collect(),
        })
    }
}
