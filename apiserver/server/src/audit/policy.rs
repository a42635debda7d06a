//! The audit policy: the first rule that matches a request says how much is told of it.

use quorate_api::codec::{self, DecodeError, FieldValidation};
use quorate_api::validate::dns1123_subdomain;
use quorate_apiserver_pki::attributes::Attributes;
use serde::Deserialize;
use serde_json::Value;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(crate) enum Level {
    #[default]
    None,
    Metadata,
    Request,
    RequestResponse,
}

impl Level {
    pub(super) const ALL: [Self; 4] = [Self::None, Self::Metadata, Self::Request, Self::RequestResponse];

    pub(super) fn as_str(self) -> &'static str {
        ["None", "Metadata", "Request", "RequestResponse"][self as usize]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(super) enum Stage {
    RequestReceived,
    ResponseStarted,
    ResponseComplete,
    Panic,
}

impl Stage {
    pub(super) fn as_str(self) -> &'static str {
        ["RequestReceived", "ResponseStarted", "ResponseComplete", "Panic"][self as usize]
    }
}

/// What the policy says of one request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ruling {
    pub(super) level: Level,
    /// By stage.
    pub(super) omitted: [bool; 4],
    pub(super) omits_managers: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Policy {
    rules: Vec<Rule>,
    omit_stages: Vec<Stage>,
    omit_managed_fields: bool,
}

// A misspelt field would widen its rule to everything.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Rule {
    level: Option<Level>,
    users: Vec<String>,
    user_groups: Vec<String>,
    verbs: Vec<String>,
    resources: Vec<Group>,
    namespaces: Vec<String>,
    #[serde(rename = "nonResourceURLs")]
    paths: Vec<String>,
    omit_stages: Vec<Stage>,
    omit_managed_fields: Option<bool>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Group {
    #[serde(rename = "group")]
    name: String,
    resources: Vec<String>,
    resource_names: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    #[error(transparent)]
    Syntax(#[from] DecodeError),
    #[error(transparent)]
    Shape(#[from] serde_json::Error),
    #[error("it is not a Policy of audit.k8s.io/v1")]
    Kind,
    #[error("it has no rules")]
    Empty,
    #[error("rules[{0}]: {1}")]
    Rule(usize, &'static str),
}

impl Policy {
    /// From YAML or JSON.
    pub fn parse(text: &[u8]) -> Result<Self, PolicyError> {
        let mut value = codec::yaml::decode(text, None, FieldValidation::Ignore)?.value;
        if value["apiVersion"] != "audit.k8s.io/v1" || value["kind"] != "Policy" {
            return Err(PolicyError::Kind);
        }
        drop_nulls(&mut value);
        let policy: Self = serde_json::from_value(value)?;
        match policy.rules.iter().enumerate().find_map(|(index, rule)| Some((index, rule.fault()?))) {
            Some((index, fault)) => Err(PolicyError::Rule(index, fault)),
            None if policy.rules.is_empty() => Err(PolicyError::Empty),
            None => Ok(policy),
        }
    }

    pub fn rule(&self, request: &Attributes<'_>) -> Ruling {
        let Some(rule) = self.rules.iter().find(|rule| rule.matches(request)) else { return Ruling::default() };
        let mut omitted = [false; 4];
        self.omit_stages.iter().chain(&rule.omit_stages).for_each(|stage| omitted[*stage as usize] = true);
        let omits_managers = rule.omit_managed_fields.unwrap_or(self.omit_managed_fields);
        Ruling { level: rule.level.unwrap_or_default(), omitted, omits_managers }
    }
}

/// A key with nothing after it is as good as none.
fn drop_nulls(value: &mut Value) {
    if let Value::Object(fields) = value {
        fields.retain(|_, field| !field.is_null());
        fields.values_mut().filter_map(Value::as_array_mut).flatten().for_each(drop_nulls);
    }
}

/// An empty list asks for nothing.
fn any_or_none<T>(list: &[T], fits: impl Fn(&T) -> bool) -> bool {
    list.is_empty() || list.iter().any(fits)
}

impl Rule {
    fn is_about_resources(&self) -> bool {
        !self.resources.is_empty() || !self.namespaces.is_empty()
    }

    fn fault(&self) -> Option<&'static str> {
        let is_path = |path: &String| {
            path == "*" || (path.starts_with('/') && !path.strip_suffix('*').unwrap_or(path).contains('*'))
        };
        let is_group = |group: &Group| matches!(&*group.name, "" | "*") || dns1123_subdomain(&group.name).is_empty();
        let has_bare_names = |group: &Group| group.resources.is_empty() && !group.resource_names.is_empty();
        let faults = [
            (self.level.is_none(), "it needs a level"),
            (!self.paths.iter().all(is_path), "nonResourceURLs begin with / and may have * only at their end"),
            (!self.paths.is_empty() && self.is_about_resources(), "it is about both resources and nonResourceURLs"),
            (!self.resources.iter().all(is_group), "a group is a DNS name, without a version"),
            (self.resources.iter().any(has_bare_names), "resourceNames need resources"),
        ];
        faults.into_iter().find_map(|(is_so, fault)| is_so.then_some(fault))
    }

    fn matches(&self, request: &Attributes<'_>) -> bool {
        let covers = |path: &String| {
            path.strip_suffix('*').map_or(path == request.path, |start| request.path.starts_with(start))
        };
        let target = if request.is_resource {
            self.paths.is_empty()
                && any_or_none(&self.namespaces, |namespace| namespace == request.namespace)
                && any_or_none(&self.resources, |group| group.covers(request))
        } else {
            !self.is_about_resources() && any_or_none(&self.paths, covers)
        };
        target
            && any_or_none(&self.users, |user| *user == request.identity.user)
            && any_or_none(&self.user_groups, |group| request.identity.in_group(group))
            && any_or_none(&self.verbs, |verb| verb == request.verb)
    }
}

impl Group {
    fn covers(&self, request: &Attributes<'_>) -> bool {
        let names = |pattern: &String| match pattern.split_once('/') {
            None => pattern == "*" || (pattern == request.resource && request.subresource.is_empty()),
            Some((resource, "*")) => resource == request.resource,
            Some((resource, part)) => (resource == "*" || resource == request.resource) && part == request.subresource,
        };
        (self.name == "*" || self.name == request.group)
            && any_or_none(&self.resources, names)
            && any_or_none(&self.resource_names, |name| name == request.name)
    }
}

#[cfg(test)]
mod tests {
    use quorate_apiserver_pki::identity::Identity;

    use super::*;

    fn policy(rules: &str) -> Result<Policy, String> {
        let text = format!("apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{rules}]");
        Policy::parse(text.as_bytes()).map_err(|error| error.to_string())
    }

    #[test]
    fn rules_match_what_they_name() {
        let ann = Identity::new("ann", &["staff"]);
        let pod = Attributes { namespace: "a", name: "p", ..Attributes::resource(&ann, "get", "", "pods") };
        let log = Attributes { subresource: "log", ..pod };
        let node = Attributes::resource(&ann, "list", "", "nodes");
        let health =
            Attributes { is_resource: false, path: "/healthz/ping", ..Attributes::resource(&ann, "get", "", "") };
        for (rule, matches) in [
            ("users: [ann], userGroups: [x, staff], verbs: null", [true; 4]),
            ("users: [bob]", [false; 4]),
            ("verbs: [list]", [false, false, true, false]),
            ("namespaces: ['']", [false, false, true, false]),
            ("resources: [{group: apps}]", [false; 4]),
            ("resources: [{group: '*'}]", [true, true, true, false]),
            ("resources: [{resources: [pods]}]", [true, false, false, false]),
            ("resources: [{resources: ['pods/*']}]", [true, true, false, false]),
            ("resources: [{resources: ['*/log']}]", [false, true, false, false]),
            ("resources: [{resources: ['*'], resourceNames: [p]}]", [true, true, false, false]),
            ("nonResourceURLs: [/healthz]", [false; 4]),
            ("nonResourceURLs: ['/healthz*']", [false, false, false, true]),
        ] {
            let policy = policy(&format!("{{level: Request, {rule}}}, {{level: Metadata}}")).unwrap();
            assert_eq!(
                [&pod, &log, &node, &health].map(|one| policy.rule(one).level == Level::Request),
                matches,
                "{rule}"
            );
        }
    }

    #[test]
    fn what_cannot_be_meant_is_refused() {
        for (rules, why) in [
            ("", "it has no rules"),
            ("{level: None}, {users: [a]}", "rules[1]: it needs a level"),
            ("{level: None, resources: [{group: apps/v1}]}", "rules[0]: a group is a DNS name, without a version"),
            ("{level: None, resources: [{resourceNames: [a]}]}", "rules[0]: resourceNames need resources"),
            (
                "{level: None, resources: [{x: a}]}",
                "unknown field `x`, expected one of `group`, `resources`, `resourceNames`",
            ),
        ] {
            assert_eq!(policy(rules).unwrap_err(), why);
        }
    }
}
