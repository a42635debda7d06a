//! The kinds of the RBAC group: roles, and who has them.

pub(crate) mod binding;
pub(crate) mod role;

use k8s_openapi::api::rbac::v1;

use crate::declared::Check::{CreatedWith, Each, Required};
use crate::declared::Fields;
use crate::kinds::Kind;

pub(crate) const KINDS: &[Kind] = &[
    Kind::of::<v1::ClusterRoleBinding>(&binding::CLUSTER_ROLE_BINDING).declared(ROLE_BINDING),
    Kind::of::<v1::ClusterRole>(&role::CLUSTER_ROLE).declared(ROLE),
    Kind::of::<v1::RoleBinding>(&binding::ROLE_BINDING).declared(ROLE_BINDING),
    Kind::of::<v1::Role>(&role::ROLE).declared(ROLE),
];

const NAMED: Fields = &[("name", &[Required])];
const ROLE: Fields = &[("rules", &[Each(&[("verbs", &[Required])])])];
const ROLE_BINDING: Fields = &[("subjects", &[Each(NAMED)]), ("roleRef", &[CreatedWith(NAMED)])];

const GROUP: &str = "rbac.authorization.k8s.io";
