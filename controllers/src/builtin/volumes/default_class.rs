//! The built-in storage class. It is the default only while the user has no default class of their own.

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_api::name::ObjectKey;
use serde_json::json;

use super::{LOCAL_ACCOUNT, LOCAL_PROVISIONER, at_version, target};
use crate::control_loop::{Controller, Pass, PassError};
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::objects::Projected;
use crate::objects::persistent::IS_DEFAULT_CLASS;
use crate::plan::{Action, Create, Delete, Plan};

const NAME: &str = "quorate-local";
/// Marks the class as the one that this controller created.
const BUILT_IN: &str = "quorate.io/built-in";
/// Tells a class that has stepped aside from one that the user has made non-default, which stays so.
const YIELDED: &str = "quorate.io/yielded";

#[derive(Debug)]
pub(crate) struct DefaultClass {
    is_enabled: bool,
}

impl DefaultClass {
    /// When it is not enabled, a class left from an earlier start is deleted. Its volumes stay.
    pub(crate) fn new(is_enabled: bool) -> Self {
        Self { is_enabled }
    }

    pub(super) fn action(&self, cache: &Cache) -> Option<Action> {
        let has_other = cache.storage_classes.all().iter().any(|class| class.name() != NAME && class.is_default());
        let marks = json!({IS_DEFAULT_CLASS[0]: (!has_other).to_string(), YIELDED: has_other.then_some("true")});
        let Some(class) = cache.storage_classes.get(&ObjectKey::cluster(NAME)) else {
            let mut annotations = marks;
            annotations.as_object_mut()?.retain(|_, value| !value.is_null());
            let body = json!({
                "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
                "metadata": {"name": NAME, "labels": {BUILT_IN: "true"}, "annotations": annotations},
                "provisioner": LOCAL_PROVISIONER, "reclaimPolicy": "Delete",
                "volumeBindingMode": "WaitForFirstConsumer", "allowVolumeExpansion": true,
            });
            let create = Create { resource: Kind::StorageClass.resource(), namespace: None, body };
            return self.is_enabled.then_some(Action::Create(create));
        };
        let class = class.as_ref();
        class.labels().get(BUILT_IN)?;
        if !self.is_enabled {
            return Some(Action::Delete(Delete::of(target(class), Some(class.uid().to_owned()))));
        }
        let is_outdated = if has_other {
            class.annotations().get(IS_DEFAULT_CLASS[0]).is_some_and(|mark| mark == "true")
        } else {
            class.annotations().contains_key(YIELDED)
        };
        is_outdated
            .then(|| Action::merge(target(class), at_version(class, json!({"metadata": {"annotations": marks}}))))
    }
}

impl Controller for DefaultClass {
    fn name(&self) -> &'static str {
        "default_storage_class"
    }

    fn account(&self) -> &'static str {
        LOCAL_ACCOUNT
    }

    fn initial_keys(&self) -> Vec<ObjectKey> {
        vec![ObjectKey::cluster(NAME)]
    }

    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        cache.reference(Kind::StorageClass, key)
    }

    fn wakes(&self, _cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        match change {
            Change::StorageClass(_) => vec![ObjectKey::cluster(NAME)],
            _ => Vec::new(),
        }
    }

    fn pass(&self, pass: Pass, _key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(std::future::ready(Ok(Plan::of(self.action(&pass.cache).into_iter().collect()))))
    }
}
