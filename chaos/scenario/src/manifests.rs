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
use crate::world::say;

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
    for folder in files.iter().filter(|file| file.is_dir()) {
        say(format_args!("warning: the subdirectory {} is not applied unless it is listed too", folder.display()));
    }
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
            if text(&object, "/metadata/annotations/helm.sh~1hook").starts_with("test") {
                say(format_args!("{}:{line}: leaving out a Helm test, as `helm install` does", file.display()));
                continue;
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
        let unserved = "the kind is not served; check `apiVersion` and `kind`, or add its definition";
        let list = api.get(&base).context(unserved)?;
        let is_it = |resource: &&Value| text(resource, "/kind") == kind && !text(resource, "/name").contains('/');
        let resource = items(&list, "/resources").iter().find(is_it).context(unserved)?;
        let namespace = self.object.pointer("/metadata/namespace").and_then(Value::as_str).unwrap_or(default_namespace);
        let scope =
            if resource["namespaced"] == true { format!("/namespaces/{}", escape(namespace)) } else { String::new() };
        Ok(format!("{base}{scope}/{}/{}", text(resource, "/name"), escape(text(&self.object, "/metadata/name"))))
    }

    /// Returns the object's path. The outer error may clear by itself; the inner one is final.
    fn apply(&self, api: &Api, default_namespace: &str) -> Result<Result<String>> {
        let path = self.path(api, default_namespace).with_context(|| self.title())?;
        let call = Request::apply(&path, "quorate-chaos", &self.object).query("fieldValidation", "Strict");

        match api.json(&call) {
            Err(failure) if failure.may_clear() => Err(failure).context(self.title()),
            answer => Ok(answer.map(|_| path).with_context(|| self.title())),
        }
    }
}

/// Applies Namespaces first and the rest in order, and waits until the workloads are ready. An object that has to wait
/// for its definition or a webhook does not hold up later ones, which may be what it waits for.
pub(crate) fn deploy(manifests: &[Manifest], api: &Api, namespace: &str, deadline: Duration) -> Result<()> {
    let mut pending: Vec<&Manifest> = manifests.iter().collect();
    pending.sort_by_key(|manifest| text(&manifest.object, "/kind") != "Namespace");

    let mut applied = Vec::new();
    await_until("applying the manifests", deadline, || {
        let mut obstacle = None;
        for manifest in std::mem::take(&mut pending) {
            match manifest.apply(api, namespace) {
                Ok(Ok(path)) => applied.push((manifest, path)),
                Ok(Err(refusal)) => return Ok(Some(Err(refusal))),
                Err(error) => {
                    obstacle.get_or_insert(error);
                    pending.push(manifest);
                }
            }
        }
        obstacle.map_or(Ok(Some(Ok(()))), Err)
    })??;

    // Other objects have nothing to wait for, and an operator may have consumed them already.
    applied.retain(|(manifest, _)| text(&manifest.object, "/kind") == "DaemonSet" || readiness(&manifest.object).1 > 0);
    for (manifest, path) in applied {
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
