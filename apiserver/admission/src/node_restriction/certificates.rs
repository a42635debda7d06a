//! A node asks for certificates in its own name, and for its own pods.

use quorate_api::object::Object;
use quorate_api::quote::quote;
use quorate_api::status::{Reason, Status};
use quorate_apiserver_auth::authorize::Authorizer;
use quorate_apiserver_pki::attributes::{Attributes, Decision};
use quorate_apiserver_pki::x509::Request;
use quorate_apiserver_registry::display::{items, items_at, text_at};
use quorate_apiserver_storage::{Home, Storage};

use super::{AdmissionRequest, MIRROR_ANNOTATION, Verdict, bound_to};

const NODE_SIGNERS: [&str; 2] = ["kubernetes.io/kubelet-serving", "kubernetes.io/kube-apiserver-client-kubelet"];
const ANY_POD: &str = "request-serviceaccounts-podcertificate-signer";

pub(super) fn signing_request(request: &AdmissionRequest<'_>, object: Option<&Object>) -> Verdict {
    let Some(new) = object.filter(|_| request.old.is_none()) else { return Ok(()) };
    let user = &request.identity.user;
    let is_own = || Request::from_field(text_at(new, "/spec/request")).is_ok_and(|asked| asked.common_name == *user);
    if NODE_SIGNERS.contains(&text_at(new, "/spec/signerName")) && !is_own() {
        return Err(format!("can only create a node CSR with CN={user}"));
    }
    Ok(())
}

pub(super) async fn pod_request(
    node: &str,
    request: &AdmissionRequest<'_>,
    object: Option<&Object>,
    storage: &Storage,
    authorizer: &Authorizer,
) -> Result<Verdict, Status> {
    let Some(new) = object.filter(|_| request.old.is_none()) else {
        return Ok(Err(format!("unexpected operation {}", format!("{:?}", request.operation).to_uppercase())));
    };
    let spec = |field: &str| text_at(new, &format!("/spec/{field}"));
    let (namespace, account, signer) = (request.namespace, spec("serviceAccountName"), spec("signerName"));
    if spec("nodeName") != node {
        let (other, node) = (quote(spec("nodeName")), quote(node));
        return Ok(Err(format!(
            "PodCertificateRequest.Spec.NodeName={other}, which is not the requesting node {node}"
        )));
    }
    let pod_name = quote(&format!("{namespace}/{}", spec("podName")));
    let about = |fault: String| format!("PodCertificateRequest for pod {pod_name} {fault}");
    let other_uid = |party: &Object, field: &str| {
        party.uid().filter(|uid| *uid != spec(field)).map(|uid| (quote(spec(field)), quote(uid)))
    };
    if let Some((given, real)) = other_uid(&named(storage, "node", "", node).await?, "nodeUID") {
        return Err(passing(about(format!("names node UID {given}, inconsistent with the running node ({real})"))));
    }
    let pod = named(storage, "pod", namespace, spec("podName")).await?;
    if let Some((given, real)) = other_uid(&pod, "podUID") {
        return Err(passing(about(format!("contains pod UID ({given}) which differs from running pod {real}"))));
    }
    if bound_to(&pod) != node {
        return Ok(Err(format!(
            "pod {pod_name} is not running on node {} named in the PodCertificateRequest",
            quote(node)
        )));
    }
    if pod.annotation(MIRROR_ANNOTATION).is_some() {
        return Ok(Err(format!("pod {pod_name} is a mirror pod")));
    }
    let (given, real) = (quote(account), quote(text_at(&pod, "/spec/serviceAccountName")));
    if given != real {
        return Ok(Err(about(format!("contains serviceAccountName ({given}) that differs from running pod ({real})"))));
    }
    if let Some((given, real)) =
        other_uid(&named(storage, "service account", namespace, account).await?, "serviceAccountUID")
    {
        let fault =
            format!("names service account UID {given}, which differs from the running service account ({real})");
        return Err(passing(about(fault)));
    }
    let resource = signer.replace('/', ":");
    let right = Attributes::resource(request.identity, ANY_POD, &request.resource().group, &resource);
    if mounts(&pod, signer)
        || authorizer.authorize(&Attributes { namespace, name: account, ..right }).await == Decision::Allow
    {
        return Ok(Ok(()));
    }
    Ok(Err(format!("pod {pod_name} does not mount a podCertificate projected volume for signer {}", quote(signer))))
}

fn mounts(pod: &Object, signer: &str) -> bool {
    let mut sources =
        items_at(pod, "/spec/volumes").iter().flat_map(|volume| items(volume.pointer("/projected/sources")));
    sources.any(|source| source["podCertificate"]["signerName"] == signer)
}

/// A 500, which a node tries again: its view may only be behind.
fn passing(message: String) -> Status {
    Status::failure(Reason::Unknown, message)
}

async fn named(storage: &Storage, what: &str, namespace: &str, name: &str) -> Result<Object, Status> {
    let singular = what.replace(' ', "");
    super::object(storage, &Home::new("", &format!("{singular}s")), namespace, name).await?.ok_or_else(|| {
        let (full, name) = (quote(format!("{namespace}/{name}").trim_start_matches('/')), quote(name));
        passing(format!(
            "while retrieving {what} {full} named in the PodCertificateRequest: {singular} {name} not found"
        ))
    })
}
