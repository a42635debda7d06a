//! Admission policies, validating and mutating.

use jiff::Timestamp;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::validate as names;
use quorate_validation::json_path::JsonPath;
use serde_json::Value;

use super::super::conditions;
use super::super::defaulting::{default_value, ensure, with};
use super::super::display::{AGE, NAME, UNSET, age, count_at, integer, name, text, text_at};
use super::super::keep::keep_metadata;
use super::super::lists::marked;
use super::super::naming::{in_one, kind_name};
use super::super::rules::{At, Errors};
use super::super::strategy::{Generation, Strategy};
use super::{
    FAILURE_POLICIES, Language, REINVOCATIONS, Role, compiles, created, language, matching, need_words, report,
};

const REASONS: &[&str] = &["Forbidden", "Invalid", "RequestEntityTooLarge"];
const MAX_ANNOTATIONS: usize = 20;
const MAX_ANNOTATION_EXPRESSION: usize = 5 * 1024;
const NO_EXPRESSION: &str = "expression is not specified";
const CEL_KEYWORDS: &str = "as break const continue else false for function if import in let loop namespace null package return true var void while";

pub(crate) static VALIDATING: Strategy = Strategy {
    compiles: true,
    rechecks_prefix: true,
    allow_unconditional_update: false,
    prepare_status: keep_metadata,
    default: default_policy,
    validate_create: |new| created(new, validating(new)),
    validate_update: |new, _| validating(new).into_vec(),
    validate_status: |new, _| validate_status(new),
    columns: &[
        NAME,
        integer("Validations", "How many rules it has."),
        text("ParamKind", "What sets its parameters."),
        AGE,
    ],
    cells: |policy, now| policy_cells(policy, "/spec/validations", now),
    generation: Generation::OnSpecChange,
    ..Strategy::DEFAULT
};

pub(crate) static MUTATING: Strategy = Strategy {
    rechecks_prefix: true,
    allow_unconditional_update: false,
    validate_create: |new| created(new, mutating(new)),
    validate_update: |new, _| mutating(new).into_vec(),
    columns: &[
        NAME,
        integer("Mutations", "How many changes it makes."),
        text("ParamKind", "What sets its parameters."),
        AGE,
    ],
    cells: |policy, now| policy_cells(policy, "/spec/mutations", now),
    ..VALIDATING
};

fn policy_cells(policy: &Object, rules: &str, now: Timestamp) -> Vec<Value> {
    let kind = match policy.get("/spec/paramKind") {
        Some(_) => {
            format!("{}/{}", text_at(policy, "/spec/paramKind/apiVersion"), text_at(policy, "/spec/paramKind/kind"))
        }
        None => UNSET.to_owned(),
    };
    vec![name(policy), Value::from(count_at(policy, rules)), Value::from(kind), age(policy, now)]
}

fn default_policy(policy: &mut Object) {
    let spec = ensure(policy.as_map_mut(), "spec");
    default_value(spec, "failurePolicy", "Fail");
    with(spec, "matchConstraints", matching::default);
}

/// Which requests a policy is about, and with what kind of parameters.
fn scope(spec: &At<'_>) -> Errors {
    let mut errors = Errors::default();
    errors.one_of(&spec.field("failurePolicy"), FAILURE_POLICIES);
    let (parameters, constraints) = (spec.field("paramKind"), spec.field("matchConstraints"));
    if parameters.is_set() {
        api_version(&parameters.field("apiVersion"), &mut errors);
        if errors.need(&parameters.field("kind")) {
            kind_name(&parameters.field("kind"), &mut errors);
        }
    }
    if errors.need(&constraints) {
        matching::match_resources(&constraints, &mut errors);
        errors.need(&constraints.field("resourceRules"));
    }
    errors
}

fn api_version(at: &At<'_>, errors: &mut Errors) {
    let (group, version) = at.text().split_once('/').unwrap_or(("", at.text()));
    if version.contains('/') {
        return errors.invalid(at, format!("unexpected GroupVersion string: {}", at.text()));
    }
    if !group.is_empty() {
        in_one(at, group, names::dns1123_subdomain, errors);
    }
    if !version.is_empty() {
        in_one(at, version, names::dns1035_label, errors);
    } else if errors.need(at) {
        errors.invalid(at, "version must be specified");
    }
}

fn conditions_and_variables(spec: &At<'_>, errors: &mut Errors) -> Language {
    matching::conditions(spec, errors);
    let mut language = language(spec, !spec.field("variables").is_empty());
    for variable in spec.field("variables").items() {
        let name = variable.field("name");
        let usable =
            names::c_identifier(name.text()).is_empty() && CEL_KEYWORDS.split(' ').all(|word| word != name.text());
        if need_words(&name, "name is not specified", errors) && !usable {
            errors.invalid(&name, "must be a valid CEL identifier");
        }
        let source = variable.field("expression");
        if need_words(&source, NO_EXPRESSION, errors) {
            report(&source, source.text(), language.declare(name.text(), source.text()), errors);
        }
    }
    language
}

fn validating(policy: &Object) -> Errors {
    let spec = At::top(policy, "spec");
    let mut errors = scope(&spec);
    let language = conditions_and_variables(&spec, &mut errors);
    let (rules, annotations) = (spec.field("validations"), spec.field("auditAnnotations"));
    if rules.is_empty() && annotations.is_empty() {
        for list in [&rules, &annotations] {
            errors.required(list, "validations or auditAnnotations must contain at least one item");
        }
    }
    for rule in rules.items() {
        need_words(&rule.field("expression"), NO_EXPRESSION, &mut errors);
        for (at, role) in
            [(rule.field("expression"), Role::Condition), (rule.field("messageExpression"), Role::Message)]
        {
            compiles(&at, at.text(), role, &language, &mut errors);
        }
        let message = rule.field("message");
        for text in [&rule.field("messageExpression"), &message] {
            if text.is_set() && text.text().trim().is_empty() {
                errors.invalid(text, "must be non-empty if specified");
            }
        }
        if message.text().trim().contains(['\n', '\r']) {
            errors.invalid(&message, "must not contain line breaks");
        }
        errors.if_set_one_of(&rule.field("reason"), REASONS);
    }
    audit_annotations(&annotations, policy.name(), &language, &mut errors);
    errors
}

fn audit_annotations(list: &At<'_>, policy: &str, language: &Language, errors: &mut Errors) {
    if list.len() > MAX_ANNOTATIONS {
        let detail = format!("must not have more than {MAX_ANNOTATIONS} auditAnnotations");
        errors.invalid_as(list, "[]admissionregistration.AuditAnnotation", detail);
    }
    for (annotation, again) in marked(list, |item| item.field("key").text()) {
        let (key, value) = (annotation.field("key"), annotation.field("valueExpression"));
        if policy.is_empty() {
            errors.invalid(&key, "requires metadata.name be non-empty");
        } else {
            let full = format!("{policy}/{}", key.text());
            errors.extend(names::invalid_each(key.path(), &full, names::qualified_name(&full)));
        }
        need_words(&value, "valueExpression is not specified", errors);
        if value.text().trim().len() > MAX_ANNOTATION_EXPRESSION {
            errors.required(&value, &format!("must not exceed {MAX_ANNOTATION_EXPRESSION} bytes in length"));
        } else {
            compiles(&value, value.text().trim(), Role::Annotation, language, errors);
        }
        if again {
            errors.duplicate(&key);
        }
    }
}

fn validate_status(policy: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let status = At::top(policy, "status");
    for warning in status.field("typeChecking").field("expressionWarnings").items() {
        errors.need(&warning.field("warning"));
        let place = warning.field("fieldRef");
        need_words(&place, "", &mut errors);
        if let Err(why) = JsonPath::parse(place.text().trim()) {
            errors.invalid_value(&place, place.text().trim(), format!("invalid JSONPath: {why}"));
        }
    }
    conditions::validate(&status.field("conditions"), &mut errors);
    errors.into_vec()
}

fn mutating(policy: &Object) -> Errors {
    let spec = At::top(policy, "spec");
    let mut errors = scope(&spec);
    matching::no_deletions(&spec.field("matchConstraints"), &mut errors);
    let language = conditions_and_variables(&spec, &mut errors);
    let mutations = spec.field("mutations");
    if mutations.is_empty() {
        errors.required(&mutations, "mutations must contain at least one item");
    }
    mutations.items().for_each(|item| mutation(&item, &language, &mut errors));
    errors.need_one_of(&spec.field("reinvocationPolicy"), REINVOCATIONS);
    errors
}

fn mutation(mutation: &At<'_>, language: &Language, errors: &mut Errors) {
    let kind = mutation.field("patchType");
    let (own, other, role) = match kind.text() {
        "JSONPatch" => (mutation.field("jsonPatch"), "applyConfiguration", Role::JsonPatch),
        "ApplyConfiguration" => (mutation.field("applyConfiguration"), "jsonPatch", Role::ApplyConfiguration),
        _ => return errors.need_one_of(&kind, &["ApplyConfiguration", "JSONPatch"]),
    };
    let when = format!("be specified when patchType is {}", kind.text());
    if own.is_set() {
        let source = own.field("expression");
        need_words(&source, "", errors);
        compiles(&source, source.text().trim(), role, language, errors);
    } else {
        errors.required(&own, &format!("must {when}"));
    }
    if mutation.field(other).is_set() {
        errors.invalid_value(&mutation.field(other), format!("{{{other}}}"), format!("must not {when}"));
    }
}
