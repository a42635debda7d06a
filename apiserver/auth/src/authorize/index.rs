//! All roles and bindings, indexed by subject: the state that RBAC decisions are made on.
//!
//! A decision looks at each role that the caller holds in the namespace or everywhere, once, and at no other binding.

use std::collections::{BTreeMap, BTreeSet};

use quorate_apiserver_pki::attributes::Attributes;
use quorate_apiserver_pki::identity::Identity;
use serde::Deserialize;

use super::rule::Rule;

pub const GROUP: &str = "rbac.authorization.k8s.io";

/// Whether and why a role's or binding's state is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    ClusterRole,
    Role,
    ClusterRoleBinding,
    RoleBinding,
}

impl Kind {
    pub fn from_plural(plural: &str) -> Option<Self> {
        match plural {
            "clusterroles" => Some(Self::ClusterRole),
            "roles" => Some(Self::Role),
            "clusterrolebindings" => Some(Self::ClusterRoleBinding),
            "rolebindings" => Some(Self::RoleBinding),
            _ => None,
        }
    }
}

/// What a role grants. A controller writes the rules of those that aggregate others.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Role {
    pub rules: Option<Vec<Rule>>,
}

/// To whom a role is given.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Binding {
    pub subjects: Option<Vec<Subject>>,
    pub role_ref: RoleRef,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RoleRef {
    pub kind: RoleKind,
    pub name: String,
}

/// The kinds of roles that there are; a reference to anything else leads nowhere.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub enum RoleKind {
    ClusterRole,
    Role,
    #[default]
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Subject {
    pub kind: SubjectKind,
    pub name: String,
    pub namespace: Option<String>,
}

/// The kinds of subjects that there are; any other has nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum SubjectKind {
    Group,
    ServiceAccount,
    User,
    #[default]
    #[serde(other)]
    Unknown,
}

/// A user or group as bindings name it; service accounts are users.
enum Holder {
    User(String),
    Group(String),
}

/// The namespace is empty for cluster-wide objects.
type Key = (String, String);

/// What one user or group is given: by namespace and role, the names of the bindings.
type Given = BTreeMap<String, BTreeMap<RoleRef, BTreeSet<String>>>;

/// See the module.
#[derive(Debug, Default)]
pub struct RoleIndex {
    cluster_roles: BTreeMap<String, Vec<Rule>>,
    roles: BTreeMap<Key, Vec<Rule>>,
    bindings: BTreeMap<Key, Binding>,
    by_user: BTreeMap<String, Given>,
    by_group: BTreeMap<String, Given>,
}

/// A role that somebody holds.
struct Grant<'a> {
    /// Empty for everywhere.
    scope: &'a str,
    role: &'a RoleRef,
    bindings: &'a BTreeSet<String>,
}

/// Rules that were found, and references that led nowhere.
#[derive(Debug, Default)]
pub struct Resolved<'a> {
    pub rules: Vec<&'a Rule>,
    pub dangling: Vec<String>,
}

impl RoleIndex {
    /// Takes in the new state of one object; `None` when it is gone. What cannot be read grants nothing.
    pub fn set(&mut self, kind: Kind, namespace: &str, name: &str, object: Option<&[u8]>) {
        let key = (namespace.to_owned(), name.to_owned());
        let unread = |error: serde_json::Error| {
            tracing::error!(?kind, namespace, name, %error, "a role or binding cannot be read and grants nothing");
        };
        match kind {
            Kind::ClusterRole => {
                match object.and_then(|json| serde_json::from_slice::<Role>(json).map_err(unread).ok()) {
                    Some(role) => drop(self.cluster_roles.insert(name.to_owned(), role.rules.unwrap_or_default())),
                    None => drop(self.cluster_roles.remove(name)),
                }
            }
            Kind::Role => match object.and_then(|json| serde_json::from_slice::<Role>(json).map_err(unread).ok()) {
                Some(role) => drop(self.roles.insert(key, role.rules.unwrap_or_default())),
                None => drop(self.roles.remove(&key)),
            },
            Kind::ClusterRoleBinding | Kind::RoleBinding => {
                self.set_binding(
                    key,
                    object.and_then(|json| serde_json::from_slice::<Binding>(json).map_err(unread).ok()),
                );
            }
        }
    }

    fn set_binding(&mut self, key: Key, binding: Option<Binding>) {
        if let Some(old) = self.bindings.remove(&key) {
            for holder in holders(&old, &key.0) {
                let (held, name) = self.held(holder);
                let given = held.entry(name.clone()).or_default();
                let roles = given.entry(key.0.clone()).or_default();
                let bindings = roles.entry(old.role_ref.clone()).or_default();
                bindings.remove(&key.1);
                if bindings.is_empty() {
                    roles.remove(&old.role_ref);
                }
                if roles.is_empty() {
                    given.remove(&key.0);
                }
                if given.is_empty() {
                    held.remove(&name);
                }
            }
        }
        if let Some(binding) = binding {
            for holder in holders(&binding, &key.0) {
                let (held, name) = self.held(holder);
                let roles = held.entry(name).or_default().entry(key.0.clone()).or_default();
                roles.entry(binding.role_ref.clone()).or_default().insert(key.1.clone());
            }
            self.bindings.insert(key, binding);
        }
    }

    fn held(&mut self, holder: Holder) -> (&mut BTreeMap<String, Given>, String) {
        match holder {
            Holder::User(name) => (&mut self.by_user, name),
            Holder::Group(name) => (&mut self.by_group, name),
        }
    }

    /// Whether `attributes` are allowed; else the references that led nowhere, which may be why.
    pub fn allows(&self, attributes: &Attributes<'_>) -> Result<(), Vec<String>> {
        let mut dangling = Vec::new();
        let namespace = if attributes.is_resource { attributes.namespace } else { "" };
        for grant in self.grants(attributes.identity, namespace) {
            match self.role_rules(grant.role, grant.scope) {
                Ok(rules) if rules.iter().any(|rule| rule.allows(attributes)) => return Ok(()),
                Ok(_) => {}
                Err(error) => dangling.push(error),
            }
        }
        Err(dangling)
    }

    /// Which binding allows a request, as access reviews tell it. Cluster-wide bindings are named first.
    pub(crate) fn reason_to_allow(&self, attributes: &Attributes<'_>) -> Option<String> {
        let who = attributes.identity;
        let Grant { scope, bindings, .. } = self.grants(who, attributes.namespace).find(|grant| {
            self.role_rules(grant.role, grant.scope).is_ok_and(|rules| rules.iter().any(|rule| rule.allows(attributes)))
        })?;
        let name = bindings.first()?;
        let binding = self.bindings.get(&(scope.to_owned(), name.clone()))?;
        let subject = binding.subjects.iter().flatten().find_map(|Subject { kind, name, namespace }| {
            let home = namespace.as_deref().unwrap_or(scope);
            match kind {
                SubjectKind::User if *name == who.user => Some(format!("User {name:?}")),
                SubjectKind::Group if who.in_group(name) => Some(format!("Group {name:?}")),
                SubjectKind::ServiceAccount if who.service_account_name() == Some((home, name)) => {
                    Some(format!("ServiceAccount \"{name}/{home}\""))
                }
                _ => None,
            }
        })?;
        let by = if scope.is_empty() {
            format!("ClusterRoleBinding {name:?}")
        } else {
            format!("RoleBinding \"{name}/{scope}\"")
        };
        let RoleRef { kind, name: role } = &binding.role_ref;
        Some(format!("RBAC: allowed by {by} of {kind:?} {role:?} to {subject}"))
    }

    /// Everything `identity` holds in `namespace`, cluster-wide grants included.
    pub fn rules_for(&self, identity: &Identity, namespace: &str) -> Resolved<'_> {
        let mut resolved = Resolved::default();
        let mut seen = BTreeSet::new();
        for grant in self.grants(identity, namespace).filter(|grant| seen.insert(grant.role)) {
            match self.role_rules(grant.role, grant.scope) {
                Ok(rules) => resolved.rules.extend(rules),
                Err(error) => resolved.dangling.push(error),
            }
        }
        resolved
    }

    /// The rules behind a reference made in `namespace` (empty: by a cluster-wide binding).
    pub fn role_rules(&self, reference: &RoleRef, namespace: &str) -> Result<&[Rule], String> {
        let name = &reference.name;
        let (kind, rules) = match reference.kind {
            RoleKind::ClusterRole => ("clusterrole", self.cluster_roles.get(name)),
            RoleKind::Role => ("role", self.roles.get(&(namespace.to_owned(), name.clone()))),
            RoleKind::Unknown => return Err(format!("the reference to {name:?} is to no kind of role")),
        };
        rules.map(Vec::as_slice).ok_or_else(|| format!("{kind}.{GROUP} {name:?} not found"))
    }

    /// The cluster-wide ones first.
    fn grants<'a>(&'a self, identity: &'a Identity, namespace: &'a str) -> impl Iterator<Item = Grant<'a>> {
        let scopes = [""].into_iter().chain(Some(namespace).filter(|namespace| !namespace.is_empty()));
        scopes.flat_map(move |scope| {
            let of_groups = identity.groups.iter().filter_map(move |group| self.by_group.get(group));
            let all = self.by_user.get(&identity.user).into_iter().chain(of_groups);
            all.filter_map(move |given| given.get(scope)).flatten().map(move |(role, bindings)| Grant {
                scope,
                role,
                bindings,
            })
        })
    }
}

fn holders(binding: &Binding, namespace: &str) -> Vec<Holder> {
    let subjects = binding.subjects.iter().flatten();
    subjects
        .filter_map(|subject| match subject.kind {
            SubjectKind::User => Some(Holder::User(subject.name.clone())),
            SubjectKind::Group => Some(Holder::Group(subject.name.clone())),
            SubjectKind::ServiceAccount => {
                let home = subject.namespace.as_deref().unwrap_or(namespace);
                Some(Holder::User(format!("system:serviceaccount:{home}:{}", subject.name)))
            }
            SubjectKind::Unknown => None,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn set(index: &mut RoleIndex, kind: Kind, namespace: &str, name: &str, object: &Value) {
        index.set(kind, namespace, name, Some(object.to_string().as_bytes()));
    }

    fn binding(kind: &str, role: &str, subject_kind: &str, subject: &str) -> Value {
        json!({"roleRef": {"kind": kind, "name": role}, "subjects": [{"kind": subject_kind, "name": subject}]})
    }

    fn index() -> RoleIndex {
        let mut index = RoleIndex::default();
        let pods = json!([{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]);
        let secrets = json!([{"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"]}]);
        set(&mut index, Kind::ClusterRole, "", "pods", &json!({"rules": pods}));
        set(&mut index, Kind::ClusterRole, "", "edit", &json!({"rules": [pods[0], secrets[0]]}));
        set(&mut index, Kind::ClusterRoleBinding, "", "all", &binding("ClusterRole", "pods", "Group", "team"));
        set(&mut index, Kind::RoleBinding, "a", "edit", &binding("ClusterRole", "edit", "ServiceAccount", "robot"));
        set(&mut index, Kind::RoleBinding, "a", "none", &binding("Role", "absent", "User", "ann"));
        index
    }

    fn ask(index: &RoleIndex, identity: &Identity, resource: &str, namespace: &str) -> Result<(), Vec<String>> {
        index.allows(&Attributes { namespace, ..Attributes::resource(identity, "get", "", resource) })
    }

    #[test]
    fn bindings_reach_their_scope_only() {
        let index = index();
        let ann = Identity::new("ann", &["team"]);
        let robot = Identity::service_account("a", "robot");
        for (who, resource, namespace, expected) in [
            (&ann, "pods", "a", true),
            (&ann, "pods", "", true),
            (&ann, "secrets", "a", false),
            (&robot, "secrets", "a", true),
            (&robot, "secrets", "b", false),
            (&robot, "secrets", "", false),
            (&robot, "pods", "a", true),
            (&Identity::service_account("b", "robot"), "secrets", "a", false),
        ] {
            assert_eq!(ask(&index, who, resource, namespace).is_ok(), expected, "{} {resource} {namespace}", who.user);
        }
        let reasons = ask(&index, &ann, "secrets", "a").unwrap_err();
        assert_eq!(reasons, [r#"role.rbac.authorization.k8s.io "absent" not found"#]);
    }

    #[test]
    fn changes_take_effect_at_once() {
        let mut index = index();
        let robot = Identity::service_account("a", "robot");
        set(&mut index, Kind::RoleBinding, "a", "twin", &binding("ClusterRole", "edit", "ServiceAccount", "robot"));
        index.set(Kind::RoleBinding, "a", "twin", None);
        assert!(ask(&index, &robot, "pods", "a").is_ok());
        index.set(Kind::RoleBinding, "a", "edit", None);
        assert!(ask(&index, &robot, "pods", "a").is_err());
        assert!(!index.by_user.contains_key(&robot.user));
    }

    #[test]
    fn a_decision_passes_over_no_other_bindings() {
        let mut index = index();
        for number in (0..100).map(|number| number.to_string()) {
            set(&mut index, Kind::RoleBinding, &number, "b", &binding("ClusterRole", "edit", "Group", "team"));
            set(&mut index, Kind::ClusterRoleBinding, "", &number, &binding("ClusterRole", "pods", "Group", "team"));
        }
        assert_eq!(index.grants(&Identity::new("bob", &["team"]), "7").count(), 2);
    }
}
