//! The JSON in the annotations of `autoscaling/v1`: for each type its members, in the order in which upstream writes
//! them, and where each is in `v2`. One table serves both directions.

use serde_json::{Map, Value, json};

/// The name in the annotation, the pointer into the `v2` value, and what it holds.
pub(crate) struct Member(&'static str, &'static str, Form);

pub(crate) enum Form {
    /// Left out when absent.
    Optional,
    /// `null` when absent.
    Nullable(&'static Form),
    /// A quantity that is zero when absent.
    Amount,
    Struct(&'static [Member]),
    List(&'static Form),
}

use Form::{Amount, List, Nullable, Optional, Struct};

const NULLABLE: Form = Nullable(&Optional);
const TYPE: Member = Member("type", "/type", Optional);
const NAME: Member = Member("name", "/name", Optional);
const CONTAINER: Member = Member("container", "/container", Optional);
const METRIC_NAME: Member = Member("metricName", "/metric/name", Optional);
const EXPRESSION: Form = Struct(&[
    Member("key", "/key", Optional),
    Member("operator", "/operator", Optional),
    Member("values", "/values", Optional),
]);
const LABEL_SELECTOR: Form = Struct(&[
    Member("matchLabels", "/matchLabels", Optional),
    Member("matchExpressions", "/matchExpressions", List(&EXPRESSION)),
]);
const SELECTOR: Member = Member("selector", "/metric/selector", LABEL_SELECTOR);
const METRIC_SELECTOR: Member = Member("metricSelector", "/metric/selector", LABEL_SELECTOR);
const REFERENCE: Form =
    Struct(&[Member("kind", "/kind", Optional), NAME, Member("apiVersion", "/apiVersion", Optional)]);
const DESCRIBED: Member = Member("target", "/describedObject", REFERENCE);

const TARGET_UTILIZATION: Member = Member("targetAverageUtilization", "/target/averageUtilization", Optional);
const TARGET_AVERAGE: Member = Member("targetAverageValue", "/target/averageValue", Optional);
pub(crate) const METRICS: Form = List(&Struct(&[
    TYPE,
    Member(
        "object",
        "/object",
        Struct(&[
            DESCRIBED,
            METRIC_NAME,
            Member("targetValue", "/target/value", Amount),
            SELECTOR,
            Member("averageValue", "/target/averageValue", Optional),
        ]),
    ),
    Member(
        "pods",
        "/pods",
        Struct(&[METRIC_NAME, Member("targetAverageValue", "/target/averageValue", Amount), SELECTOR]),
    ),
    Member("resource", "/resource", Struct(&[NAME, TARGET_UTILIZATION, TARGET_AVERAGE])),
    Member("containerResource", "/containerResource", Struct(&[NAME, TARGET_UTILIZATION, TARGET_AVERAGE, CONTAINER])),
    Member(
        "external",
        "/external",
        Struct(&[METRIC_NAME, METRIC_SELECTOR, Member("targetValue", "/target/value", Optional), TARGET_AVERAGE]),
    ),
]));

const UTILIZATION: Member = Member("currentAverageUtilization", "/current/averageUtilization", Optional);
const AVERAGE: Member = Member("currentAverageValue", "/current/averageValue", Amount);
const VALUE: Member = Member("currentValue", "/current/value", Amount);
pub(crate) const CURRENT_METRICS: Form = List(&Struct(&[
    TYPE,
    Member(
        "object",
        "/object",
        Struct(&[DESCRIBED, METRIC_NAME, VALUE, SELECTOR, Member("averageValue", "/current/averageValue", Optional)]),
    ),
    Member("pods", "/pods", Struct(&[METRIC_NAME, AVERAGE, SELECTOR])),
    Member("resource", "/resource", Struct(&[NAME, UTILIZATION, AVERAGE])),
    Member("containerResource", "/containerResource", Struct(&[NAME, UTILIZATION, AVERAGE, CONTAINER])),
    Member(
        "external",
        "/external",
        Struct(&[
            METRIC_NAME,
            METRIC_SELECTOR,
            VALUE,
            Member("currentAverageValue", "/current/averageValue", Optional),
        ]),
    ),
]));

pub(crate) const CONDITIONS: Form = List(&Struct(&[
    TYPE,
    Member("status", "/status", Optional),
    Member("lastTransitionTime", "/lastTransitionTime", NULLABLE),
    Member("reason", "/reason", Optional),
    Member("message", "/message", Optional),
    Member("observedGeneration", "/observedGeneration", Optional),
]));

const POLICY: Form = Struct(&[
    Member("Type", "/type", Optional),
    Member("Value", "/value", Optional),
    Member("PeriodSeconds", "/periodSeconds", Optional),
]);
const RULES: Form = Nullable(&Struct(&[
    Member("StabilizationWindowSeconds", "/stabilizationWindowSeconds", NULLABLE),
    Member("SelectPolicy", "/selectPolicy", NULLABLE),
    Member("Policies", "/policies", Nullable(&List(&POLICY))),
    Member("Tolerance", "/tolerance", NULLABLE),
]));
pub(crate) const BEHAVIOR: Form =
    Struct(&[Member("ScaleUp", "/scaleUp", RULES), Member("ScaleDown", "/scaleDown", RULES)]);

impl Form {
    /// The text for a value of `v2`; `None` if it is left out.
    pub(crate) fn write(&self, value: Option<&Value>) -> Option<String> {
        match (self, value.filter(|value| !value.is_null())) {
            (Nullable(form), _) => form.write(value).or_else(|| Some("null".to_owned())),
            (Amount, None) => Some("\"0\"".to_owned()),
            (_, None) => None,
            (Optional | Amount, Some(value)) => Some(quorate_api::codec::json::escaped_as_go(&value.to_string())),
            (Struct(members), Some(value)) => {
                let write = |Member(name, place, form): &Member| {
                    Some(format!("\"{name}\":{}", form.write(value.pointer(place))?))
                };
                Some(format!("{{{}}}", members.iter().filter_map(write).collect::<Vec<_>>().join(",")))
            }
            (List(form), Some(value)) => {
                let items: Vec<String> = value.as_array()?.iter().filter_map(|item| form.write(Some(item))).collect();
                (!items.is_empty()).then(|| format!("[{}]", items.join(",")))
            }
        }
    }

    /// The value of `v2`. Names match in any case, as in Go. A value of the wrong type passes as it is, for the schema
    /// to refuse.
    pub(crate) fn read(&self, value: &Value) -> Value {
        match (self, value) {
            (Nullable(form), _) => form.read(value),
            (Amount, Value::Null) => json!("0"),
            (List(form), Value::Array(items)) => items.iter().map(|item| form.read(item)).collect(),
            (Struct(members), Value::Object(fields)) => {
                let mut read = Value::Object(Map::new());
                for Member(name, place, form) in *members {
                    let found = fields.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
                    let member = form.read(found.map_or(&Value::Null, |(_, member)| member));
                    if !member.is_null() {
                        *place.split('/').skip(1).fold(&mut read, |parent, step| &mut parent[step]) = member;
                    }
                }
                read
            }
            _ => value.clone(),
        }
    }
}
