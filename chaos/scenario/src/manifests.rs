//! The user's manifests: read before anything starts, applied by server-side apply, and awaited.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use quorate_api::codec::{FieldValidation, yaml};
use quorate_lab::await_until::await_until;
use quorate_reflector::client::{Request, escape, items, text};
use serde_json::Value;

use crate::api::Api;
use crate::spec::read_text;

/// A CustomResourceDefinition, or a hub's own kinds, take a moment to be served.
const DISCOVERY_DEADLINE: Duration = Duration::from_secs(30);

#[derive(Debug, Clone)]
pub(crate) struct Manifest {
    file: PathBuf,
    /// Where its document begins.
    line: usize,
    source: String,
    pub(crate) object: Value,
}

/// The objects of a file, or of a directory's YAML and JSON files in the order of their names.
pub(crate) fn read(path: &Path) -> Result<Vec<Manifest>> {
    if !path.is_dir() {
        return parse(path, &read_text(path)?);
    }
    let mut files: Vec<PathBuf> = std::fs::read_dir(path)?.flatten().map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|own| ["yaml", "yml", "json"].iter().any(|known| own == *known)));
    files.sort();
    Ok(files.iter().map(|file| parse(file, &read_text(file)?)).collect::<Result<Vec<_>>>()?.concat())
}

pub(crate) fn parse(file: &Path, content: &str) -> Result<Vec<Manifest>> {
    let mut documents = vec![(1, String::new())];
    for (index, line) in content.lines().enumerate() {
        let is_separator =
            line.strip_prefix("---").is_some_and(|rest| rest.trim().is_empty() || rest.trim().starts_with('#'));
        match documents.last_mut() {
            Some((_, source)) if !is_separator => source.extend([line, "\n"]),
            _ => documents.push((index + 2, String::new())),
        }
    }
    let mut manifests = Vec::new();
    for (line, source) in documents {
        if source.lines().all(|line| line.trim().is_empty() || line.trim().starts_with('#')) {
            continue;
        }
        // Padded, so that the decoder counts lines as the file does.
        let padded = "\n".repeat(line - 1) + &source;
        let decoded = yaml::decode(padded.as_bytes(), None, FieldValidation::Strict);
        let value = decoded.with_context(|| format!("{}:{line}: invalid manifest", file.display()))?.value;
        let objects = if text(&value, "/kind") == "List" { items(&value, "/items").to_vec() } else { vec![value] };
        for object in objects {
            if text(&object, "/kind") == "Kustomization" || file.file_stem().is_some_and(|stem| stem == "kustomization")
            {
                bail!("{}: kustomize is not applied; list the output of `kubectl kustomize` instead", file.display());
            }
            if let Some(field) =
                ["/apiVersion", "/kind", "/metadata/name"].iter().find(|field| text(&object, field).is_empty())
            {
                bail!("{}:{line}: the object has no {}; add it", file.display(), field[1..].replace('/', "."));
            }
            manifests.push(Manifest { file: file.to_owned(), line, source: source.clone(), object });
        }
    }
    Ok(manifests)
}

impl Manifest {
    /// `FILE:LINE` of the first line that contains `word`, else of the document.
    pub(crate) fn place(&self, word: &str) -> String {
        let offset = self.source.lines().position(|line| line.contains(word) && !line.trim_start().starts_with('#'));
        format!("{}:{}", self.file.display(), self.line + offset.unwrap_or(0))
    }

    fn title(&self) -> String {
        format!("{}: {} {}", self.place("kind"), text(&self.object, "/kind"), text(&self.object, "/metadata/name"))
    }

    fn path(&self, api: &Api, default_namespace: &str) -> Result<String> {
        let (version, kind) = (text(&self.object, "/apiVersion"), text(&self.object, "/kind"));
        let base = if version.contains('/') { format!("/apis/{version}") } else { format!("/api/{version}") };
        let resource = await_until("the kind to be served", DISCOVERY_DEADLINE, || {
            let list = api.get(&base)?;
            let is_it = |resource: &&Value| text(resource, "/kind") == kind && !text(resource, "/name").contains('/');
            Ok(items(&list, "/resources").iter().find(is_it).cloned())
        })?;
        let namespace = self.object.pointer("/metadata/namespace").and_then(Value::as_str).unwrap_or(default_namespace);
        let scope =
            if resource["namespaced"] == true { format!("/namespaces/{}", escape(namespace)) } else { String::new() };
        Ok(format!("{base}{scope}/{}/{}", text(&resource, "/name"), escape(text(&self.object, "/metadata/name"))))
    }
}

/// Applies all of them in order, and waits until their workloads are ready.
pub(crate) fn deploy(manifests: &[Manifest], api: &Api, namespace: &str, deadline: Duration) -> Result<()> {
    let mut paths = Vec::new();
    for manifest in manifests {
        let path = manifest.path(api, namespace).with_context(|| manifest.title())?;
        let call = Request::apply(&path, "quorate-chaos", &manifest.object).query("fieldValidation", "Strict");
        // Server-side apply answers a value of the wrong type with 500, which no retry cures.
        let applied = api
            .json(&call)
            .or_else(|failure| if failure.code() == Some(500) { Err(failure) } else { api.retry(&call) });
        applied.with_context(|| manifest.title())?;
        paths.push(path);
    }
    for (manifest, path) in manifests.iter().zip(paths) {
        await_until(&format!("{} to be ready", manifest.title()), deadline, || {
            let (ready, wanted) = readiness(&api.get(&path)?);
            ensure!(ready >= wanted, "{ready} of {wanted} replicas are ready");
            Ok(Some(()))
        })?;
    }
    Ok(())
}

/// Ready and wanted replicas; none of none for what is not a workload.
fn readiness(object: &Value) -> (u64, u64) {
    let count = |pointer: &str| object.pointer(pointer).and_then(Value::as_u64);
    match text(object, "/kind") {
        "Deployment" | "StatefulSet" | "ReplicaSet" | "ReplicationController" => {
            (count("/status/readyReplicas").unwrap_or(0), count("/spec/replicas").unwrap_or(1))
        }
        "DaemonSet" if count("/status/observedGeneration").is_none() => (0, 1),
        "DaemonSet" => {
            (count("/status/numberReady").unwrap_or(0), count("/status/desiredNumberScheduled").unwrap_or(0))
        }
        _ => (0, 0),
    }
}
