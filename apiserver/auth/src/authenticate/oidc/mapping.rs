//! From the claims of a good token to a user, by names of claims or by CEL; and the rules that both must keep.

use std::collections::BTreeMap;

use quorate_apiserver_pki::client_certificate::CREDENTIAL_ID;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_pki::jws::strings;
use quorate_cel::{Bindings, Environment, Program, Shape};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::access::{condition, require};
use crate::authenticate::impersonate::extra_key_fault;

const CLAIMS: &str = "claims";
const USER: &str = "user";
const VERIFIED: &str = "email_verified";
const ONE_OF_BOTH: &str = "must have either claim or expression";
const NO_STRINGS: &str = "expression must return a string or a list of strings";

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Written {
    username: WrittenPart,
    groups: WrittenPart,
    uid: WrittenPart,
    extra: Vec<WrittenExtra>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct WrittenPart {
    claim: String,
    prefix: Option<String>,
    expression: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct WrittenExtra {
    key: String,
    value_expression: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct WrittenRule {
    claim: String,
    required_value: String,
    expression: String,
    message: String,
}

#[derive(Debug)]
pub(super) struct Mapping {
    username: Part,
    groups: Option<Part>,
    uid: Option<Part>,
    extra: BTreeMap<String, Program>,
    required: Vec<(String, String)>,
    claim_rules: Vec<Rule>,
    user_rules: Vec<Rule>,
}

/// Where one part of a user comes from.
#[derive(Debug)]
enum Part {
    Claim { name: String, prefix: String },
    Expression(Program),
}

#[derive(Debug)]
struct Rule {
    program: Program,
    message: String,
}

fn of_claims() -> Environment {
    Environment::new().escaped_keys().variable(CLAIMS, Shape::map(Shape::any()))
}

fn of_user() -> Environment {
    let list = || Shape::list(Shape::string());
    let fields =
        [("username", Shape::string()), ("uid", Shape::string()), ("groups", list()), ("extra", Shape::map(list()))];
    Environment::new().escaped_keys().variable(USER, Shape::object("kubernetes.UserInfo", &fields))
}

impl Mapping {
    pub(super) fn new(
        written: Written,
        on_claims: Vec<WrittenRule>,
        on_user: Vec<WrittenRule>,
    ) -> Result<Self, String> {
        let username = Part::new(written.username, "claimMappings.username", true)?;
        let mut mapping = Self {
            username: username.ok_or_else(|| format!("claimMappings.username: {ONE_OF_BOTH}"))?,
            groups: Part::new(written.groups, "claimMappings.groups", true)?,
            uid: Part::new(written.uid, "claimMappings.uid", false)?,
            extra: extra(written.extra)?,
            required: Vec::new(),
            claim_rules: Vec::new(),
            user_rules: Vec::new(),
        };
        for (index, rule) in on_claims.into_iter().enumerate() {
            if rule.expression.is_empty() && !rule.claim.is_empty() {
                mapping.required.push((rule.claim, rule.required_value));
            } else {
                mapping.claim_rules.push(Rule::new(rule, &of_claims(), &format!("claimValidationRules[{index}]"))?);
            }
        }
        for (index, rule) in on_user.into_iter().enumerate() {
            mapping.user_rules.push(Rule::new(rule, &of_user(), &format!("userValidationRules[{index}]"))?);
        }
        // With many issuers anybody can enter any address.
        if let Part::Expression(name) = &mapping.username
            && name.selects(CLAIMS, "email")
        {
            let mut all =
                mapping.claim_rules.iter().map(|rule| &rule.program).chain(mapping.extra.values()).chain([name]);
            let why = "uses claims.email, so it, an extra value or a rule must use claims.email_verified";
            require(all.any(|program| program.selects(CLAIMS, VERIFIED)), "claimMappings.username.expression", why)?;
        }
        Ok(mapping)
    }

    pub(super) fn groups_claim(&self) -> Option<&str> {
        self.groups.as_ref()?.claim()
    }

    pub(super) fn apply(&self, claims: &Value) -> Result<Identity, String> {
        let user = self.username.one(claims, "username")?;
        if user.is_empty() {
            return Err("empty username via CEL expression is not allowed".to_owned());
        }
        if self.username.claim() == Some("email") && claims.get(VERIFIED).is_some_and(|is| is.as_bool() != Some(true)) {
            return Err("email not verified".to_owned());
        }
        let groups = self.groups.as_ref().map(|part| part.many(claims)).transpose()?.unwrap_or_default();
        let uid = self.uid.as_ref().map(|part| part.one(claims, "uid")).transpose()?.unwrap_or_default();
        let mut extra = BTreeMap::new();
        if let Some(id) = claims["jti"].as_str().filter(|id| !id.is_empty()) {
            extra.insert(CREDENTIAL_ID.to_owned(), vec![format!("JTI={id}")]);
        }
        for (key, program) in &self.extra {
            let values =
                list(program, claims).map_err(|why| format!("error evaluating extra claim expression: {why}"))?;
            extra.extend((!values.is_empty()).then(|| (key.clone(), values)));
        }
        for (name, want) in &self.required {
            let got = claims[name].as_str().ok_or_else(|| format!("required claim {name} not present in ID token"))?;
            if got != want {
                return Err(format!("required claim {name} value does not match. Got = {got}, want = {want}"));
            }
        }
        keep(&self.claim_rules, CLAIMS, claims)
            .map_err(|why| format!("error evaluating claim validation expression: {why}"))?;
        keep(&self.user_rules, USER, &json!({"username": user, "uid": uid, "groups": groups, "extra": extra}))
            .map_err(|why| format!("error evaluating user info validation rule: {why}"))?;
        Ok(Identity { user, uid, groups, extra })
    }
}

fn extra(written: Vec<WrittenExtra>) -> Result<BTreeMap<String, Program>, String> {
    let mut all = BTreeMap::new();
    for (index, WrittenExtra { key, value_expression }) in written.into_iter().enumerate() {
        let field = format!("claimMappings.extra[{index}]");
        let is_fit = extra_key_fault(&key).is_none() && key == key.to_lowercase();
        require(is_fit, &field, "the key must be like example.com/name, in lower case")?;
        // Such keys say which node and pod a caller is.
        let domain = format!(".{}", key.split('/').next().unwrap_or_default());
        require(
            !domain.ends_with(".k8s.io") && !domain.ends_with(".kubernetes.io"),
            &field,
            "the key's domain is reserved",
        )?;
        let program = of_claims().compile(&value_expression).map_err(|why| format!("{field}: {why}"))?;
        require(all.insert(key, program).is_none(), &field, "the key stands twice")?;
    }
    Ok(all)
}

impl Part {
    fn new(written: WrittenPart, field: &str, is_prefixed: bool) -> Result<Option<Self>, String> {
        let WrittenPart { claim, prefix, expression } = written;
        require(claim.is_empty() || expression.is_empty(), field, ONE_OF_BOTH)?;
        if claim.is_empty() && expression.is_empty() {
            return Ok(None);
        }
        let needs_prefix = is_prefixed && expression.is_empty();
        let why = if needs_prefix { "a claim needs a prefix, which may be \"\"" } else { "takes no prefix" };
        require(prefix.is_some() == needs_prefix, field, why)?;
        Ok(Some(if expression.is_empty() {
            Self::Claim { name: claim, prefix: prefix.unwrap_or_default() }
        } else {
            Self::Expression(of_claims().compile(&expression).map_err(|why| format!("{field}: {why}"))?)
        }))
    }

    fn claim(&self) -> Option<&str> {
        if let Self::Claim { name, .. } = self { Some(name) } else { None }
    }

    fn one(&self, claims: &Value, what: &str) -> Result<String, String> {
        match self {
            Self::Claim { name, prefix } => match claims[name].as_str().filter(|value| !value.is_empty()) {
                Some(value) => Ok(format!("{prefix}{value}")),
                None => Err(format!("parse {what} claims {name:?}: claim not present")),
            },
            Self::Expression(program) => {
                let failed = |why: String| format!("error evaluating {what} claim expression: {why}");
                match evaluate(program, CLAIMS, claims).map_err(failed)? {
                    Value::String(value) => Ok(value),
                    _ => Err(failed(format!("{what} claim expression must return a string"))),
                }
            }
        }
    }

    fn many(&self, claims: &Value) -> Result<Vec<String>, String> {
        match self {
            Self::Claim { name, prefix } => {
                let all = strings(&claims[name]).ok_or_else(|| format!("parse groups claim {name:?}: no strings"))?;
                Ok(all.iter().map(|group| format!("{prefix}{group}")).collect())
            }
            Self::Expression(program) => {
                list(program, claims).map_err(|why| format!("error evaluating group claim expression: {why}"))
            }
        }
    }
}

impl Rule {
    fn new(written: WrittenRule, environment: &Environment, field: &str) -> Result<Self, String> {
        let is_alone = written.claim.is_empty() && written.required_value.is_empty();
        require(is_alone, field, "an expression goes without claim and requiredValue")?;
        Ok(Self { program: condition(environment, &written.expression, field)?, message: written.message })
    }
}

fn keep(rules: &[Rule], variable: &'static str, value: &Value) -> Result<(), String> {
    for Rule { program, message } in rules {
        if evaluate(program, variable, value)?.as_bool() != Some(true) {
            return Err(format!("validation expression '{}' failed: {message}", program.source()));
        }
    }
    Ok(())
}

fn list(program: &Program, claims: &Value) -> Result<Vec<String>, String> {
    let all = strings(&evaluate(program, CLAIMS, claims)?).ok_or(NO_STRINGS)?;
    Ok(all.into_iter().filter(|item| !item.is_empty()).collect())
}

fn evaluate(program: &Program, variable: &'static str, value: &Value) -> Result<Value, String> {
    let outcome = program.eval(&mut Bindings::new().with(variable, quorate_cel::Value::json(value)));
    let result = outcome.value.and_then(|result| result.to_json());
    result.map_err(|why| format!("expression '{}' resulted in error: {why}", program.source()))
}
