//! What admission is asked about.

use quorate_api::name::Gvk;
use quorate_api::object::Object;
use quorate_api::resource::Resource;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_registry::Row;
use quorate_apiserver_registry::delete_options::DeleteOptions;
use quorate_apiserver_storage::Storage;
use quorate_env::Clock;

use super::{Admission, Context};
use crate::warnings::Warnings;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Create,
    Update,
    Delete,
    /// Exec, attach, port-forward and proxies.
    Connect,
}

impl Operation {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Create => "CREATE",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Connect => "CONNECT",
        }
    }
}

/// One write, as the plugins see it. The object itself is passed beside it, because mutation changes it.
#[derive(Clone, Copy, Debug)]
pub struct AdmissionRequest<'a> {
    pub context: Context<'a>,
    pub identity: &'a Identity,
    pub operation: Operation,
    pub row: &'a Row,
    /// Empty unless the request is for a subresource.
    pub subresource: &'a str,
    /// Empty for cluster-scoped resources.
    pub namespace: &'a str,
    /// Empty while an object is mutated whose name is to be generated.
    pub name: &'a str,
    /// The stored object on update and delete.
    pub old: Option<&'a Object>,
    /// Whether this is one of the deletes of a `deletecollection`.
    pub of_collection: bool,
    pub delete_options: Option<&'a DeleteOptions>,
    pub dry_run: bool,
    pub warnings: &'a Warnings,
}

impl<'a> AdmissionRequest<'a> {
    pub fn admission(&self) -> &'a Admission {
        self.context.admission
    }

    pub fn storage(&self) -> &'a Storage {
        &self.admission().storage
    }

    pub(super) fn clock(&self) -> &'a Clock {
        &self.admission().env.clock
    }

    pub fn resource(&self) -> &Resource {
        &self.row.resource
    }

    /// Whether this is about `resource` of `group` itself (no subresource).
    pub fn is(&self, group: &str, resource: &str) -> bool {
        let today = self.row.today();
        self.subresource.is_empty() && today.group == group && today.plural == resource
    }

    /// Of the object as its client sent it.
    pub fn kind(&self) -> Gvk {
        self.own_kind().cloned().unwrap_or_else(|| self.row.gvk())
    }

    /// The kind of a subresource that has one of its own, such as `Scale`.
    pub(super) fn own_kind(&self) -> Option<&'a Gvk> {
        let kind = &self.row.subresource(self.subresource)?.kind;
        (!kind.version.is_empty() && *kind != self.row.gvk()).then_some(kind)
    }

    /// The name as webhooks and policies are told it.
    pub(super) fn told_name(&self) -> &'a str {
        if self.of_collection { "" } else { self.name }
    }

    /// To webhooks and policies a namespace is within itself.
    pub(super) fn told_namespace(&self) -> &'a str {
        if self.row.is("", "namespaces") { self.name } else { self.namespace }
    }
}
