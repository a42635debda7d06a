//! Where flags were set other than on the command line, for errors that name a flag.

use std::collections::BTreeMap;

/// The place of each flag, such as `q.yaml, line 3` or `ETCD_NAME`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Origins(BTreeMap<String, String>);

impl Origins {
    pub(crate) fn insert(&mut self, flag: &str, place: String) {
        self.0.insert(flag.to_owned(), place);
    }

    pub(crate) fn of(&self, flag: &str) -> Option<&str> {
        self.0.get(flag).map(String::as_str)
    }

    pub(crate) fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// The message, followed by the places of the flags that it names.
    pub(crate) fn annotate(&self, message: &str) -> String {
        let words = message.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-');
        let named: Vec<&str> = words.filter_map(|word| word.strip_prefix("--")).collect();
        let found = self.0.iter().filter(|(flag, _)| named.contains(&flag.as_str()));
        let places: Vec<String> = found.map(|(flag, place)| format!("--{flag} is set in {place}")).collect();
        if places.is_empty() { message.to_owned() } else { format!("{message} ({})", places.join("; ")) }
    }
}
