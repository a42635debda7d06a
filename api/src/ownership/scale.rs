//! Between an object and its `/scale`: who owns the replicas of one owns those of the other.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::{FieldSet, Managed, Manager, Owned};
use crate::object::Operation;

/// The version of all scales.
pub const SCALE_VERSION: &str = "autoscaling/v1";

/// In scales and built-in objects alike.
static REPLICAS: LazyLock<FieldSet> = LazyLock::new(|| FieldSet::of_fields(["spec.replicas"]));

/// Where objects have their replicas, by `apiVersion`; empty for a version without a scale.
type Replicas<'a> = &'a dyn Fn(&str) -> FieldSet;

/// Where built-in objects have their replicas.
pub fn usual_replicas(_api_version: &str) -> FieldSet {
    REPLICAS.clone()
}

impl Managed {
    /// The managers of the scale of an object with these managers: those who own its replicas.
    pub fn to_scale(&self, replicas: Replicas<'_>) -> Self {
        let owners = self.0.iter().filter(|(_, owned)| owns_replicas(owned, replicas));
        let managers = owners.map(|(manager, owned)| {
            let owned = Owned { fields: REPLICAS.clone(), api_version: SCALE_VERSION.to_owned(), time: owned.time };
            (in_version(manager, SCALE_VERSION), owned)
        });
        Self(managers.collect())
    }

    /// The managers of an object of version `api_version` after its scale came to have `scale`'s.
    #[must_use]
    pub fn after_scale(self, scale: Self, api_version: &str, replicas: Replicas<'_>) -> Self {
        let mut scale: BTreeMap<Manager, Owned> = scale.0;
        let mut after = BTreeMap::new();
        for (manager, mut owned) in self.0 {
            if owns_replicas(&owned, replicas) && scale.remove(&in_version(&manager, SCALE_VERSION)).is_none() {
                owned.fields = owned.fields.difference(&replicas(&owned.api_version));
            }
            if !owned.fields.is_empty() {
                after.insert(manager, owned);
            }
        }
        for (manager, _) in scale.into_iter().filter(|(_, owned)| owns_replicas(owned, &usual_replicas)) {
            // Upstream notes no time for those who come by a scale.
            let owned = Owned { fields: replicas(api_version), api_version: api_version.to_owned(), time: None };
            after.insert(in_version(&manager, api_version), owned);
        }
        Self(after)
    }
}

fn owns_replicas(owned: &Owned, replicas: Replicas<'_>) -> bool {
    !owned.fields.intersection(&replicas(&owned.api_version)).is_empty()
}

fn in_version(manager: &Manager, api_version: &str) -> Manager {
    match manager.operation {
        Operation::Apply => manager.clone(),
        Operation::Update => Manager { api_version: api_version.to_owned(), ..manager.clone() },
    }
}
