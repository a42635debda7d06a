//! `gangbindings.guard.quorate.io`: the Bindings of several pods of one namespace, and the allocations of their claims,
//! committed all or none.
//!
//! It has no storage and is absent from discovery. The request is authorized under its own name; each Binding is then
//! admitted as if it had been posted to `pods/binding`, so that no policy or webhook on bindings is bypassed.

use std::collections::BTreeSet;

use http::Response;
use quorate_api::name::Gvk;
use quorate_api::object::Object;
use quorate_api::resource::Verb;
use quorate_api::route::RequestInfo;
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_registry::Row;
use quorate_apiserver_registry::scheduling::pod_group::MAX_GANG;
use serde::Deserialize;
use serde_json::Value;

use super::claims::{self, ClaimBinding};
use crate::call::Call;
use crate::verb::not_allowed;
use crate::verb::options::WriteOptions;
use crate::{decode, respond};

const SHAPE: &str = r#"{"apiVersion": "guard.quorate.io/v1alpha1", "kind": "GangBinding", "bindings": [BINDING, …]}"#;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct GangBinding {
    api_version: String,
    kind: String,
    bindings: Vec<Value>,
    #[serde(default)]
    claims: Vec<ClaimBinding>,
}

pub(crate) fn is_asked(info: &RequestInfo) -> bool {
    info.group == "guard.quorate.io" && info.version == "v1alpha1" && info.resource == "gangbindings"
}

pub(crate) async fn handle(call: &mut Call) -> Result<Response<Body>, Status> {
    if call.info.namespace.is_empty() || !call.info.name.is_empty() {
        return Err(Status::unknown_resource());
    }
    if call.info.action.verb() != Some(Verb::Create) {
        return Err(not_allowed());
    }
    let options = WriteOptions::parse(&call.query, "CreateOptions")?;
    let GangBinding { bindings: listed, claims, .. } = read(&call.read_body().await?)?;
    claims::authorize(call, &claims).await?;
    let pods = call.server.registry().row("v1", "pods").cloned().ok_or_else(Status::unknown_resource)?;
    let of_pod = RequestInfo {
        group: String::new(),
        version: "v1".to_owned(),
        resource: "pods".to_owned(),
        subresource: "binding".to_owned(),
        ..call.info.clone()
    };
    let asked = std::mem::replace(&mut call.info, of_pod);
    let admitted = admit(call, &pods, listed, options).await;
    call.info = asked;
    super::commit::bind(call, &admitted?, &claims, options.dry_run).await?;
    Ok(respond::status(&Status::success(201)))
}

fn read(body: &[u8]) -> Result<GangBinding, Status> {
    let misshapen = |why: String| Status::bad_request(format!("{why}; send JSON of the form {SHAPE}"));
    let gang: GangBinding = serde_json::from_slice(body).map_err(|error| misshapen(error.to_string()))?;
    if gang.api_version != "guard.quorate.io/v1alpha1" || gang.kind != "GangBinding" {
        return Err(misshapen(format!("unexpected kind {:?} of {:?}", gang.kind, gang.api_version)));
    }
    match gang.bindings.len() {
        1..=MAX_GANG => Ok(gang),
        // Devices with binding conditions are allocated before their pods are bound.
        0 if !gang.claims.is_empty() => Ok(gang),
        count => {
            Err(Status::bad_request(format!("a GangBinding takes 1 to {MAX_GANG} bindings, and this has {count}")))
        }
    }
}

async fn admit(call: &mut Call, pods: &Row, listed: Vec<Value>, options: WriteOptions) -> Result<Vec<Object>, Status> {
    let (mut admitted, mut names) = (Vec::new(), BTreeSet::new());
    for binding in listed {
        let kind = Gvk::new("", "v1", "Binding");
        let binding = decode::object(call, binding.to_string().as_bytes(), &kind, options.field_validation)?;
        binding.name().clone_into(&mut call.info.name);
        if !names.insert(binding.name().to_owned()) {
            return Err(Status::bad_request(format!("pod {:?} is listed twice; list each pod once", binding.name())));
        }
        admitted.push(super::admitted(call, pods, binding, options.dry_run).await?);
    }
    Ok(admitted)
}
