//! The query parameters of writes.

use quorate_api::codec::FieldValidation;
use quorate_api::field::{FieldError, FieldPath};
use quorate_api::name::GroupKind;
use quorate_api::status::Status;
use quorate_api::validate::{self, PropagationPolicy};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::call::Call;
use crate::decode;
use crate::query::Query;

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

fn refuse(errors: Vec<FieldError>, kind: &'static str) -> Result<(), Status> {
    if errors.is_empty() { Ok(()) } else { Err(Status::invalid(&GroupKind::new("meta.k8s.io", kind), "", &errors)) }
}

pub(crate) const UNSAFE: &str = "ignoreStoreReadErrorWithClusterBreakingPotential";

/// What a delete may ask for, from its body or its query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct DeleteOptions {
    pub(crate) grace_period_seconds: Option<i64>,
    pub(crate) preconditions: Option<Preconditions>,
    pub(crate) orphan_dependents: Option<bool>,
    pub(crate) propagation_policy: Option<String>,
    dry_run: Option<Vec<String>>,
    ignore_store_read_error_with_cluster_breaking_potential: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Preconditions {
    pub(crate) uid: Option<String>,
    pub(crate) resource_version: Option<String>,
}

impl DeleteOptions {
    /// From the body if there is one, else from the query.
    pub(crate) async fn read(call: &mut Call) -> Result<Self, Status> {
        let body = call.read_body().await?;
        let mut options = if body.is_empty() { Self::default() } else { decode::delete_options(call, &body)? };
        if body.is_empty() {
            options.read_query(&call.query)?;
        }
        options.check()?;
        Ok(options)
    }

    fn read_query(&mut self, query: &Query) -> Result<(), Status> {
        self.grace_period_seconds = query.integer("gracePeriodSeconds")?;
        if query.has("propagationPolicy") {
            self.propagation_policy = Some(query.get("propagationPolicy").to_owned());
        }
        if query.has("orphanDependents") {
            self.orphan_dependents = Some(query.flag("orphanDependents"));
        }
        let [uid, resource_version] =
            ["uid", "resourceVersion"].map(|name| query.has(name).then(|| query.get(name).to_owned()));
        if uid.is_some() || resource_version.is_some() {
            self.preconditions = Some(Preconditions { uid, resource_version });
        }
        self.ignore_store_read_error_with_cluster_breaking_potential = query.has(UNSAFE) && query.flag(UNSAFE);
        self.dry_run = Some(query.all("dryRun").map(str::to_owned).collect());
        Ok(())
    }

    pub(crate) fn check(&self) -> Result<(), Status> {
        let propagation = self.propagation_policy.as_deref();
        let dry_runs = self.dry_run.as_deref().unwrap_or_default();
        let mut errors = validate::delete_options(self.orphan_dependents, propagation, dry_runs);
        let given = [
            ("propagationPolicy", propagation.is_some()),
            ("orphanDependents", self.orphan_dependents.is_some()),
            ("gracePeriodSeconds", self.grace_period_seconds.is_some()),
            ("preconditions", self.preconditions.is_some()),
        ];
        for (name, _) in given.iter().filter(|(_, is_given)| *is_given && self.is_unsafe()) {
            errors.push(FieldError::invalid(
                &FieldPath::new(UNSAFE),
                true,
                format!("cannot be set together with .{name}"),
            ));
        }
        refuse(errors, "DeleteOptions")
    }

    /// Asks to delete an object that cannot be read, past admission and finalizers.
    pub(crate) fn is_unsafe(&self) -> bool {
        self.ignore_store_read_error_with_cluster_breaking_potential
    }

    pub(crate) fn check_for_collection(&self) -> Result<(), Status> {
        let why = "is not allowed with DELETECOLLECTION, try again after removing the option";
        let error = self.is_unsafe().then(|| FieldError::invalid(&FieldPath::new(UNSAFE), true, why));
        refuse(error.into_iter().collect(), "DeleteOptions")
    }

    /// What was asked for, without the kind.
    pub(crate) fn to_json(&self) -> Value {
        let given = |mut all: Value| {
            if let Some(fields) = all.as_object_mut() {
                fields.retain(|_, value| !value.is_null());
            }
            all
        };
        let preconditions = self.preconditions.as_ref();
        let preconditions =
            preconditions.map(|own| given(json!({"uid": own.uid, "resourceVersion": own.resource_version})));
        given(json!({
            "gracePeriodSeconds": self.grace_period_seconds,
            "preconditions": preconditions,
            "orphanDependents": self.orphan_dependents,
            "propagationPolicy": self.propagation_policy,
            "dryRun": self.dry_run.as_ref().filter(|_| self.is_dry_run()),
        }))
    }

    pub(crate) fn is_dry_run(&self) -> bool {
        self.dry_run.as_ref().is_some_and(|values| !values.is_empty())
    }

    /// What to do with dependents; `None` leaves it to the object's finalizers.
    pub(crate) fn propagation(&self) -> Option<PropagationPolicy> {
        match (&self.propagation_policy, self.orphan_dependents) {
            (Some(policy), _) => PropagationPolicy::parse(policy),
            (None, Some(true)) => Some(PropagationPolicy::Orphan),
            (None, Some(false)) => Some(PropagationPolicy::Background),
            (None, None) => None,
        }
    }
}
