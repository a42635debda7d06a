//! Where flags were set other than on the command line, for errors that name a flag or its file.

use std::collections::BTreeMap;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Origins(BTreeMap<String, Origin>);

#[derive(Debug, PartialEq, Eq)]
struct Origin {
    value: String,
    /// Such as `q.yaml, line 3` or `ETCD_NAME`.
    place: String,
}

impl Origins {
    pub(crate) fn insert(&mut self, flag: &str, value: &str, place: String) {
        self.0.insert(flag.to_owned(), Origin { value: value.to_owned(), place });
    }

    pub(crate) fn of(&self, flag: &str) -> Option<&str> {
        self.0.get(flag).map(|origin| origin.place.as_str())
    }

    pub(crate) fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// The message, followed by the places of the flags that it names, or whose path it names.
    pub(crate) fn annotate(&self, message: &str) -> String {
        let words: Vec<&str> = message.split([' ', '=', ':', ';', ',', '(', ')', '[', '"']).collect();
        let is_named = |flag: &str, value: &str| {
            let is_path = value.contains(['/', '.']);
            words.iter().any(|word| word.strip_prefix("--") == Some(flag) || is_path && *word == value)
        };
        let found = self.0.iter().filter(|(flag, origin)| is_named(flag, &origin.value));
        let places: Vec<String> = found.map(|(flag, origin)| format!("--{flag} is set in {}", origin.place)).collect();
        if places.is_empty() { message.to_owned() } else { format!("{message} ({})", places.join("; ")) }
    }
}
