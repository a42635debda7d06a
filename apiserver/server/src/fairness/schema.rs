//! A FlowSchema's spec, and whether a request matches it.

use quorate_apiserver_pki::attributes::Attributes;
use quorate_apiserver_pki::identity::Identity;
use serde::Deserialize;

const ALL: &str = "*";

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct SchemaSpec {
    pub(super) priority_level_configuration: Name,
    pub(super) matching_precedence: i32,
    pub(super) distinguisher_method: Option<Distinguisher>,
    rules: Vec<Rule>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(tag = "type")]
pub(super) enum Distinguisher {
    ByUser,
    ByNamespace,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Name {
    pub(super) name: String,
    namespace: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    subjects: Vec<Subject>,
    resource_rules: Vec<ResourceRule>,
    non_resource_rules: Vec<PathRule>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "kind", rename_all_fields = "camelCase")]
enum Subject {
    User { user: Name },
    Group { group: Name },
    ServiceAccount { service_account: Name },
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ResourceRule {
    verbs: Vec<String>,
    api_groups: Vec<String>,
    resources: Vec<String>,
    cluster_scope: bool,
    namespaces: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct PathRule {
    verbs: Vec<String>,
    #[serde(rename = "nonResourceURLs")]
    paths: Vec<String>,
}

impl SchemaSpec {
    pub(super) fn matches(&self, request: &Attributes<'_>) -> bool {
        let mut own = self.rules.iter().filter(|rule| rule.subjects.iter().any(|subject| subject.is(request.identity)));
        if request.is_resource {
            own.any(|rule| rule.resource_rules.iter().any(|rule| rule.matches(request)))
        } else {
            own.any(|rule| rule.non_resource_rules.iter().any(|rule| rule.matches(request)))
        }
    }
}

impl Subject {
    fn is(&self, identity: &Identity) -> bool {
        match self {
            Self::User { user } => fits(&user.name, &identity.user),
            Self::Group { group } => group.name == ALL || identity.in_group(&group.name),
            Self::ServiceAccount { service_account: wanted } => identity
                .service_account_name()
                .is_some_and(|(namespace, name)| wanted.namespace == namespace && fits(&wanted.name, name)),
        }
    }
}

impl ResourceRule {
    fn matches(&self, request: &Attributes<'_>) -> bool {
        let asked = (request.resource, request.subresource);
        any_fits(&self.verbs, request.verb)
            && any_fits(&self.api_groups, request.group)
            && self.resources.iter().any(|own| own == ALL || own.split_once('/').unwrap_or((own, "")) == asked)
            && if request.namespace.is_empty() {
                self.cluster_scope
            } else {
                any_fits(&self.namespaces, request.namespace)
            }
    }
}

impl PathRule {
    /// Unlike in RBAC, a path stands for those below it with or without a star.
    fn matches(&self, request: &Attributes<'_>) -> bool {
        let is_below = |own: &str| {
            request.path.strip_prefix(own.trim_end_matches(['*', '/'])).is_some_and(|rest| rest.starts_with('/'))
        };
        any_fits(&self.verbs, request.verb) && self.paths.iter().any(|own| fits(own, request.path) || is_below(own))
    }
}

fn fits(pattern: &str, value: &str) -> bool {
    pattern == ALL || pattern == value
}

fn any_fits(patterns: &[String], value: &str) -> bool {
    patterns.iter().any(|pattern| fits(pattern, value))
}
