//! Loads kubeconfigs as kubectl does: read each file, merge them, and keep what the current context uses.
//!
//! kube's own loader decodes every entry into types that are stricter than client-go's, so an unused context without a
//! cluster fails the whole list. Here only the entries in use reach those types.

use std::io;
use std::path::Path;

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::{Kubeconfig, Section, problem};
use crate::config_file::decode;

const SECTIONS: [Section; 3] = [Section::Cluster, Section::Context, Section::User];
/// The fields of an entry that name a file.
const FILES: [&str; 4] =
    ["/cluster/certificate-authority", "/user/client-certificate", "/user/client-key", "/user/tokenFile"];

impl Kubeconfig {
    /// From the content of the file at the absolute `path`. The files that it names become absolute too.
    pub fn of_file(bytes: &[u8], path: &Path) -> Result<Self, String> {
        let text = decode(bytes)?;
        let mut file = Self::parse(text.as_bytes()).map_err(|_quoting| problem(&text))?;

        for entry in file.0.values_mut().filter_map(Value::as_array_mut).flatten() {
            // A plugin's bare name is looked up on the PATH.
            let plugin = entry["user"]["exec"]["command"].as_str().is_some_and(|command| command.contains('/'));
            for pointer in FILES.into_iter().chain(plugin.then_some("/user/exec/command")) {
                if let Some(Value::String(name)) = entry.pointer_mut(pointer).filter(|name| **name != "") {
                    *name = path.parent().unwrap_or(path).join(&*name).to_string_lossy().into_owned();
                }
            }
        }

        Ok(file)
    }

    /// Adds a later file of a list. The first file to define a name, or the current context, wins.
    pub fn merge(&mut self, later: &Self) {
        for section in SECTIONS {
            for (name, fields) in later.entries(section) {
                if self.get(section, name).is_none() {
                    self.add(section, name, fields.clone());
                }
            }
        }

        if self.current_context().is_empty() {
            self.use_context(later.current_context());
        }
    }

    /// Only the current context, its cluster and its user, without the fields that kubectl takes for unset.
    pub fn minify(&self) -> Result<Self, String> {
        let current = self.current_context();
        if current.is_empty() {
            return Err("there is no current-context".to_owned());
        }
        let context = self.get(Section::Context, current).ok_or_else(|| format!("there is no context {current:?}"))?;
        let Some(server) = self.current(Section::Cluster)["server"].as_str().filter(|server| !server.is_empty()) else {
            return Err(format!("the context {current:?} has no cluster with a server"));
        };

        let mut kept = Self::default();
        kept.use_context(current);
        for section in SECTIONS {
            let name = if section == Section::Context { Some(current) } else { context[section.keys().1].as_str() };
            let mut fields = self.current(section).clone();
            if section == Section::Cluster && !server.contains("://") {
                fields["server"] = format!("https://{server}").into();
            }
            normalize(&mut fields);
            kept.add(section, name.unwrap_or_default(), fields);
        }

        Ok(kept)
    }

    /// The result of [`Self::minify`] as a client library's type. `read` returns the text of the file at a path.
    pub fn typed<T: DeserializeOwned>(&self, read: impl FnOnce(String) -> io::Result<String>) -> Result<T, String> {
        let mut file = self.clone().into_json();
        if let Some(user) = file.pointer_mut("/users/0/user").and_then(Value::as_object_mut)
            && let Some(Value::String(path)) = user.get("tokenFile")
            && let Ok(text) = read(path.clone())
        {
            prefer_token_file(user, &text);
        }

        serde_json::from_value(file).map_err(|_quoting| {
            "a field of the context, its cluster or its user has the wrong type; `kubectl config view` names it"
                .to_owned()
        })
    }
}

/// client-go trims the file's `text`, and prefers it to `token`. kube does neither, but it rereads a file that it can use.
fn prefer_token_file(user: &mut Map<String, Value>, text: &str) {
    match text.trim() {
        "" => {}
        token if token == text => drop(user.remove("token")),
        token => drop(user.insert("token".to_owned(), token.into())),
    }
}

/// Go reads null and "" as a field's zero value, and skips line breaks in base64.
fn normalize(value: &mut Value) {
    let Some(fields) = value.as_object_mut() else { return };
    fields.retain(|_, field| !field.is_null() && *field != "");

    for (name, field) in fields {
        match field {
            Value::String(data) if name.ends_with("-data") => data.retain(|digit| !matches!(digit, '\r' | '\n')),
            Value::Array(extensions) if name == "extensions" => extensions.retain(|own| !own["extension"].is_null()),
            // kube skips a variable without a value, which would leave the inherited one in force.
            Value::Array(variables) if name == "env" => {
                for variable in variables.iter_mut().filter(|own| own.is_object() && own["value"].is_null()) {
                    variable["value"] = "".into();
                }
            }
            other => normalize(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const OWN: &str = "current-context: c\ncontexts: [{name: c, context: {cluster: k, user: u}}]\n";

    fn load(files: &[&str]) -> Result<Kubeconfig, String> {
        let mut merged = Kubeconfig::default();
        for (number, text) in files.iter().enumerate() {
            merged.merge(&Kubeconfig::of_file(text.as_bytes(), Path::new(&format!("/{number}/config")))?);
        }
        merged.minify()
    }

    #[test]
    fn the_first_definition_wins_and_paths_start_at_its_file() {
        let cluster = "clusters: [{name: k, cluster: {server: 'm1:6443', certificate-authority: ca.crt}}]";
        let rest = "current-context: other\nclusters: [{name: k, cluster: {server: 'https://m2'}}]\n\
                    contexts: [{name: other, context: {namespace: shop}}]\n\
                    users: [{name: u, user: {tokenFile: /token, client-key: '', exec: {command: bin/login}}}]";
        let file = load(&["", cluster, OWN, rest]).unwrap();

        let expected = json!({"server": "https://m1:6443", "certificate-authority": "/1/ca.crt"});
        assert_eq!(*file.current(Section::Cluster), expected);
        assert_eq!(*file.current(Section::User), json!({"tokenFile": "/token", "exec": {"command": "/3/bin/login"}}));
        assert_eq!(file.entries(Section::Context).map(|(name, _)| name).collect::<Vec<_>>(), ["c"]);
    }

    #[test]
    fn unset_fields_and_line_breaks_in_base64_are_dropped() {
        let rest = "clusters: [{name: k, cluster: {server: 'https://m1', proxy-url: ''}}]\n\
                    users: [{name: u, user: {client-key-data: \"LS0t\\nLS1C\\n\", auth-provider: {name: gcp, config: null}}}]";
        let file = load(&[OWN, rest]).unwrap();

        assert_eq!(*file.current(Section::Cluster), json!({"server": "https://m1"}));
        assert_eq!(
            *file.current(Section::User),
            json!({"client-key-data": "LS0tLS1C", "auth-provider": {"name": "gcp"}})
        );
    }

    #[test]
    fn empty_variables_and_extensions_fit_the_types_of_kube() {
        let rest = "clusters: [{name: k, cluster: {server: 'https://m1', extensions: [{name: x, extension: null}]}}]\n\
                    users: [{name: u, user: {exec: {env: [{name: A, value: null}, {name: B}]}}}]";
        let file = load(&[OWN, rest]).unwrap();

        assert_eq!(file.current(Section::Cluster)["extensions"], json!([]));
        assert_eq!(
            file.current(Section::User)["exec"]["env"],
            json!([{"name": "A", "value": ""}, {"name": "B", "value": ""}])
        );
    }

    #[test]
    fn a_token_file_is_trimmed_and_preferred() {
        let rest = "clusters: [{name: k, cluster: {server: m1}}]\nusers: [{name: u, user: {tokenFile: t, token: old}}]";
        let file = load(&[OWN, rest]).unwrap();
        let inline_token = |text: &str| {
            let typed: Value = file.typed(|_path| Ok(text.to_owned())).unwrap();
            typed["users"][0]["user"]["token"].clone()
        };

        assert_eq!(["new\n", "new", "\n"].map(inline_token), [json!("new"), Value::Null, json!("old")]);
    }

    #[test]
    fn what_is_missing_is_named() {
        assert_eq!(
            ["", "current-context: c", OWN].map(|text| load(&[text]).unwrap_err()),
            [
                "there is no current-context",
                "there is no context \"c\"",
                "the context \"c\" has no cluster with a server"
            ]
        );
    }

    #[test]
    fn utf_16_is_read() {
        let bytes: Vec<u8> = format!("\u{feff}{OWN}").encode_utf16().flat_map(u16::to_be_bytes).collect();
        assert_eq!(Kubeconfig::parse(&bytes).unwrap().current_context(), "c");
    }
}
