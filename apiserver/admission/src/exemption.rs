//! What neither webhooks nor policies get to see, so that they cannot lock a cluster for good.

use quorate_apiserver_pki::identity::{API_SERVER, Identity, MASTERS};
use quorate_apiserver_registry::review::Question;

use super::AdmissionRequest;
use super::configured::GROUP;

const BREAK_GLASS: &str = "quorate:break-glass";
const OF_POLICIES: [&str; 4] = [
    "mutatingadmissionpolicies",
    "mutatingadmissionpolicybindings",
    "validatingadmissionpolicies",
    "validatingadmissionpolicybindings",
];
const OF_WEBHOOKS: [&str; 2] = ["mutatingwebhookconfigurations", "validatingwebhookconfigurations"];

/// It gives no new power: a master may delete every webhook and policy anyway.
pub fn breaks_glass(identity: &Identity) -> bool {
    identity.in_group(BREAK_GLASS) && identity.in_group(MASTERS)
}

/// Only a caller within the process can have a fence.
pub(super) fn is_start_up(request: &AdmissionRequest<'_>) -> bool {
    request.context.is_fenced && request.identity.user == API_SERVER
}

pub(super) fn is_exempt(request: &AdmissionRequest<'_>) -> bool {
    is_start_up(request)
        || configures(request, &OF_POLICIES)
        || Question::of(request.row).is_some()
        || breaks_glass(request.identity)
}

/// Hidden from webhooks alone: policies are how a cluster limits who may intercept what.
pub(super) fn configures_webhooks(request: &AdmissionRequest<'_>) -> bool {
    configures(request, &OF_WEBHOOKS)
}

fn configures(request: &AdmissionRequest<'_>, plurals: &[&str]) -> bool {
    request.resource().group == GROUP && plurals.iter().any(|plural| request.resource().plural == *plural)
}

/// Broken glass is seen by the caller, in the audit log and in the server's own.
pub(super) fn announce(request: &AdmissionRequest<'_>) {
    const TEXT: &str = "break-glass: admission webhooks and policies were not asked";
    if breaks_glass(request.identity) {
        request.warnings.add(TEXT);
        request.context.annotate("admission.quorate.io/break-glass", "true");
        tracing::warn!(user = request.identity.user, name = request.name, "{TEXT}");
    }
}
