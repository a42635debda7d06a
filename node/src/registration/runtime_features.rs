//! The runtime's features in the Node's status, by which pods are admitted.

use k8s_openapi::api::core::v1::{NodeFeatures, NodeRuntimeHandler, NodeRuntimeHandlerFeatures, NodeStatus};

use super::or_last;
use crate::config::Config;
use crate::containerd::state;
use crate::runtime::Runtime;

/// Every field is set, so that a patch also withdraws a feature after a downgrade of the runtime.
pub(super) async fn status(runtime: &Runtime, config: &Config, last: Option<&NodeStatus>) -> NodeStatus {
    let Runtime::Cri(runtime) = runtime else { return NodeStatus::default() };
    let is_reachable = state::is_reachable(config).await;
    let handler = |(name, user_namespaces): (String, bool)| NodeRuntimeHandler {
        name: Some(name),
        features: Some(NodeRuntimeHandlerFeatures {
            recursive_read_only_mounts: Some(false),
            user_namespaces: Some(user_namespaces && is_reachable),
        }),
    };
    let found = runtime.features().await.map(|features| {
        let handlers = features.user_namespaces.into_iter().map(handler).collect();
        (Some(NodeFeatures { supplemental_groups_policy: Some(features.strict_groups) }), Some(handlers))
    });
    let known = last.map(|last| (last.features.clone(), last.runtime_handlers.clone()));
    let (features, runtime_handlers) = or_last(found, known).unwrap_or_default();
    NodeStatus { features, runtime_handlers, ..Default::default() }
}
