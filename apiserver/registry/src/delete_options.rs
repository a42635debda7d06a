//! The options of a delete, and their validation.

use quorate_api::field::{FieldError, FieldPath};
use quorate_api::name::GroupKind;
use quorate_api::query::Query;
use quorate_api::status::Status;
use quorate_api::validate::{self, PropagationPolicy};
use serde::Deserialize;
use serde_json::{Value, json};

pub const UNSAFE: &str = "ignoreStoreReadErrorWithClusterBreakingPotential";

/// What a delete may ask for, from its body or its query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DeleteOptions {
    pub grace_period_seconds: Option<i64>,
    pub preconditions: Option<Preconditions>,
    pub orphan_dependents: Option<bool>,
    pub propagation_policy: Option<String>,
    dry_run: Option<Vec<String>>,
    ignore_store_read_error_with_cluster_breaking_potential: bool,
}

impl DeleteOptions {
    pub fn read_query(&mut self, query: &Query) -> Result<(), Status> {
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

    pub fn check(&self) -> Result<(), Status> {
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
    pub fn is_unsafe(&self) -> bool {
        self.ignore_store_read_error_with_cluster_breaking_potential
    }

    pub fn check_for_collection(&self) -> Result<(), Status> {
        let why = "is not allowed with DELETECOLLECTION, try again after removing the option";
        let error = self.is_unsafe().then(|| FieldError::invalid(&FieldPath::new(UNSAFE), true, why));
        refuse(error.into_iter().collect(), "DeleteOptions")
    }

    /// What was asked for, without the kind.
    pub fn to_json(&self) -> Value {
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

    pub fn is_dry_run(&self) -> bool {
        self.dry_run.as_ref().is_some_and(|values| !values.is_empty())
    }

    /// What to do with dependents; `None` leaves it to the object's finalizers.
    pub fn propagation(&self) -> Option<PropagationPolicy> {
        match (&self.propagation_policy, self.orphan_dependents) {
            (Some(policy), _) => PropagationPolicy::parse(policy),
            (None, Some(true)) => Some(PropagationPolicy::Orphan),
            (None, Some(false)) => Some(PropagationPolicy::Background),
            (None, None) => None,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Preconditions {
    pub uid: Option<String>,
    pub resource_version: Option<String>,
}

pub fn refuse(errors: Vec<FieldError>, kind: &'static str) -> Result<(), Status> {
    if errors.is_empty() { Ok(()) } else { Err(Status::invalid(&GroupKind::new("meta.k8s.io", kind), "", &errors)) }
}
