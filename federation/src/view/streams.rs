//! Lets `kubectl logs`, `exec` and their like reach the members' pods from the hub's own context. Pure.
//!
//! The hub runs no pods, so these requests are treated as if the client had sent them to the view `all`. That happens
//! before authorization: the caller needs the same rights, on the hub and in the member, as for the view itself.

use http::HeaderMap;
use quorate_api::route::RequestInfo;

use crate::cluster::{ALL, CLUSTERS};

/// The commands that look for a pod to stream from, as kubectl names them in its header `Kubectl-Command`.
const COMMANDS: [&str; 5] = ["logs", "exec", "attach", "port-forward", "cp"];
const SUBRESOURCES: [&str; 4] = ["log", "exec", "attach", "portforward"];

/// Shown to a caller whom the hub refuses such a request.
pub const REFUSAL_HINT: &str = "the pods run in the member clusters, and reaching them through the hub needs `kubectl \
     create clusterrolebinding NAME --clusterrole quorate:federation:proxy --user USER`; or use a member's own kubeconfig";

pub(super) fn is_stream_command(command: &str) -> bool {
    command.rsplit_once(' ').is_some_and(|(_, verb)| COMMANDS.contains(&verb))
}

/// The path to put before that of a request to the hub, if the members must answer it.
pub fn prefix(info: &RequestInfo, headers: &HeaderMap) -> Option<String> {
    let is_stream = info.group.is_empty() && info.resource == "pods" && SUBRESOURCES.contains(&&*info.subresource);
    // The workload is read in a member too, because a Job's selector differs from cluster to cluster.
    let is_lookup = || {
        let command = headers.get("kubectl-command").and_then(|value| value.to_str().ok());
        info.resource != "namespaces" && command.is_some_and(is_stream_command)
    };
    (info.is_resource && !info.namespace.is_empty() && (is_stream || is_lookup()))
        .then(|| format!("{}/proxy", CLUSTERS.path("", ALL)))
}

#[cfg(test)]
mod tests {
    use quorate_api::query::Query;

    use super::*;

    #[test]
    fn only_streams_and_the_lookups_before_them_go_to_the_members() {
        for (path, command, is_relayed) in [
            ("/api/v1/namespaces/shop/pods/web/log", "", true),
            ("/api/v1/namespaces/shop/pods", "kubectl logs", true),
            ("/apis/batch/v1/namespaces/shop/jobs/once", "oc exec", true),
            ("/api/v1/namespaces/shop/pods", "kubectl get", false),
            ("/api/v1/namespaces/shop/pods/web/status", "", false),
            ("/api/v1/namespaces/shop", "kubectl logs", false),
            ("/apis/apps/v1", "kubectl logs", false),
            (
                "/apis/federation.quorate.io/v1alpha1/clusters/all/proxy/api/v1/namespaces/shop/pods",
                "kubectl logs",
                false,
            ),
        ] {
            let headers = HeaderMap::from_iter([("kubectl-command".parse().unwrap(), command.parse().unwrap())]);
            let info = RequestInfo::parse(&"GET", path, &Query::parse(""));
            assert_eq!(prefix(&info, &headers).is_some(), is_relayed, "{command}: {path}");
        }
    }
}
