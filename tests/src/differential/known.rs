//! The known differences of `tests/seeds/known.yaml`, each with its reason.

use regex::Regex;
use serde::Deserialize;

use super::difference::Difference;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Known {
    pub(super) what: String,
    pub(super) why: String,
    #[serde(rename = "where")]
    places: Vec<Place>,
}

/// All patterns that are given must match.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Place {
    case: Option<Pattern>,
    at: Option<Pattern>,
    theirs: Option<Pattern>,
    ours: Option<Pattern>,
    /// The two values must be equal once this is cut out of both.
    except: Option<Pattern>,
}

#[derive(Debug, Deserialize)]
#[serde(try_from = "String")]
struct Pattern(Regex);

impl TryFrom<String> for Pattern {
    type Error = regex::Error;

    fn try_from(text: String) -> Result<Self, regex::Error> {
        Regex::new(&text).map(Self)
    }
}

impl Known {
    pub(super) fn explains(&self, case: &str, difference: &Difference) -> bool {
        let Difference { at, theirs, ours } = difference;
        self.places.iter().any(|place| {
            let pairs = [(&place.case, case), (&place.at, at), (&place.theirs, theirs), (&place.ours, ours)];
            let is_rest_equal = |Pattern(cut): &Pattern| cut.replace_all(theirs, "") == cut.replace_all(ours, "");
            pairs.iter().all(|(pattern, text)| pattern.as_ref().is_none_or(|pattern| pattern.0.is_match(text)))
                && place.except.as_ref().is_none_or(is_rest_equal)
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_exception_explains_nothing_around_it() {
        let known = json!({"what": "", "why": "", "where": [{"case": "^pods", "except": "[0-9]"}]});
        let known: Known = serde_json::from_value(known).unwrap();
        let explains = |(case, ours): (&str, &str)| {
            known.explains(case, &Difference { at: "cause".into(), theirs: "a1".into(), ours: ours.into() })
        };
        assert_eq!([("pods", "a2"), ("pods", "b2"), ("nodes", "a2")].map(explains), [true, false, false]);
    }
}
