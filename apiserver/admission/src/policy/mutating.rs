//! MutatingAdmissionPolicy: each mutation sees what those before it have made of the object.

use quorate_api::codec::{self, FieldValidation};
use quorate_api::object::Object;
use quorate_api::ownership::{self, Shape};
use quorate_api::patch::{PatchError, json_patch};
use quorate_api::schema;
use quorate_api::status::{Reason, Status};
use quorate_apiserver_registry::admission_registration::language::{Language, Role};
use quorate_apiserver_registry::display::field;
use quorate_cel::Value;
use serde_json::Value as Json;

use super::metrics::Metrics;
use super::{Found, Use, namespace_if_read};
use crate::policy::evaluation::{Evaluation, Expression, Failure};
use crate::reinvocation::Reinvocation;
use crate::versioned_attributes::Shown;
use crate::{AdmissionRequest, forbidden};

/// As much as a request may bring: mutations build on each other, and each could double the object.
const OBJECT_BYTES_MAX: usize = 3 * 1024 * 1024;

#[derive(Debug)]
pub(super) struct Mutation {
    role: Role,
    patch: Expression,
}

impl Mutation {
    pub(super) fn compile(mutation: &Json, language: &Language) -> Self {
        let (role, name) = match field(mutation, "patchType") {
            "JSONPatch" => (Role::JsonPatch, "jsonPatch"),
            _ => (Role::ApplyConfiguration, "applyConfiguration"),
        };
        Self { role, patch: language.compile(role, field(&mutation[name], "expression")) }
    }

    /// Nothing where a `test` of a JSON patch says that it is not meant for this object.
    fn apply(&self, patch: &Value<'_>, shown: &Shown<'_>) -> Result<Option<Json>, String> {
        let Some(object) = shown.object.as_deref() else { return Ok(None) };
        let misnamed = patch.misnamed_objects().map_err(|why| why.to_string())?;
        if !misnamed.is_empty() {
            return Err(format!("type mismatch: {}", misnamed.join("\n")));
        }
        let patch = patch.to_json().map_err(|why| why.to_string())?;
        let mutated = if self.role == Role::JsonPatch {
            match json_patch::apply(&object.as_map().clone().into(), &patch) {
                Err(PatchError::TestFailed { .. }) => return Ok(None),
                patched => patched.map_err(|why| format!("JSON Patch: {why}"))?,
            }
        } else {
            let own = shown.request.own_kind().map(|kind| Shape::of_kind(&kind.api_version(), &kind.kind));
            let shape = own.unwrap_or_else(|| shown.row.shape());
            ownership::overlay(object.as_map(), &patch, shape).map_err(|why| format!("error applying patch: {why}"))?
        };
        if mutated.to_string().len() > OBJECT_BYTES_MAX {
            return Err(format!("the mutated object is larger than {OBJECT_BYTES_MAX} bytes"));
        }
        Ok(Some(mutated))
    }
}

pub(super) async fn run(
    found: Vec<Found<'_>>,
    request: &AdmissionRequest<'_>,
    object: &mut Object,
    turns: &mut Reinvocation,
    metrics: &Metrics,
) -> Result<(), Status> {
    let namespace = namespace_if_read(&found, request).await?;
    let mut causes: Vec<_> = found.iter().filter_map(|used| Some(used.as_ref().err()?.cause("policy"))).collect();
    let reason = if causes.is_empty() { Reason::Invalid } else { Reason::Forbidden };
    let mut has_changed = false;
    for used in &found {
        let Ok(used) = used else { continue };
        let key = format!("{}/{}", used.binding.name, used.parameter.as_ref().map_or("", Object::name));
        if !turns.is_due(&key) {
            continue;
        }
        let applies = used.applies(&Shown::of(request, &used.row, Some(&*object)).await?).await;
        let failures = match applies {
            Ok(false) => continue,
            Ok(true) => {
                let (changed, failures) = mutate(used, request, object, namespace.as_ref(), metrics).await?;
                turns.note(&key, changed, used.policy.wants_reinvocation);
                has_changed |= changed;
                failures
            }
            Err(why) => vec![why],
        };
        if !used.policy.ignores_failures {
            causes.extend(failures.into_iter().map(|why| used.denial(why).cause("policy")));
        }
    }
    // Unlike a webhook, a policy is invoked again after a change of its own, too.
    turns.note("", has_changed, false);
    let Some(first) = causes.first() else { return Ok(()) };
    let status = Status { reason, message: first.message.clone(), ..forbidden(request, Some(object), "") };
    Err(causes.into_iter().fold(status, Status::with_cause))
}

/// Tells whether the object has changed, and why mutations failed.
async fn mutate(
    used: &Use<'_>,
    request: &AdmissionRequest<'_>,
    object: &mut Object,
    namespace: Option<&Object>,
    metrics: &Metrics,
) -> Result<(bool, Vec<String>), Status> {
    let (clock, mut changed, mut failures) = (request.clock(), false, Vec::new());
    for mutation in &used.programs.mutations {
        let start = clock.now();
        let shown = Shown::of(request, &used.row, Some(&*object)).await?;
        let mutated = Evaluation::new(request, used.bindings(&shown, namespace))
            .of(&mutation.patch)
            .await
            .and_then(|patch| mutation.apply(&patch, &shown).map_err(Failure::Evaluation));
        metrics.count(used, mutated.as_ref().err(), &[], clock.now() - start);
        let Ok(Some(mutated)) = mutated.map_err(|why| failures.push(why.to_string())) else { continue };
        let strict = codec::json::check(mutated, schema::for_gvk(&shown.kind), FieldValidation::Strict);
        let new = shown.adopt(strict.map_err(Status::internal)?.value).await?;
        if let Some(new) = new {
            (*object, changed) = (new, true);
        }
    }
    Ok((changed, failures))
}
