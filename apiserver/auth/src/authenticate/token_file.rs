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
        Self::parse(&text, |line, why| tracing::warn!(file = %file.display(), line, "{why}"))
            .map_err(|line| AccessError::in_file(file, format!(r#"line {line} is not TOKEN,USER,UID[,"GROUP,…"]"#)))
    }

    /// Only the number of a faulty line is reported, for it holds a secret. Lines that kube-apiserver accepts but that
    /// are likely mistakes go to `warn`.
    fn parse(text: &str, mut warn: impl FnMut(usize, &'static str)) -> Result<Self, usize> {
        let mut users = BTreeMap::new();
        // A byte order mark would become part of the first token.
        let text = quorate_api::config_file::without_bom(text);
        for (number, line) in (1_usize..).zip(text.lines()).filter(|(_, line)| !line.is_empty()) {
            // kube-apiserver has no comments: a user whose line was commented out would only have to prefix the token.
            if line.trim_start().starts_with('#') {
                continue;
            }
            let cells = cells(line).ok_or(number)?;
            let [token, user, uid, more @ ..] = &cells[..] else { return Err(number) };
            let groups: Vec<&str> = more.iter().take(1).flat_map(|groups| groups.split(',')).collect();
            let identity = Identity { uid: uid.clone(), ..Identity::new(user, &groups) };
            let is_repeated = !token.is_empty() && users.insert(key(token), identity).is_some();
            let doubts = [
                (token.is_empty(), "the line has no token and is skipped"),
                (is_repeated, "the token is also on an earlier line, which this one replaces"),
                (more.iter().skip(1).any(|cell| !cell.is_empty()), "only the fourth column has groups; quote them all"),
                (cells.iter().any(|cell| cell.trim() != cell), "spaces around a value are part of it; remove them"),
            ];
            doubts.into_iter().filter(|(applies, _)| *applies).for_each(|(_, why)| warn(number, why));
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
        let file = TokenFile::parse("\u{feff}first,ann,1,dev\r\n", |_, why| panic!("{why}")).unwrap();
        assert_eq!(file.identify("first").unwrap().groups, ["dev"]);
    }

    #[test]
    fn a_line_that_is_commented_out_has_no_token() {
        let file =
            TokenFile::parse("# Left in May\n#old,ann,1\n #older,bob,2\nnew,cy,3", |_, why| panic!("{why}")).unwrap();
        assert_eq!(file.0.into_values().map(|identity| identity.user).collect::<Vec<_>>(), ["cy"]);
    }

    #[test]
    fn a_likely_mistake_is_logged_with_its_line() {
        for line in ["t,b,2", "u,b,2,dev,ops", "u ,b,2", ",b,2"] {
            let mut warned = Vec::new();
            TokenFile::parse(&format!("t,a,1,\"dev,ops\"\n{line}"), |number, _| warned.push(number)).unwrap();
            assert_eq!(warned, [2], "{line}");
        }
    }

    #[test]
    fn a_faulty_line_is_told_by_its_number() {
        for line in ["t,u", r#"t,u,1,"a,b"#, r#"t,u,1,a"b"#, r#"t,u,1,"a"b"c""#] {
            assert_eq!(TokenFile::parse(&format!("t,u,1\r\n\n{line}"), |_, _| ()).unwrap_err(), 3, "{line}");
        }
    }
}
