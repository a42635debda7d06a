//! Reads and writes kubeconfig files. Entries stay JSON, so that fields unknown here survive a copy.

mod load;

use std::fmt;

use serde_json::{Map, Value, json};

use crate::codec::{DecodeError, FieldValidation, yaml};

/// One of the three lists of named entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    Cluster,
    Context,
    User,
}

impl Section {
    /// The key of the list, and that of an entry's fields.
    fn keys(self) -> (&'static str, &'static str) {
        match self {
            Self::Cluster => ("clusters", "cluster"),
            Self::Context => ("contexts", "context"),
            Self::User => ("users", "user"),
        }
    }
}

/// A kubeconfig. What is absent or of another type reads as null.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Kubeconfig(Map<String, Value>);

/// Shows nothing: it holds keys and tokens.
impl fmt::Debug for Kubeconfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kubeconfig").finish_non_exhaustive()
    }
}

impl From<Value> for Kubeconfig {
    fn from(document: Value) -> Self {
        if let Value::Object(fields) = document { Self(fields) } else { Self::default() }
    }
}

impl Kubeconfig {
    /// From YAML or JSON.
    pub fn parse(bytes: &[u8]) -> Result<Self, DecodeError> {
        let text = crate::config_file::decode(bytes);
        let bytes = text.as_deref().map_or(bytes, str::as_bytes);
        Ok(yaml::decode(bytes, None, FieldValidation::Ignore)?.value.into())
    }

    /// One user at one cluster, each with its name and fields, in the current context `USER@CLUSTER`.
    pub fn single(cluster: (&str, Value), user: (&str, Value)) -> Self {
        let (mut config, context) = (Self::default(), format!("{}@{}", user.0, cluster.0));
        config.add(Section::Context, &context, json!({"cluster": cluster.0, "user": user.0}));
        config.add(Section::Cluster, cluster.0, cluster.1);
        config.add(Section::User, user.0, user.1);
        config.use_context(&context);
        config
    }

    pub fn add(&mut self, section: Section, name: &str, fields: Value) {
        let (list, key) = section.keys();
        let entry = Value::from_iter([("name", name.into()), (key, fields)]);
        match self.0.entry(list).or_insert(Value::Null) {
            Value::Array(entries) => entries.push(entry),
            other => *other = vec![entry].into(),
        }
    }

    pub fn use_context(&mut self, name: &str) {
        self.0.insert("current-context".to_owned(), name.into());
    }

    pub fn current_context(&self) -> &str {
        self.0.get("current-context").and_then(Value::as_str).unwrap_or_default()
    }

    /// Whether the section is there as a list, even an empty one.
    pub fn has(&self, section: Section) -> bool {
        self.0.get(section.keys().0).is_some_and(Value::is_array)
    }

    /// Each entry's name, which is empty if it has none, and its fields.
    pub fn entries(&self, section: Section) -> impl Iterator<Item = (&str, &Value)> {
        let (list, key) = section.keys();
        let entries = self.0.get(list).and_then(Value::as_array).into_iter().flatten();
        entries.map(move |entry| (entry["name"].as_str().unwrap_or_default(), &entry[key]))
    }

    pub fn get(&self, section: Section, name: &str) -> Option<&Value> {
        self.entries(section).find(|(own, _)| *own == name).map(|(_, fields)| fields)
    }

    /// The fields of the current context, or of the cluster or user that it names.
    pub fn current(&self, section: Section) -> &Value {
        let context = self.get(Section::Context, self.current_context()).unwrap_or(&Value::Null);
        if section == Section::Context {
            return context;
        }
        self.get(section, context[section.keys().1].as_str().unwrap_or_default()).unwrap_or(&Value::Null)
    }

    pub fn into_json(mut self) -> Value {
        self.0.extend([("apiVersion", "v1"), ("kind", "Config")].map(|(key, text)| (key.to_owned(), text.into())));
        Value::Object(self.0)
    }

    /// The three sections and the current context. Values are written as JSON, which is YAML too, so that nothing in them
    /// can change the file's structure.
    pub fn to_yaml(&self) -> String {
        let [clusters, contexts, users] =
            [Section::Cluster, Section::Context, Section::User].map(|section| self.section_yaml(section));
        let current = Value::from(self.current_context());
        format!(
            "apiVersion: v1\nkind: Config\n{clusters}{contexts}current-context: {current}\npreferences: {{}}\n{users}"
        )
    }

    fn section_yaml(&self, section: Section) -> String {
        let (list, key) = section.keys();
        let entries = self.entries(section).map(|(name, fields)| {
            let (name, fields) = (Value::from(name), fields_yaml(fields));
            // Keys in alphabetical order, as kubectl writes them.
            if section == Section::User {
                format!("\n- name: {name}\n  {key}:{fields}")
            } else {
                format!("\n- {key}:{fields}\n  name: {name}")
            }
        });
        let entries = entries.collect::<Vec<_>>().concat();
        format!("{list}:{}\n", if entries.is_empty() { " []" } else { &entries })
    }
}

/// Why this text cannot be parsed, without quoting any of it.
pub fn problem(text: &str) -> String {
    crate::config_file::document(text).err().unwrap_or_else(|| "invalid YAML".to_owned())
}

fn fields_yaml(fields: &Value) -> String {
    let is_plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=-".contains(&byte));
    let Some(all) = fields.as_object().filter(|all| !all.is_empty() && all.keys().all(|key| is_plain(key))) else {
        return format!(" {fields}");
    };
    let lines = all.iter().map(|(key, value)| match value.as_str() {
        // PEM in base64 stays bare, for scripts that cut it out of the line.
        Some(data) if data.starts_with("LS0t") && is_plain(data) => format!("\n    {key}: {data}"),
        _ => format!("\n    {key}: {value}"),
    });
    lines.collect::<Vec<_>>().concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_layout_is_that_of_kubectl() {
        let cluster = json!({"server": "https://m1:6443", "certificate-authority-data": "LS0tLS1C"});
        let config = Kubeconfig::single(("c", cluster), ("u", json!({"token": "t"})));
        let expected = r#"apiVersion: v1
kind: Config
clusters:
- cluster:
    certificate-authority-data: LS0tLS1C
    server: "https://m1:6443"
  name: "c"
contexts:
- context:
    cluster: "c"
    user: "u"
  name: "u@c"
current-context: "u@c"
preferences: {}
users:
- name: "u"
  user:
    token: "t"
"#;
        assert_eq!(config.to_yaml(), expected);
    }

    #[test]
    fn what_is_written_reads_back() {
        let user = json!({"exec": {"args": ["a: b", "#"], "env": [{"name": "N", "value": "{\"k\":\"\\n\"}"}]}});
        for name in ["no", "007", "a\nusers: []", "\"", ""] {
            let text = Kubeconfig::single((name, json!({})), (name, user.clone())).to_yaml();
            let read = Kubeconfig::parse(text.as_bytes()).unwrap();
            assert_eq!(read.entries(Section::Cluster).collect::<Vec<_>>(), [(name, &json!({}))], "{text}");
            assert_eq!(read.current(Section::User), &user, "{text}");
        }
    }

    #[test]
    fn what_is_absent_is_null() {
        for text in ["a letter", "clusters: 3", "current-context: x\ncontexts: [7]"] {
            let read = Kubeconfig::parse(text.as_bytes()).unwrap();
            assert_eq!((read.has(Section::Cluster), read.current(Section::Cluster)), (false, &Value::Null));
        }
    }
}
