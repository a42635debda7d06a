//! The limits on what rules may cost in the worst case.

use std::cmp::Reverse;

use quorate_api::field::{FieldError, FieldPath};

const MAX_OF_EXPRESSION: u64 = 10_000_000;
const MAX_OF_SCHEMA: u64 = 100_000_000;
/// How many expressions are named when all together cost too much.
const BLAMED: usize = 4;

#[derive(Default)]
pub(super) struct Account {
    total: u64,
    /// Those that take a hundredth of the whole or more.
    dear: Vec<(u64, FieldPath)>,
}

impl Account {
    /// `what` is the field of the `rule` that holds the expression.
    pub(super) fn charge(&mut self, rule: &FieldPath, what: &str, cost: u64) -> Option<FieldError> {
        self.total = self.total.saturating_add(cost);
        self.dear.extend((cost >= MAX_OF_SCHEMA / 100).then(|| (cost, rule.child(what))));
        overrun(&rule.child(what), &format!("estimated {what} cost"), cost, MAX_OF_EXPRESSION)
    }

    pub(super) fn close(mut self, schema: &FieldPath) -> Vec<FieldError> {
        const WHAT: &str = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        const BLAME: &str = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
        let Some(whole) = overrun(schema, WHAT, self.total, MAX_OF_SCHEMA) else { return Vec::new() };
        self.dear.sort_by_key(|(cost, _)| Reverse(*cost));
        self.dear.iter().take(BLAMED).map(|(_, path)| FieldError::forbidden(path, BLAME)).chain([whole]).collect()
    }
}

#[expect(clippy::cast_precision_loss, reason = "no figure is shown of a cost that large")]
fn overrun(path: &FieldPath, what: &str, cost: u64, limit: u64) -> Option<FieldError> {
    const ADVICE: &str = "try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, \
        and strings are declared";
    let factor = match cost as f64 / limit as f64 {
        ..=1.0 => return None,
        factor @ ..1.5 => format!("{factor:.6}"),
        factor @ ..=100.0 => format!("{factor:.1}"),
        _ => "more than 100".to_owned(),
    };
    Some(FieldError::forbidden(path, format!("{what} exceeds budget by factor of {factor}x ({ADVICE})")))
}
