//! The table of a custom resource: the name, then its `additionalPrinterColumns`.

use jiff::Timestamp;
use quorate_api::codec::MAX_BODY_BYTES;
use quorate_api::object::Object;
use quorate_api::time::Time;
use quorate_validation::json_path::JsonPath;
use quorate_validation::printed;
use serde_json::{Value, json};

use crate::display::{AGE, NAME, field};
use crate::table;

/// Further ones are not shown.
const MAX_COLUMNS: usize = 64;

#[derive(Debug)]
pub struct Columns {
    pub definitions: Vec<Value>,
    /// Of all but the name.
    paths: Vec<JsonPath>,
}

impl Columns {
    /// They end before the first whose path cannot be read.
    pub(super) fn of(written: &[Value]) -> Self {
        let age = [
            json!({"name": AGE.name, "type": "date", "description": AGE.description, "jsonPath": ".metadata.creationTimestamp"}),
        ];
        let mut columns = Self { definitions: table::definitions(&[NAME]), paths: Vec::new() };
        for column in if written.is_empty() { &age[..] } else { written }.iter().take(MAX_COLUMNS) {
            let text = field(column, "jsonPath");
            let Ok(path) = JsonPath::parse(text) else { break };
            let description = match field(column, "description") {
                "" => format!("Custom resource definition column (in JSONPath format): {text}"),
                given => given.to_owned(),
            };
            columns.paths.push(path);
            columns.definitions.push(json!({
                "name": column["name"],
                "type": column["type"],
                "format": field(column, "format"),
                "description": description,
                "priority": column["priority"].as_i64().unwrap_or(0),
            }));
        }
        columns
    }

    /// Each may show the whole object; those after the size of a body stay empty.
    pub fn cells(&self, object: &Object, now: Timestamp) -> Vec<Value> {
        let (whole, mut bytes) = (object.to_value(), 0);
        let cells = self.paths.iter().zip(&self.definitions[1..]).map(|(path, column)| {
            let found = path.first(&whole).filter(|_| bytes < MAX_BODY_BYTES);
            let cell = found.map_or(Value::Null, |value| cell(field(column, "type"), value, now));
            bytes += cell.as_str().map_or(0, str::len);
            cell
        });
        [Value::from(object.name())].into_iter().chain(cells).collect()
    }
}

#[expect(clippy::cast_possible_truncation, reason = "an integer column drops the fraction")]
fn cell(kind: &str, value: &Value, now: Timestamp) -> Value {
    match (kind, value) {
        ("string", Value::Null) => "<no value>".into(),
        ("string", _) => printed(value).into(),
        ("integer", _) => value.as_i64().or(value.as_f64().map(|number| number as i64)).into(),
        ("number", Value::Number(_)) | ("boolean", Value::Bool(_)) => value.clone(),
        ("date", Value::String(text)) if matches!(text.as_str(), "" | "null" | "0001-01-01T00:00:00Z") => {
            "<unknown>".into()
        }
        ("date", Value::String(text)) => {
            Time::parse(text).map_or("<invalid>".into(), |time| table::elapsed(time.timestamp(), now).into())
        }
        _ => Value::Null,
    }
}
