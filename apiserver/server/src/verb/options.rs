//! The query parameters of writes.

use quorate_api::codec::FieldValidation;
use quorate_api::field::{FieldError, FieldPath};
use quorate_api::query::Query;
use quorate_api::status::Status;
use quorate_api::validate;
use quorate_apiserver_registry::delete_options::{DeleteOptions, refuse};

use crate::call::Call;
use crate::decode;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WriteOptions {
    pub(crate) dry_run: bool,
    pub(crate) field_validation: FieldValidation,
}

impl WriteOptions {
    /// `kind` names the options in refusals: `CreateOptions`, `UpdateOptions`.
    pub(crate) fn parse(query: &Query, kind: &'static str) -> Result<Self, Status> {
        Self::checked(query, kind, validate::field_manager(query.get("fieldManager"), &FieldPath::new("fieldManager")))
    }

    /// Only a server-side apply may force, and it needs a manager.
    pub(crate) fn of_patch(query: &Query, is_apply: bool) -> Result<Self, Status> {
        let force = query.has("force").then(|| query.flag("force"));
        Self::checked(query, "PatchOptions", validate::patch_options(is_apply, query.get("fieldManager"), force))
    }

    fn checked(query: &Query, kind: &'static str, mut errors: Vec<FieldError>) -> Result<Self, Status> {
        let dry_runs: Vec<String> = query.all("dryRun").map(str::to_owned).collect();
        errors.extend(validate::dry_run(&dry_runs, &FieldPath::new("dryRun")));
        let text = query.get("fieldValidation");
        errors.extend(validate::field_validation(text, &FieldPath::new("fieldValidation")));
        refuse(errors, kind)?;
        Ok(Self { dry_run: !dry_runs.is_empty(), field_validation: FieldValidation::parse(text).unwrap_or_default() })
    }
}

/// From the body if there is one, else from the query.
pub(crate) async fn delete_options(call: &mut Call) -> Result<DeleteOptions, Status> {
    let body = call.read_body().await?;
    let mut options = if body.is_empty() { DeleteOptions::default() } else { decode::delete_options(call, &body)? };
    if body.is_empty() {
        options.read_query(&call.query)?;
    }
    options.check()?;
    Ok(options)
}
