//! `$(NAME)` references in commands, arguments and variables.

use std::collections::{BTreeMap, BTreeSet};

/// More than the 6 MiB that the kernel gives a program for arguments and variables at most.
const BYTES_MAX: usize = 8 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("variables or arguments are longer than {BYTES_MAX} bytes")]
pub struct TooLong;

/// Counts what is made of a specification: forty variables that each name the last one twice are a terabyte.
#[derive(Debug, Default)]
pub struct Budget(usize);

impl Budget {
    pub fn spend(&mut self, bytes: usize) -> Result<(), TooLong> {
        self.0 = self.0.saturating_add(bytes);
        if self.0 > BYTES_MAX { Err(TooLong) } else { Ok(()) }
    }
}

/// Replace each `$(NAME)` that `values` knows; unknown ones stay as they are, and `$$` stands for one dollar sign.
pub fn expand(text: &str, values: &BTreeMap<String, String>, budget: &mut Budget) -> Result<String, TooLong> {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    // Where no bracket closes any more, none is looked for again and again.
    let unclosed = text.rsplit_once(')').map_or(text.len(), |(_, end)| end.len());
    while let Some(position) = rest.find('$') {
        out.push_str(&rest[..position]);
        rest = &rest[position + 1..];
        if let Some(after) = rest.strip_prefix('$') {
            out.push('$');
            rest = after;
        } else if let Some((name, after)) =
            rest.strip_prefix('(').filter(|inner| inner.len() > unclosed).and_then(|inner| inner.split_once(')'))
        {
            match values.get(name) {
                Some(value) => {
                    budget.spend(value.len())?;
                    out.push_str(value);
                }
                None => out.extend(["$(", name, ")"]),
            }
            rest = after;
        } else {
            out.push('$');
        }
    }
    out.push_str(rest);
    Ok(out)
}

/// The names that a text refers to and that have no value, each once.
pub fn missing(text: &str, values: &BTreeMap<String, String>) -> BTreeSet<String> {
    // Two dollar signs are one, and what follows them is no reference.
    let parts = text.split("$$").flat_map(|part| part.split("$(").skip(1));
    let names = parts.filter_map(|part| part.split_once(')')).map(|(name, _)| name);
    names.filter(|name| values.get(*name).is_none_or(String::is_empty)).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_without_a_value_are_told() {
        let values = BTreeMap::from([("A".to_owned(), "1".to_owned()), ("EMPTY".to_owned(), String::new())]);
        let told = |text: &str| missing(text, &values).into_iter().collect::<Vec<_>>().join(", ");
        assert_eq!(["a/$(A)", "$(B)/$(EMPTY)/$(B)", "$$(B)", "$(B"].map(told), ["", "B, EMPTY", "", ""]);
    }

    #[test]
    fn known_names_are_replaced_and_others_kept() {
        let values = BTreeMap::from([("A".to_owned(), "1".to_owned()), ("B".to_owned(), "$(A)".to_owned())]);
        let cases = [
            ("plain", "plain"),
            ("$(A)-$(A)", "1-1"),
            ("$(B)", "$(A)"),
            ("$(C)", "$(C)"),
            ("$$(A)", "$(A)"),
            ("$$$(A)", "$1"),
            ("cost: 5$", "cost: 5$"),
            ("$A ${A} $(A", "$A ${A} $(A"),
        ];
        for (text, expected) in cases {
            assert_eq!(expand(text, &values, &mut Budget::default()).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn all_that_is_put_in_counts() {
        let values = BTreeMap::from([("A".to_owned(), "a".repeat(BYTES_MAX / 2))]);
        let mut budget = Budget::default();
        let lengths = ["$(A)$(A)", "$(A)"].map(|text| expand(text, &values, &mut budget).map(|made| made.len()));
        assert_eq!(lengths, [Ok(BYTES_MAX), Err(TooLong)]);
    }
}
