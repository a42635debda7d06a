//! The kinds of the admission registration group.

pub(crate) mod binding;
pub mod language;
mod matching;
pub(crate) mod policy;
pub(crate) mod webhook;

use k8s_openapi::api::admissionregistration::v1;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_cel::{CompileError, Program};

use super::rules::{At, Errors};
use crate::declared::Check::{Has, Required};
use crate::declared::Fields;
use crate::kinds::Kind;
use language::{Language, Refusal, Role};

pub(crate) const KINDS: &[Kind] = &[
    Kind::of::<v1::MutatingAdmissionPolicy>(&policy::MUTATING),
    Kind::of::<v1::MutatingAdmissionPolicyBinding>(&binding::MUTATING),
    Kind::of::<v1::MutatingWebhookConfiguration>(&webhook::MUTATING),
    Kind::of::<v1::ValidatingAdmissionPolicy>(&policy::VALIDATING),
    Kind::of::<v1::ValidatingAdmissionPolicyBinding>(&binding::VALIDATING)
        .declared(VALIDATING_ADMISSION_POLICY_BINDING_RULES),
    Kind::of::<v1::ValidatingWebhookConfiguration>(&webhook::VALIDATING),
];

const VALIDATING_ADMISSION_POLICY_BINDING_RULES: Fields = &[("spec", &[Has(POLICY_BINDING)])];
const POLICY_BINDING: Fields = &[("policyName", &[Required]), ("validationActions", &[Required])];

const FAILURE_POLICIES: &[&str] = &["Fail", "Ignore"];
const MATCH_POLICIES: &[&str] = &["Equivalent", "Exact"];
const REINVOCATIONS: &[&str] = &["IfNeeded", "Never"];
const STATIC_SUFFIX: &str = ".static.k8s.io";

/// A kind's `errors`, and what holds for every new object of the group.
fn created(object: &Object, mut errors: Errors) -> Vec<FieldError> {
    if object.name().ends_with(STATIC_SUFFIX) {
        let detail = format!(
            "names ending with \"{STATIC_SUFFIX}\" are reserved for static manifest-based configurations and cannot \
             be managed via the API"
        );
        errors.invalid(&At::top(object, "metadata").field("name"), detail);
    }
    errors.into_vec()
}

/// A text must have more than white space. Answers whether it has.
fn need_words(at: &At<'_>, detail: &str, errors: &mut Errors) -> bool {
    let blank = at.text().trim().is_empty();
    if blank {
        errors.required(at, detail);
    }
    !blank
}

/// For the expressions of a webhook, or of the spec of a policy.
fn language(owner: &At<'_>, has_variables: bool) -> Language {
    let base = language::environment().for_new_expressions();
    Language::new(if has_variables { base.composition() } else { base }, owner.field("paramKind").is_set())
}

/// `source` is the text at `at`, which upstream trims in some places. A blank one is [`need_words`]' to report.
fn compiles(at: &At<'_>, source: &str, role: Role, language: &Language, errors: &mut Errors) {
    if !source.trim().is_empty() {
        report(at, source, language.compile(role, source), errors);
    }
}

fn report(at: &At<'_>, source: &str, compiled: Result<Program, Refusal>, errors: &mut Errors) {
    match compiled {
        Ok(_) => {}
        Err(Refusal::Faulty(why @ CompileError::Instantiation(_))) => errors.internal(at, &why),
        Err(why) => errors.invalid_value(at, source, why.to_string()),
    }
}
