//! The lines of `quorate status` that say which keys snapshots, the archive and the bucket need.

use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct CopyKeys {
    current: Option<Current>,
    kept: Vec<Kept>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Current {
    key: String,
    flag: String,
    member: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Kept {
    destination: String,
    keys: Vec<String>,
    has_clear: bool,
}

impl CopyKeys {
    /// A paragraph, or nothing.
    pub(super) fn render(&self) -> String {
        let current = self.current.iter().map(|Current { key, flag, member }| {
            let holder = member.as_ref().map_or_else(|| "a former member".to_owned(), |name| format!("member {name}"));
            format!(
                "new snapshots are encrypted with key {key}, from the {flag} of {holder}; keep it off the machines\n"
            )
        });
        let kept = self.kept.iter().map(|Kept { destination, keys, has_clear }| match &keys[..] {
            [] => format!("copies in {destination} are not encrypted\n"),
            keys => {
                let noun = if keys.len() == 1 { "key" } else { "keys" };
                let clear = if *has_clear { "; some are not encrypted" } else { "" };
                format!("copies in {destination} need {noun} {}{clear}\n", keys.join(", "))
            }
        });

        let lines: String = current.chain(kept).collect();
        if lines.is_empty() { lines } else { lines + "\n" }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_needed_key_is_named() {
        let kept =
            |destination, keys: &[&str], clear| json!({"destination": destination, "keys": keys, "hasClear": clear});
        let keys = json!({
            "current": {"key": "0b", "flag": "--seal-key-file", "member": "a"},
            "kept": [kept("/log", &["0a", "0b"], true), kept("/old", &[], true), kept("s3://b", &["0c"], false)],
        });

        assert_eq!(
            serde_json::from_value::<CopyKeys>(keys).unwrap().render(),
            "new snapshots are encrypted with key 0b, from the --seal-key-file of member a; keep it off the machines\n\
             copies in /log need keys 0a, 0b; some are not encrypted\n\
             copies in /old are not encrypted\n\
             copies in s3://b need key 0c\n\n"
        );
        assert_eq!(CopyKeys::default().render(), "");
    }
}
