//! From the seeds of a resource to scripts. Each seed is created, read in every form, mutated in dry runs, and removed;
//! the first of each version also goes through all `verbs`.

mod selectors;
mod subresources;
mod verbs;

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use http::Method;
use quorate_api::codec::{canonicalize, protobuf};
use quorate_api::name::Gvk;
use quorate_api::patch::merge;
use quorate_api::schema::{self, Type};
use serde_json::{Value, json};

use super::case::{APPLY, Case, Effect, JSON_PATCH, MERGE, PROTOBUF, STRATEGIC, Script, TABLE};
use super::kinds::Kind;
use super::mutation::{Mutation, Mutator};
use super::seed::{Probe, Seed};

/// An object, and where it is sent.
struct Target<'a> {
    kind: &'a Kind,
    /// The other group-versions that serve the same objects.
    twins: Vec<&'a Kind>,
    /// None of a custom resource.
    schema: Option<&'static Type>,
    object: &'a Value,
    name: &'a str,
    collection: String,
    path: String,
}

pub(super) fn scripts(subject: &str, seeds: &[Seed], kinds: &[Kind]) -> Result<Vec<Script>> {
    let targets: Vec<Target> = seeds.iter().map(|seed| Target::new(&seed.object, kinds)).collect::<Result<_>>()?;
    for kind in kinds.iter().filter(|kind| kind.subject() == subject) {
        ensure!(seeds.iter().any(|seed| kind.describes(&seed.object)), "no seed of {}", kind.api_version);
    }
    let valid = seeds.iter().zip(&targets).filter(|(seed, _)| seed.is_mutated());
    let mut mutator = Mutator::new(valid.filter_map(|(_, target)| Some((target.schema?, target.object))));
    let (mut versions, mut selected, mut scripts) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for (seed, target) in seeds.iter().zip(&targets) {
        let is_first = versions.insert(&target.kind.api_version);
        let is_stored = target.kind.serves("update");
        let mut trials = Trials::default();
        if seed.is_mutated() && target.kind.serves("create") {
            trials.whole(target)?;
            let mutations = match target.schema {
                Some(schema) => mutator.mutations(schema, target.object),
                None => mutator.untyped(target.object),
            };
            for mutation in mutations {
                trials.mutation(target, &mutation);
            }
        }
        for probe in &seed.probes {
            trials.probe(target, probe)?;
        }
        let mut cases = trials.creates;
        cases.extend(target.creation(seed.is_mutated() && is_stored));
        if is_stored {
            cases.extend(target.reads());
            cases.extend(selectors::cases(target, &mut selected));
            cases.extend(trials.updates);
            cases.extend(target.removal());
        }
        scripts.push(script(subject, seed, cases, kinds)?);
        if is_first {
            let cases = if is_stored { verbs::of_stored(target)? } else { verbs::of_unstored(target) };
            scripts.push(script(subject, seed, cases, kinds)?);
        }
    }
    Ok(scripts)
}

/// A namespace in which pods can be created, and get no volume with a random name.
pub(super) fn namespace(name: &str) -> Vec<Case> {
    let account = json!({"metadata": {"name": "default"}, "automountServiceAccountToken": false});
    let cases = [
        Case::post("create the namespace", "/api/v1/namespaces", &json!({"metadata": {"name": name}})),
        Case::post("create its service account", &format!("/api/v1/namespaces/{name}/serviceaccounts"), &account),
    ];
    cases.map(|case| case.effect(Effect::Fixture)).into()
}

fn script(subject: &str, seed: &Seed, cases: Vec<Case>, kinds: &[Kind]) -> Result<Script> {
    let needs: Vec<Target> = seed.needs.iter().map(|object| Target::new(object, kinds)).collect::<Result<_>>()?;
    let fixture = |case: Case| Case { name: format!("needs: {}", case.name), ..case.effect(Effect::Fixture) };
    let before = needs.iter().flat_map(|needed| needed.creation(true)).map(fixture);
    let after = needs.iter().rev().flat_map(Target::removal).map(fixture);
    let target = Target::new(&seed.object, kinds)?;
    let served = target.schema.is_none().then(|| Case::get("served", &target.selection()).query("until=found"));
    let cases = before.chain(served.map(fixture)).chain(cases).chain(after).map(Case::by_tester).collect();
    Ok(Script::new(subject, seed.object["metadata"]["name"].as_str().unwrap_or_default(), cases))
}

impl<'a> Target<'a> {
    fn new(object: &'a Value, kinds: &'a [Kind]) -> Result<Self> {
        let kind = kinds.iter().find(|kind| kind.describes(object));
        let kind =
            kind.with_context(|| format!("the peer serves no {} in {}", object["kind"], object["apiVersion"]))?;
        let is_twin = |other: &&Kind| other.plural == kind.plural && other.api_version != kind.api_version;
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        Ok(Self {
            kind,
            twins: kinds.iter().filter(is_twin).collect(),
            schema: schema_of(object).ok(),
            object,
            name,
            collection: kind.collection(),
            path: format!("{}/{}", kind.collection(), escaped(name)),
        })
    }

    fn below(&self, subresource: &str) -> String {
        format!("{}/{subresource}", self.path)
    }

    /// The collection without the objects that a server starts with.
    fn selection(&self) -> String {
        format!("{}?fieldSelector=metadata.name%3D{}", self.collection, escaped(self.name))
    }

    fn with(&self, patch: &Value) -> Value {
        merge::apply(self.object, patch)
    }

    /// An apply configuration that has nothing but `fields`.
    fn only(&self, fields: &Value) -> Value {
        let (version, kind) = (&self.kind.api_version, &self.kind.response.kind);
        merge::apply(&json!({"apiVersion": version, "kind": kind, "metadata": {"name": self.name}}), fields)
    }

    /// The status, if it is written through a subresource.
    fn status(&self) -> Option<Value> {
        self.kind.subresource("status").and(self.object.get("status")).map(|status| json!({"status": status}))
    }

    fn creation(&self, is_valid: bool) -> Vec<Case> {
        let create = Case::post("create", &self.collection, self.object);
        let mut cases = vec![create.effect(Effect::Create).must_succeed(is_valid)];
        if let Some(status) = self.status() {
            if self.kind.subresource("approval").is_some() {
                let conditions = json!({"status": {"conditions": status["status"]["conditions"]}});
                cases.push(Case::patch("set the approval", &self.below("approval"), MERGE, &conditions));
            }
            cases.push(Case::patch("set the status", &self.below("status"), MERGE, &status).must_succeed(is_valid));
        }
        cases
    }

    fn reads(&self) -> Vec<Case> {
        let mut cases = vec![
            Case::get("get", &self.path),
            Case::get("get in protobuf", &self.path).accept(PROTOBUF),
            Case::get("get as a table", &self.path).query("includeObject=None").accept(TABLE),
        ];
        cases.extend(self.kind.subresource("scale").map(|_| Case::get("get the scale", &self.below("scale"))));
        for twin in &self.twins {
            let (version, path) = (&twin.api_version, format!("{}/{}", twin.collection(), escaped(self.name)));
            let label = json!({"apiVersion": version, "metadata": {"labels": {"through": "twin"}}});
            cases.extend([
                Case::get(&format!("get as {version}"), &path),
                Case::edit(&format!("update as {version}"), &path, &path, &label).dry(),
                apply(&format!("apply as {version}"), &path, "twin", &self.only(&label)).dry(),
            ]);
        }
        cases
    }

    /// Whatever holds the object: a grace period, finalizers.
    fn removal(&self) -> Vec<Case> {
        let table = Case::get("get as a table after the deletion", &self.path).query("includeObject=None");
        // Both servers finalize a definition in the background.
        let is_definition = self.object["kind"] == "CustomResourceDefinition";
        let table = if is_definition { table.query(super::exchange::UNTIL_GONE) } else { table };

        let mut cases = vec![
            Case::delete("delete", &self.path, &json!({})),
            table.accept(TABLE),
            Case::patch("remove the finalizers", &self.path, MERGE, &json!({"metadata": {"finalizers": null}})),
        ];
        if self.kind.subresource("finalize").is_some() {
            cases.push(Case::edit("finalize", &self.path, &self.below("finalize"), &json!({"spec": null})));
        }
        let at_once = json!({"gracePeriodSeconds": 0, "propagationPolicy": "Background"});
        cases.push(Case::delete("delete at once", &self.path, &at_once));
        cases
    }
}

/// Dry runs: those for before the object exists, and those for after.
#[derive(Default)]
struct Trials {
    creates: Vec<Case>,
    updates: Vec<Case>,
}

impl Trials {
    fn whole(&mut self, target: &Target) -> Result<()> {
        let Target { path, object, .. } = target;
        if let Some(schema) = target.schema {
            let mut normal = target.object.clone();
            canonicalize(schema, &mut normal)?;
            let gvk = Gvk::from_type_fields(&target.kind.api_version, &target.kind.response.kind)?;
            let encoded = protobuf::encode(&gvk, schema, &normal)?;
            let create = Case::new("create in protobuf", Method::POST, &target.collection, encoded);
            self.creates.push(create.header("content-type", PROTOBUF).accept(PROTOBUF).dry());
        }
        self.creates.push(apply("create by apply", path, "first", object).dry());
        self.updates.extend([
            Case::edit("update with what was read", path, path, &json!({})).dry(),
            Case::put(
                "update with the seed",
                path,
                &target.with(&json!({"metadata": {"resourceVersion": "$REVISION"}})),
            )
            .dry(),
            Case::patch("strategic patch with the seed", path, STRATEGIC, object).dry(),
            apply("apply the seed", path, "first", object).dry(),
        ]);
        if target.status().is_some() {
            self.updates.push(apply("apply the seed to the status", &target.below("status"), "first", object).dry());
            self.updates.push(Case::patch("update without the status", path, MERGE, &json!({"status": null})).dry());
        }
        Ok(())
    }

    /// Updates are JSON patches, which leave alone what defaults and admission have added around the field.
    fn mutation(&mut self, target: &Target, mutation: &Mutation) {
        let patch = |verb, path| Case::patch(&format!("{verb} {mutation}"), path, JSON_PATCH, &mutation.patch()).dry();
        let status = target.below("status");
        if mutation.is_of_status() && target.kind.subresource("status").is_some() {
            self.updates.push(patch("status", &status));
            return;
        }
        let mutated = mutation.applied_to(target.object);
        self.creates.push(Case::post(&format!("create {mutation}"), &target.collection, &mutated).dry());
        if mutation.is_also_update {
            self.updates.push(patch("update", &target.path));
        }
    }

    fn probe(&mut self, target: &Target, probe: &Probe) -> Result<()> {
        let patch = &probe.patch;
        if let Some(subresource) = &probe.subresource {
            self.updates.push(subresources::probe(target, subresource, patch)?.dry());
            return Ok(());
        }
        self.creates.push(Case::post(&format!("create {patch}"), &target.collection, &target.with(patch)).dry());
        self.updates.push(Case::patch(&format!("update {patch}"), &target.path, MERGE, patch).dry());
        if patch.get("status").is_some() && target.kind.subresource("status").is_some() {
            self.updates.push(subresources::probe(target, "status", patch)?.dry());
        }
        Ok(())
    }
}

fn apply(name: &str, path: &str, manager: &str, configuration: &Value) -> Case {
    Case::patch(name, path, APPLY, configuration).query(&format!("fieldManager={manager}"))
}

fn schema_of(object: &Value) -> Result<&'static Type> {
    let [version, kind] = ["apiVersion", "kind"].map(|field| object[field].as_str().unwrap_or_default());
    schema::for_version_kind(version, kind).with_context(|| format!("no schema of {kind} in {version}"))
}

fn escaped(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte);
    text.bytes()
        .map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}
