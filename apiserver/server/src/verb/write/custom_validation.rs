//! What a definition demands of the values of its objects. The usual object is judged on the spot; what takes long is
//! done beside the threads that answer requests, a few at a time.

use std::sync::Arc;

use quorate_api::field::{FieldError, FieldPath};
use quorate_api::object::Object;
use quorate_api::patch::go_text;
use quorate_apiserver_registry::custom::{Custom, ScalePaths};
use quorate_apiserver_registry::expression_budget::aside;
use quorate_env::KeyedSemaphore;
use quorate_validation::{Stopwatch, Validator, Write};
use serde_json::Value;
use tokio::sync::Semaphore;

use crate::call::Call;
use crate::server::Server;

/// Few enough to leave the store its share of the threads for blocking work.
const MAX_LONG_VALIDATIONS: usize = 6;
static VALIDATIONS: Semaphore = Semaphore::const_new(MAX_LONG_VALIDATIONS);
static TENANT_SHARES: KeyedSemaphore<{ MAX_LONG_VALIDATIONS / 2 }> = KeyedSemaphore::new();

pub(crate) async fn validate(
    custom: &Arc<Custom>,
    call: &Call,
    new: &Object,
    old: Option<&Object>,
    only_status: bool,
) -> Vec<FieldError> {
    let (new, old) = (new.to_value(), old.map(Object::to_value));
    let of_scale = custom.spec.scale.as_ref().map(|paths| scale(paths, &new, only_status));
    let write = Write { new: &new, old: old.as_ref(), only_status };
    let mut findings = match custom.validator.get().and_then(|ready| ready.validate_briefly(custom.schema(), write)) {
        Some(findings) => findings,
        None => {
            let (custom, server) = (Arc::clone(custom), call.server.clone());
            let share = TENANT_SHARES.acquire(call.identity.tenant()).await;
            aside(&VALIDATIONS, move || {
                let _until_done = share;
                let validator = custom.validator.get_or_init(|| compile(&custom, &server));
                validator.validate(custom.schema(), Write { new: &new, old: old.as_ref(), only_status })
            })
            .await
        }
    };
    call.server.metrics().validation.observe(&findings);
    for warning in &findings.warnings {
        call.warnings.add(warning.to_string());
    }
    findings.errors.extend(of_scale.into_iter().flatten());
    findings.errors
}

fn compile(custom: &Custom, server: &Server) -> Validator {
    let (source, schema, clock) = (custom.source(), custom.schema(), server.env().clock.clone());
    let begun = clock.now();
    let validator = Validator::new(&source, schema);
    if validator.has_rules() {
        server.metrics().validation.compilation.observe((clock.now() - begun).as_secs_f64());
    }
    validator.timed(Stopwatch::new(move || clock.now() - begun))
}

/// What the scale subresource shows must fit into a Scale.
fn scale(paths: &ScalePaths, object: &Value, only_status: bool) -> Vec<FieldError> {
    let replicas = |path: &String| {
        let (count, why) = match nested(object, path, "int64").map(|found| found.and_then(Value::as_i64).unwrap_or(0)) {
            Err(why) => (0, why),
            Ok(count @ ..0) => (count, "should be a non-negative integer".to_owned()),
            Ok(count) if count > i64::from(i32::MAX) => {
                (count, format!("should be less than or equal to {}", i32::MAX))
            }
            Ok(_) => return None,
        };
        Some(FieldError::invalid(&FieldPath::new(path), count, why))
    };
    let selector = Some(&paths.label_selector_path).filter(|path| !path.is_empty());
    let selector = selector
        .and_then(|path| Some(FieldError::invalid(&FieldPath::new(path), "", nested(object, path, "string").err()?)));
    let wanted = replicas(&paths.spec_replicas_path).filter(|_| !only_status);
    [wanted, replicas(&paths.status_replicas_path), selector].into_iter().flatten().collect()
}

/// The value at a path like `.spec.size`, which must have this type of Go.
fn nested<'a>(mut value: &'a Value, path: &str, wanted: &str) -> Result<Option<&'a Value>, String> {
    let go_type = |value: &Value| match value {
        Value::Null => "<nil>",
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_i64() => "int64",
        Value::Number(_) => "float64",
        Value::String(_) => "string",
        Value::Array(_) => "[]interface {}",
        Value::Object(_) => "map[string]interface {}",
    };
    let mismatch = |path: &str, value: &Value, wanted: &str| {
        format!("{path} accessor error: {} is of the type {}, expected {wanted}", go_text(value), go_type(value))
    };
    let mut reached = 0;
    for name in path.split('.').skip(1) {
        reached += 1 + name.len();
        value = match value.get(name) {
            Some(below) => below,
            None if value.is_object() || value.is_null() => return Ok(None),
            None => return Err(mismatch(&path[..reached], value, "map[string]interface{}")),
        };
    }
    if go_type(value) == wanted { Ok(Some(value)) } else { Err(mismatch(path, value, wanted)) }
}
