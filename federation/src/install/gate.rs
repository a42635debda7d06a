//! Refuses the fields of the federation API that a Raft member of an earlier release does not know.
//!
//! Each leader installs its own definitions, so an earlier one would prune such a field and act without it. A field is
//! gated by the last sentence of its description, which `kubectl explain` shows too.

use std::time::Duration;

use quorate_env::{Env, Scope};
use serde_json::{Value, json};

use super::{HUB, until_done};
use crate::config::{Config, LEVEL_MARKER, LEVEL_REFUSAL};

const POLL: Duration = Duration::from_millis(100);

/// Installs the hub's definitions for its present feature level, and again when that has risen.
pub(crate) async fn install(config: &Config, env: &Env, scope: &Scope) {
    if config.is_upgraded() {
        return until_done(&config.client, HUB, env).await;
    }

    let definitions: Vec<_> = HUB.iter().map(|yaml| gated(yaml).to_string()).collect();
    let definitions: Vec<_> = definitions.iter().map(String::as_str).collect();
    until_done(&config.client, &definitions, env).await;

    let config = config.clone();
    let env = env.clone();
    scope.spawn_until_cancelled("feature level", async move {
        while !config.is_upgraded() {
            env.clock.sleep(POLL).await;
        }
        until_done(&config.client, HUB, &env).await;
    });
}

fn is_marked(schema: &Value) -> bool {
    schema["description"].as_str().is_some_and(|description| description.trim_end().ends_with(LEVEL_MARKER))
}

fn gated(yaml: &str) -> Value {
    let mut definition = serde_saphyr::from_str(yaml).unwrap_or_default();
    refuse_marked(&mut definition);
    definition
}

fn refuse_marked(schema: &mut Value) {
    if is_marked(schema) {
        schema["x-kubernetes-validations"] = json!([{"rule": "false", "message": LEVEL_REFUSAL}]);
    }
    match schema {
        Value::Object(fields) => fields.values_mut().for_each(refuse_marked),
        Value::Array(items) => items.iter_mut().for_each(refuse_marked),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::client::text;

    fn accepted(path: String, schema: &Value, fields: &mut BTreeSet<String>) {
        if schema["x-kubernetes-validations"][0]["message"] == LEVEL_REFUSAL {
            return;
        }
        let properties = schema.get("items").unwrap_or(schema)["properties"].as_object();
        for (name, field) in properties.into_iter().flatten().filter(|_| path.rsplit('/').next() != Some("selector")) {
            accepted(format!("{path}/{name}"), field, fields);
        }
        fields.insert(path);
    }

    #[test]
    fn below_level_9_users_can_write_exactly_the_fields_of_level_8() {
        let mut fields = BTreeSet::new();
        for definition in HUB.iter().map(|yaml| gated(yaml)) {
            let kind = text(&definition, "/spec/names/kind");
            let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
            // A Placement has no field that a ClusterPlacement lacks.
            if matches!(kind, "Cluster" | "ClusterPlacement") {
                accepted(kind.to_owned(), &schema["properties"]["spec"], &mut fields);
            }
        }

        let released: BTreeSet<_> = include_str!("fields-level-8.txt").lines().map(str::to_owned).collect();
        assert_eq!(fields.symmetric_difference(&released).collect::<Vec<_>>(), [""; 0], "see LEVEL_MARKER");
    }
}
