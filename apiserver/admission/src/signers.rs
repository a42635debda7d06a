//! Who may act for a signer: upstream's CertificateApproval, CertificateSigning, ClusterTrustBundleAttest and
//! CertificateSubjectRestriction.

use quorate_api::object::Object;
use quorate_api::quote::quote;
use quorate_api::status::Status;
use quorate_apiserver_auth::authorize::Authorizer;
use quorate_apiserver_pki::attributes::{Attributes, Decision};
use quorate_apiserver_pki::identity::{Identity, MASTERS};
use quorate_apiserver_pki::x509::Request;
use quorate_apiserver_registry::display::text_at;

use super::escalation::only_for_the_collector;
use super::timing::Stopwatch;
use super::{AdmissionRequest, Plugin, forbidden};

const GROUP: &str = "certificates.k8s.io";
const REQUESTS: &str = "certificatesigningrequests";
const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";

pub(super) async fn validate(
    request: &AdmissionRequest<'_>,
    object: Option<&Object>,
    authorizer: &Authorizer,
    watch: &mut Stopwatch<'_>,
) -> Result<(), Status> {
    let Some(new) = object.filter(|_| request.resource().group == GROUP) else { return Ok(()) };
    let signer = text_at(new, "/spec/signerName");
    let require = |holds: bool, why: String| if holds { Ok(()) } else { Err(forbidden(request, object, &why)) };
    let (plugin, verb, what) = match (request.resource().plural.as_str(), request.subresource, request.old) {
        (REQUESTS, "", None) if signer == CLIENT_SIGNER && request.meets(Plugin::CertificateSubjectRestriction) => {
            let why = format!("use of {signer} signer with {MASTERS} group is not allowed");
            return watch.lap(Plugin::CertificateSubjectRestriction, require(!asks_for_masters(new), why));
        }
        (REQUESTS, "approval", _) => (Plugin::CertificateApproval, "approve", "requests with"),
        (REQUESTS, "status", Some(old)) if old.get("/status") != new.get("/status") => {
            (Plugin::CertificateSigning, "sign", "requests with")
        }
        ("clustertrustbundles", _, old) if !signer.is_empty() && !only_for_the_collector(old, new) => {
            (Plugin::ClusterTrustBundleAttest, "attest", "for")
        }
        _ => return Ok(()),
    };
    if !request.meets(plugin) {
        return Ok(());
    }
    let why = format!("user not permitted to {verb} {what} signerName {}", quote(signer));
    watch.lap(plugin, require(may(authorizer, request.identity, verb, signer).await, why))
}

fn asks_for_masters(request: &Object) -> bool {
    let asked = Request::from_field(text_at(request, "/spec/request"));
    asked.is_ok_and(|asked| asked.organizations.iter().any(|group| group == MASTERS))
}

/// The right is given for one signer, or for all of a domain as `DOMAIN/*`.
pub(super) async fn may(authorizer: &Authorizer, identity: &Identity, verb: &str, signer: &str) -> bool {
    let domain = format!("{}/*", signer.split('/').next().unwrap_or_default());
    for name in [signer, &domain] {
        let question = Attributes { name, ..Attributes::resource(identity, verb, GROUP, "signers") };
        if authorizer.authorize(&question).await == Decision::Allow {
            return true;
        }
    }
    false
}
