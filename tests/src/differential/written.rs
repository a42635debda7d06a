//! Hand-written scripts, as `tests/seeds/README.md` describes them.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::Value;

use super::case::{APPLY, Case, JSON, JSON_PATCH, MERGE, STRATEGIC, Script};
use super::generate;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Step {
    name: String,
    #[serde(rename = "do")]
    request: String,
    #[serde(rename = "type")]
    content_type: Option<String>,
    body: Option<Value>,
    text: Option<String>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
}

pub(super) fn read(folder: &Path) -> Result<Vec<Script>> {
    let mut scripts = Vec::new();
    for entry in std::fs::read_dir(folder).with_context(|| folder.display().to_string())? {
        let path = entry?.path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        let mut cases = generate::namespace(&name);
        for step in super::read_yaml::<Vec<Step>>(&path)? {
            cases.push(step.case(&name).with_context(|| format!("{}: {}", path.display(), step.name))?);
        }
        scripts.push(Script::new(&format!("scripts/{name}"), "", cases));
    }
    scripts.sort_by(|a, b| a.subject.cmp(&b.subject));
    Ok(scripts)
}

impl Step {
    fn case(&self, namespace: &str) -> Result<Case> {
        let (method, path) = self.request.split_once(' ').context("`do` must be a method and a path")?;
        let path = path.replacen("/~", &format!("/namespaces/{namespace}"), 1);
        let body = self.text.clone().or_else(|| self.body.as_ref().map(Value::to_string));
        let content_type = match self.content_type.as_deref() {
            Some("json-patch") => Some(JSON_PATCH),
            Some("merge") => Some(MERGE),
            Some("strategic") => Some(STRATEGIC),
            Some("apply") => Some(APPLY),
            given => given.or(body.as_ref().map(|_| JSON)),
        };
        let mut case = Case::new(&self.name, method.parse()?, &path, body.unwrap_or_default().into_bytes());
        case.headers.extend(self.headers.clone());
        if let Some(content_type) = content_type {
            case = case.header("content-type", content_type);
        }
        Ok(if self.headers.contains_key("impersonate-user") { case } else { case.by_tester() })
    }
}
