//! Fixed tokens, from lines of `TOKEN,USER,UID,"GROUP,GROUP"`.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_apiserver_pki::identity::Identity;

use crate::access::AccessError;
use crate::access::expiring::{Key, key};

/// By digest, so that the time of a search tells nothing about them.
#[derive(Debug)]
pub(super) struct TokenFile(BTreeMap<Key, Identity>);

impl TokenFile {
    pub(super) fn read(file: &Path) -> Result<Self, AccessError> {
        let text = std::fs::read_to_string(file).map_err(|why| AccessError::in_file(file, why))?;
        Self::parse(&text)
            .map_err(|line| AccessError::in_file(file, format!(r#"line {line} is not TOKEN,USER,UID[,"GROUP,…"]"#)))
    }

    /// Of a faulty line only the number is told, for it holds a secret.
    fn parse(text: &str) -> Result<Self, usize> {
        let mut users = BTreeMap::new();
        // A byte order mark would become part of the first token.
        let text = quorate_api::config_file::without_bom(text);
        for (number, line) in (1_usize..).zip(text.lines()).filter(|(_, line)| !line.is_empty()) {
            let cells = cells(line).ok_or(number)?;
            let [token, user, uid, more @ ..] = &cells[..] else { return Err(number) };
            let groups: Vec<&str> = more.iter().take(1).flat_map(|groups| groups.split(',')).collect();
            if !token.is_empty() {
                users.insert(key(token), Identity { uid: uid.clone(), ..Identity::new(user, &groups) });
            }
        }
        Ok(Self(users))
    }

    pub(super) fn identify(&self, token: &str) -> Option<Identity> {
        self.0.get(&key(token)).cloned()
    }
}

/// Of one line of CSV; none if its quotes are amiss.
fn cells(line: &str) -> Option<Vec<String>> {
    let mut is_quoted = false;
    let ends_cell = |letter: char| {
        is_quoted ^= letter == '"';
        letter == ',' && !is_quoted
    };
    let unquoted = |cell: &str| match cell.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(inner) => (!inner.replace("\"\"", "").contains('"')).then(|| inner.replace("\"\"", "\"")),
        None => (!cell.contains('"')).then(|| cell.to_owned()),
    };
    line.split(ends_cell).map(unquoted).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_saved_on_windows_has_the_same_tokens() {
        let file = TokenFile::parse("\u{feff}first,ann,1,dev\r\n").unwrap();
        assert_eq!(file.identify("first").unwrap().groups, ["dev"]);
    }

    #[test]
    fn a_faulty_line_is_told_by_its_number() {
        for line in ["t,u", r#"t,u,1,"a,b"#, r#"t,u,1,a"b"#, r#"t,u,1,"a"b"c""#] {
            assert_eq!(TokenFile::parse(&format!("t,u,1\r\n\n{line}")).unwrap_err(), 3, "{line}");
        }
    }
}
