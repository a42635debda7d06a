//! `metadata.managedFields`, in the object's tree or beside it as JSON.
//!
//! They are about half of an object, and a write changes one entry at most. So the API server's writes carry them as the
//! JSON that is stored (decision 0097). Only [`Object::as_map`], [`Object::get`] and `==` do not see them in that form;
//! whatever gives the whole object away decodes them. If the tree has the field too, the tree counts.

use std::sync::{Arc, OnceLock};

use serde_json::Value;

use super::Object;

/// The member of `metadata` that records who owns which field.
pub const MANAGED_FIELDS: &str = "managedFields";

/// `metadata.managedFields`, undecoded.
pub fn managers_of(object: &Object) -> Option<&Value> {
    object.managers_in_tree().or_else(|| object.managers.as_ref().map(EncodedManagers::tree))
}

/// The canonical JSON of `metadata.managedFields`. It comes from the store or from `ownership`, never from a client.
#[derive(Clone, Debug)]
pub struct EncodedManagers(Arc<Encoded>);

#[derive(Debug)]
struct Encoded {
    json: String,
    tree: OnceLock<Value>,
}

impl EncodedManagers {
    pub fn new(json: String) -> Self {
        Self(Arc::new(Encoded { json, tree: OnceLock::new() }))
    }

    pub fn json(&self) -> &str {
        &self.0.json
    }

    pub fn tree(&self) -> &Value {
        self.0.tree.get_or_init(|| self.decode())
    }

    fn decode(&self) -> Value {
        serde_json::from_str(self.json()).unwrap_or_default()
    }
}

impl Object {
    /// Sets who manages it, as [`crate::ownership::Managed::write`] has it: that is canonical, and so the object stays.
    pub fn put_managers(&mut self, managers: Value) {
        let canonical = self.canonical;
        self.metadata_mut().insert(MANAGED_FIELDS.to_owned(), managers);
        self.managers = None;
        self.canonical = canonical;
    }

    /// The managers, if they are beside the tree.
    pub fn encoded_managers(&self) -> Option<&EncodedManagers> {
        self.managers.as_ref().filter(|_| self.managers_in_tree().is_none())
    }

    /// Replaces the managers in either form, and returns those that the tree had.
    pub fn replace_managers(&mut self, managers: Option<EncodedManagers>) -> Option<Value> {
        self.managers = managers;
        self.map.get_mut("metadata")?.as_object_mut()?.remove(MANAGED_FIELDS)
    }

    /// Moves the managers into the tree.
    pub fn decode_managers(&mut self) {
        if let Some(managers) = self.managers.take().filter(|_| self.managers_in_tree().is_none()) {
            self.put_managers(managers.decode());
        }
    }

    fn managers_in_tree(&self) -> Option<&Value> {
        self.metadata()?.get(MANAGED_FIELDS)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn no_conversion_loses_encoded_managers() {
        let whole = json!({"metadata": {"managedFields": [{"manager": "m"}], "name": "n"}});
        let mut object = Object::from_value(whole.clone()).unwrap();
        object.replace_managers(Some(EncodedManagers::new(whole["metadata"]["managedFields"].to_string())));

        assert_eq!(object.get("/metadata"), Some(&json!({"name": "n"})));
        assert_eq!(managers_of(&object), Some(&whole["metadata"]["managedFields"]));
        assert_eq!(object.managed_fields()[0].manager, "m");
        assert_eq!(object.to_value(), whole);
        assert_eq!(serde_json::to_value(&object).unwrap(), whole);
        assert_eq!(Value::Object(object.clone().into_map()), whole);

        object.replace_managers(None);
        assert_eq!(object.into_value(), json!({"metadata": {"name": "n"}}));
    }
}
