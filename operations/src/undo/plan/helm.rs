//! Keeps the history of a Helm release consistent with its objects.
//!
//! Helm takes the record with the highest revision for the present state. So an undo does what `helm rollback` does: it
//! adds a copy of the former record as a new revision, and marks the deployed ones as superseded.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use quorate_reflector::client::text;
use serde_json::Value;

use super::{Action, Context, Step};
use crate::undo::body;
use crate::undo::object::Wanted;

/// Of a decompressed record.
const MAX_RECORD_BYTES: u64 = 64 << 20;
const DEPLOYED: &str = "deployed";

fn label<'a>(record: &'a Wanted, key: &str) -> &'a str {
    record.object["metadata"]["labels"][key].as_str().unwrap_or_default()
}

fn revision(record: &Wanted) -> u32 {
    label(record, "version").parse().unwrap_or(0)
}

fn is_deployed(record: &Wanted) -> bool {
    label(record, "status") == DEPLOYED
}

fn release_of(step: &Step) -> Option<&str> {
    step.wanted.object["metadata"]["annotations"]["meta.helm.sh/release-name"].as_str()
}

/// By name, each in the order of its revisions.
fn releases(objects: &[Wanted]) -> BTreeMap<&str, Vec<&Wanted>> {
    let mut records: Vec<&Wanted> = objects.iter().filter(|object| object.is_helm_record()).collect();
    records.sort_by_key(|record| revision(record));

    let mut releases = BTreeMap::<_, Vec<_>>::new();
    for record in records {
        releases.entry(label(record, "name")).or_default().push(record);
    }
    releases
}

pub(super) fn amend(context: &Context<'_>, steps: &mut Vec<Step>, now: Timestamp) {
    let stash = &context.facts.stash;
    let former = releases(&context.facts.wanted);
    let today = releases(&context.facts.live.helm_records);

    for step in steps.iter_mut().filter(|step| step.writes() && context.is_named(&step.wanted)) {
        if let Some(release) = release_of(step).map(str::to_owned) {
            step.note(format!(
                "the Helm release {release} is not changed, and its next upgrade may overwrite this object"
            ));
        }
    }

    for (name, records) in &former {
        let planned = match today.get(name) {
            None => records.iter().map(|record| recreate(&stash.whole_wanted(record)?)?.stow(stash)).collect(),
            Some(live) => roll_back(context, records, live, now),
        };
        let mut planned = planned.unwrap_or_else(|error| {
            let mut step = Step::new(records[0].clone(), 0);
            step.hold(format!("the Helm release {name} is left as it is: {error:#}; see `helm history`"));
            vec![step]
        });

        let members: Vec<&Step> = steps.iter().filter(|step| release_of(step) == Some(name)).collect();
        let needs: BTreeSet<String> = members.iter().map(|step| step.wanted.to_string()).collect();
        let held = members.iter().find(|step| step.action == Action::Hold);
        for step in planned.iter_mut().filter(|step| step.writes()) {
            step.needs.extend(needs.iter().cloned());
            if let Some(held) = held {
                step.hold(format!("it would record {} as restored", held.wanted));
            }
        }
        steps.extend(planned);
    }
}

fn creation(record: Wanted) -> Step {
    Step { action: Action::Create, body: body::as_new(&record), ..Step::new(record, 0) }
}

/// A pending record would lock the release, although the `helm` that wrote it has exited.
fn recreate(record: &Wanted) -> anyhow::Result<Step> {
    if !label(record, "status").starts_with("pending") {
        return Ok(creation(record.clone()));
    }

    let mut step = creation(encode(record, decode(record)?, "failed")?);
    step.note("Helm was at work at that time, so this revision comes back as failed");
    Ok(step)
}

/// Neither list is empty.
fn roll_back(context: &Context<'_>, former: &[&Wanted], live: &[&Wanted], now: Timestamp) -> anyhow::Result<Vec<Step>> {
    let skip = |record: &&Wanted| Step {
        action: Action::Skip("Helm keeps its own history"),
        ..Step::new((*record).clone(), 0)
    };
    let mut steps: Vec<Step> = former.iter().map(skip).collect();

    let stash = &context.facts.stash;
    let former_last = &stash.whole_wanted(former[former.len() - 1])?;
    let live_last = &stash.whole_wanted(live[live.len() - 1])?;
    let mut deployed: Vec<&Wanted> = live.iter().copied().filter(|record| is_deployed(record)).collect();
    let reverts_objects = !context.options.only_deleted && context.facts.named.is_none();
    if former_last.object["data"] == live_last.object["data"] || !(reverts_objects || deployed.is_empty()) {
        return Ok(steps);
    }
    // Without a deployed revision, the objects are those of an installation that had not succeeded.
    let target =
        &stash.whole_wanted(former.iter().copied().rfind(|record| is_deployed(record)).unwrap_or(former_last))?;
    if label(target, "status").starts_with("uninstall") {
        return Ok(steps);
    }
    let status = if is_deployed(target) { DEPLOYED } else { "failed" };

    let mut release = decode(target)?;
    let present = decode(live_last)?;
    let mut needs = BTreeSet::new();
    let is_same = ["chart", "config", "manifest"].iter().all(|key| release[key] == present[key]);
    if is_same && (is_deployed(live_last) || label(live_last, "status") == status) {
        deployed.retain(|record| record.name() != live_last.name());
    } else {
        let number = revision(live_last).max(revision(former_last)).checked_add(1).context("invalid revision")?;
        release["version"] = number.into();
        release["info"]["last_deployed"] = now.to_string().into();
        release["info"]["description"] = format!("Rollback to {} by quorate restore", revision(target)).into();

        let mut record = encode(target, release, status)?;
        let metadata = &mut record.object["metadata"];
        metadata["name"] = format!("sh.helm.release.v1.{}.v{number}", label(target, "name")).into();
        metadata["labels"]["version"] = number.to_string().into();
        metadata["uid"] = Value::Null;
        needs.insert(record.to_string());

        let mut step = creation(record);
        step.note(format!(
            "Helm gets revision {number} as a rollback to {}; no hook runs, and objects that later revisions added stay",
            revision(target)
        ));
        steps.push(step.stow(stash)?);
    }

    for record in deployed {
        let action = Action::Update(vec![format!("~ status: {DEPLOYED} -> superseded")]);
        let record = &stash.whole_wanted(record)?;
        let step = Step::new(encode(record, decode(record)?, "superseded")?, 1);
        steps.push(Step { action, needs: needs.clone(), ..step }.stow(stash)?);
    }
    Ok(steps)
}

/// A release is JSON, compressed by gzip and encoded in base64. A Secret encodes it once more.
pub(super) fn decode(record: &Wanted) -> anyhow::Result<Value> {
    let read = || {
        let mut bytes = STANDARD.decode(text(&record.object, "/data/release"))?;
        if record.resource.kind == "Secret" {
            bytes = STANDARD.decode(bytes)?;
        }

        let mut json = Vec::new();
        GzDecoder::new(bytes.as_slice()).take(MAX_RECORD_BYTES).read_to_end(&mut json)?;
        let release: Value = serde_json::from_slice(&json)?;
        ensure!(release["info"].is_object(), "it has no info");
        Ok(release)
    };
    read().with_context(|| format!("cannot decode {record}"))
}

pub(super) fn encode(record: &Wanted, mut release: Value, status: &str) -> anyhow::Result<Wanted> {
    release["info"]["status"] = status.into();
    let mut gzip = GzEncoder::new(Vec::new(), Compression::best());
    gzip.write_all(release.to_string().as_bytes())?;

    let mut data = STANDARD.encode(gzip.finish()?);
    if record.resource.kind == "Secret" {
        data = STANDARD.encode(data);
    }

    let mut record = record.clone();
    record.object["data"]["release"] = data.into();
    record.object["metadata"]["labels"]["status"] = status.into();
    Ok(record)
}
