//! What OpenAPI says of the served types beyond their structure; the rows are data in `facts/constraints-1.37.tsv`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::Type;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Constraints {
    /// In the order of their declaration.
    pub required: Vec<&'static str>,
    /// By field: the values that it, or each of its elements, may have.
    pub enums: BTreeMap<&'static str, Vec<&'static str>>,
    /// `x-kubernetes-unions`, as JSON text.
    pub unions: Option<&'static str>,
}

static TABLE: LazyLock<BTreeMap<&'static str, Constraints>> = LazyLock::new(|| {
    let mut table: BTreeMap<_, Constraints> = BTreeMap::new();
    for line in include_str!("../../facts/constraints-1.37.tsv").lines() {
        let columns: Vec<&str> = line.split('\t').collect();
        let entry = table.entry(columns[0]).or_default();
        match columns[1..] {
            ["required", fields] => entry.required = fields.split(',').collect(),
            ["enum", field, values] => drop(entry.enums.insert(field, values.split(',').collect())),
            ["unions", json] => entry.unions = Some(json),
            _ => unreachable!("this crate's tests read the table: {line}"),
        }
    }
    table
});

impl Type {
    /// `None` where nothing is constrained, and for versions that upstream does not serve by default.
    pub fn constraints(&self) -> Option<&'static Constraints> {
        TABLE.get(self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::named;

    #[test]
    fn every_row_is_about_a_field_that_there_is() {
        for (name, constraints) in TABLE.iter() {
            for field in constraints.required.iter().chain(constraints.enums.keys()) {
                assert!(named(name).and_then(|of| of.field(field)).is_some(), "{name}.{field}");
            }
        }
        let enums = BTreeMap::from([("protocol", vec!["SCTP", "TCP", "UDP"])]);
        let port = Constraints { required: vec!["containerPort"], enums, unions: None };
        assert_eq!(named("io.k8s.api.core.v1.ContainerPort").unwrap().constraints(), Some(&port));
    }
}
