//! Brings one copy in line: creates, verifies, repairs or deletes it.

mod adapt;
mod grants;
mod guard;
mod leave;
mod order;
mod scale;
mod takeover;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_env::contain::contain_async;
use serde_json::{Value, json};

use self::grants::Clearance;
use super::schema;
use super::worker::{AUTOSCALERS, scale_target};
use crate::client::{Error, Request, text};
use crate::propagate::decisions::render::{self, Target};
use crate::propagate::inputs::kinds::{Kind, ObjectKey, is_indivisible, within};
use crate::propagate::inputs::marks::{self, Origin};
use crate::propagate::inputs::outline::Outline;
use crate::propagate::inputs::template::remove;
use crate::propagate::link::{Entry, HANDOVER_MANAGER, Link, ON_STANDBY, Observed, Step, Surplus, Want, digest};
use crate::propagate::status::report::{DRIFTED, State};
use crate::propagate::{FIELD_MANAGER, Hub};

const RETRY_MIN: Duration = Duration::from_millis(50);
pub(crate) const RETRY_MAX: Duration = Duration::from_secs(10);
/// The fraction by which a retry is delayed at random, so that the retries of many copies do not arrive together.
const RETRY_JITTER: f64 = 0.5;
/// How often a conflict or a lost connection is retried before it is reported.
const QUIET_FAILURES: u32 = 4;
/// An apply ignores its resourceVersion if it creates the object. No object has this one, so it can do nothing else.
const ONLY_CREATE: &str = "1";

/// A snapshot of an [`Entry`], taken when work on it starts.
#[derive(Debug)]
pub(crate) struct Task {
    key: ObjectKey,
    kind: Arc<Kind>,
    want: Want,
    copy: Option<Arc<Observed>>,
    verified: Option<(u64, u64)>,
    content: Option<String>,
    known_uid: u64,
    failures: u32,
    autoscaled: bool,
    surplus: Option<Surplus>,
    unanswered: Option<Box<str>>,
}

enum Done {
    /// With the hash of the rendered copy and the digest of the member's object.
    Verified(u64, u64),
    Written(u64, Value),
    Absent,
    /// Look again later.
    Unsettled(State, String),
}

impl Task {
    pub(crate) fn take(key: ObjectKey, kind: &Arc<Kind>, entry: &mut Entry, autoscaled: bool) -> Self {
        entry.busy = true;
        Self {
            key,
            kind: Arc::clone(entry.target().map_or(kind, |target| &target.template.kind)),
            want: entry.want.clone(),
            copy: entry.copy.clone(),
            verified: entry.verified,
            content: entry.unverified.take(),
            known_uid: entry.known_uid,
            failures: entry.failures,
            autoscaled,
            surplus: None,
            unanswered: entry.unanswered.clone(),
        }
    }

    pub(crate) fn namespace(&self) -> Arc<str> {
        Arc::clone(&self.key.namespace)
    }

    pub(crate) fn in_version(mut self, api_version: Option<&String>) -> Self {
        if let Some(api_version) = api_version {
            self.kind = self.kind.in_version(api_version);
        }
        self
    }

    /// Whether an earlier write, which may no longer be wanted, can still change the copy.
    fn is_in_doubt(&self) -> bool {
        self.copy.as_ref().is_some_and(|copy| self.unanswered.as_ref() == Some(&copy.resource_version))
    }

    /// Whether the write would start a workload, as opposed to update one that runs.
    fn would_start(&self) -> bool {
        self.copy.as_ref().is_none_or(|copy| copy.marks.was_stopped || copy.marks.is_idle)
    }

    fn is_adopted(&self) -> bool {
        let adopts = matches!(&self.want, Want::Apply(target) if target.adopts());
        self.copy.as_ref().is_some_and(|copy| copy.marks.is_adopted(adopts))
    }

    /// Whether a copy whose content is in order needs no write. What an earlier release adopted is marked now, while
    /// its Placement still says so.
    fn may_skip_write(&self) -> bool {
        let is_marked = |copy: &Observed| !self.is_adopted() || copy.marks.origin == Origin::Adopted;
        self.copy.as_deref().is_some_and(is_marked) && !self.is_in_doubt()
    }

    /// Awaits a write to the copy. Notes it first, because the worker drops its writes when the member is lost.
    async fn send(&self, link: &Link, write: impl Future<Output = Result<Value, Error>>) -> Result<Value, Error> {
        let note = |version: Option<Box<str>>| {
            if let Some(entry) = link.copies.lock().entries.get_mut(&self.key) {
                entry.unanswered = version;
            }
        };
        if self.copy.is_none() && is_indivisible(&self.key.kind) {
            note(None);
            return link.hub.creations.send((self.key.clone(), link.name.clone()), write).await;
        }
        note(self.copy.as_ref().map(|copy| copy.resource_version.clone()));

        let result = write.await;
        match &result {
            Ok(_) => note(None),
            Err(error) if error.is_refused() => note(self.unanswered.clone()),
            Err(_) => {}
        }
        result
    }
}

pub(crate) async fn perform(link: &Link, mut task: Task) {
    let subject = (&link.name, task.key.clone());
    let attempted = contain_async("propagation", &subject, Box::pin(attempt(link, &mut task))).await;
    let done = attempted.unwrap_or_else(|panic| Ok(Done::Unsettled(State::Failed, panic.to_string())));
    let done = done.unwrap_or_else(|error| {
        tracing::debug!(%error, cluster = %link.name, object = %task.key, "failed to write a copy");
        let pending = if matches!(task.want, Want::Leave(_)) { State::DeletionPending } else { State::Pending };
        // The client has waited for Retry-After before it returned the error.
        if error.is_throttled() {
            Done::Unsettled(pending, "the member is busy (HTTP 429); the write is retried".to_owned())
        } else if (error.is_no_answer() || error.is_conflict()) && task.failures < QUIET_FAILURES {
            Done::Unsettled(pending, String::new())
        } else {
            Done::Unsettled(State::Failed, format!("{error}; correct the object, its overrides or the member"))
        }
    });
    let (key, now) = (&task.key, link.rest.env().clock.now());
    let (wrote, absent) = (matches!(done, Done::Written(..)), matches!(done, Done::Absent));
    let (verified, unsettled) = match done {
        Done::Verified(hash, digest) => (Some((hash, digest)), None),
        Done::Written(hash, object) => {
            let digest = Observed::new(&task.kind, object.clone()).map(|(copy, _)| copy.digest);
            link.observe(&task.kind, object, true, false);
            (digest.ok().map(|digest| (hash, digest)), None)
        }
        Done::Absent => (None, None),
        Done::Unsettled(state, message) => (None, Some((state, message.into()))),
    };
    let copies = &mut *link.copies.lock();
    if absent && copies.entries.get(key).is_some_and(|entry| entry.want == task.want) {
        link.forget(copies, key);
    }
    let Some(entry) = copies.entries.get_mut(key) else { return };
    entry.busy = false;
    if verified.is_some() {
        (entry.verified, entry.unverified) = (verified, None);
    }
    if wrote {
        entry.written = Some(now);
    }
    let (before, surplus) = (entry.outcome.clone(), entry.surplus);
    let mut retry = None;
    if entry.want == task.want {
        entry.failures = if unsettled.is_some() { entry.failures.saturating_add(1) } else { 0 };
        let delay = (RETRY_MIN * (1 << entry.failures.min(10))).min(RETRY_MAX);
        retry = unsettled.as_ref().map(|_| now + link.rest.env().random.jitter(delay, RETRY_JITTER));
        entry.surplus = task.surplus;
        entry.outcome = Some(unsettled.unwrap_or((State::Applied, Box::default())));
    }
    if entry.outcome != before || entry.surplus != surplus || entry.target().is_none() {
        link.changed(key, false);
    }
    if key.is_namespace() && (wrote || before.is_none()) {
        copies.queue.extend(within(&copies.entries, &key.namespace).skip(1).map(|(key, _)| key.clone()));
    }
    if let Some(at) = retry {
        copies.retry(key, at);
    }
    copies.tidy(key);
}

async fn attempt(link: &Link, task: &mut Task) -> Result<Done, Error> {
    let path = task.kind.path(&task.key);
    let target = if let Want::Apply(target) = &task.want { Some(Arc::clone(target)) } else { None };
    // The watch shows only copies, so a foreign object has to be looked for. After a failure the watch may be behind.
    if task.copy.is_none() || task.failures > 0 {
        (task.copy, task.content) = (None, None);
        if let Some(live) = link.rest.get(&path).await? {
            let is_ours = link.is_source_of(&task.key, &live) || digest(text(&live, "/metadata/uid")) == task.known_uid;
            match &target {
                None if !is_ours => return Ok(Done::Absent),
                Some(target) if !is_ours && !target.adopt => return Ok(foreign(target)),
                _ => {}
            }
            let (mut observed, content) = Observed::new(&task.kind, live)?;
            if !is_ours {
                (observed.template_uid, observed.hub_revision) = (Box::default(), 0);
                let is_adopted = target.as_ref().is_some_and(|target| target.adopts());
                observed.marks.origin = if is_adopted { Origin::Adopted } else { Origin::Created };
                observed.marks.seen_revision = 0;
            }
            (task.copy, task.content) = (Some(Arc::new(observed)), Some(content));
        }
    }
    match (task.copy.clone(), target) {
        (None, None) => Ok(Done::Absent),
        (None, Some(target)) if target.template.finished => Ok(Done::Absent),
        (Some(copy), target)
            if copy.marks.is_guarded && (copy.terminating || task.want != Want::Leave(Step::Remove)) =>
        {
            if let Err(error) = Box::pin(guard::lift(link, task, &copy)).await {
                return refusal(error, "let the member accept the removal of the hub's finalizer");
            }
            let state = if target.is_some() { State::Pending } else { State::DeletionPending };
            Ok(Done::Unsettled(state, String::new()))
        }
        (Some(copy), target) if copy.terminating => {
            let state = if target.is_some() { State::Pending } else { State::DeletionPending };
            Ok(Done::Unsettled(state, "the old copy is terminating; check its finalizers if this lasts".to_owned()))
        }
        (Some(copy), None) => {
            let Want::Leave(step) = task.want else { return Ok(Done::Unsettled(State::Pending, String::new())) };
            leave::take(link, task, &copy, step).await
        }
        (copy, Some(target)) => {
            if let Some(copy) =
                copy.filter(|it| !it.template_uid.is_empty() && *it.template_uid != *target.template.uid)
                && let Some(done) = leave::replace(link, task, &copy, &target).await?
            {
                return Ok(done);
            }
            apply(link, task, &target, &path).await
        }
    }
}

/// Adds the next step to a refusal by the member's admission. A conflict or an outage needs none.
fn refusal(error: Error, step: &str) -> Result<Done, Error> {
    let is_rejected =
        matches!(error.code(), Some(400 | 403 | 422)) || error.message().contains("failed calling webhook");
    if is_rejected { Ok(Done::Unsettled(State::Failed, format!("{error}; {step}"))) } else { Err(error) }
}

fn held(state: State) -> Done {
    Done::Unsettled(state, "held because the hub was restored; see quorate federation confirm-restore".to_owned())
}

/// `Some` while the member is paused.
fn paused(link: &Link, state: State, what: &str) -> Option<Done> {
    let message = || format!("{what} after quorate federation pause --undo {}", link.name);
    link.copies.lock().is_paused.then(|| Done::Unsettled(state, message()))
}

/// Why a copy with this rendered hash needs a write. It has drifted if the hub has written it as it is wanted.
fn difference(task: &Task, hash: u64) -> String {
    match &task.copy {
        None if task.known_uid == 0 => "missing; created".to_owned(),
        None => format!("{DRIFTED}: deleted in the member; created again"),
        Some(copy) if copy.marks.hash == Some(hash) && !task.is_in_doubt() => {
            format!("{DRIFTED}: edited in the member; undone")
        }
        Some(_) => "differs from its changed template; overwritten".to_owned(),
    }
}

fn foreign(target: &Target) -> Done {
    if target.dependency {
        return Done::Unsettled(State::Existing, "the member's own is used and left unchanged".to_owned());
    }
    let mut message =
        "the member has its own object of this name; delete it there, or set spec.adopt to take it over".to_owned();
    if target.template.is_imported() {
        message = format!("{message}, and remove the template's annotation {}", render::IMPORTED);
    }
    Done::Unsettled(State::Foreign, message)
}

async fn apply(link: &Link, task: &mut Task, target: &Target, path: &str) -> Result<Done, Error> {
    let mut body = match render::render(&link.hub.id, target) {
        Ok(body) => body,
        Err(message) => return Ok(Done::Unsettled(State::Failed, message)),
    };
    let overridden = (!target.overrides.is_empty()).then(|| body.clone());
    if task.kind != target.template.kind {
        body["apiVersion"] = json!(task.kind.resource.api_version);
    }
    Box::pin(adapt::number(link, task, target, &mut body)).await?;
    adapt::defer_claim_edits(task.copy.as_deref(), &mut body);
    adapt::keep_security_level(task, target, &mut body);
    let released = autoscaled_field(link, task, &body).await?.map(str::to_owned);
    match &released {
        Some(pointer) => remove(&mut body, pointer),
        None => task.surplus = scale::hold(link, task, target, &mut body).await?,
    }
    if released.is_none() && scale::awaits_move(task, target) {
        task.surplus = Some(Surplus::Moving);
        return Ok(Done::Unsettled(State::Pending, "adopted once the move of its replicas is stored".to_owned()));
    }
    let hash = render::seal(&mut body);
    if let Some(copy) = task.copy.as_ref().filter(|_| task.may_skip_write()) {
        let in_order = match (task.verified, &task.content) {
            (Some(verified), _) => verified == (hash, copy.digest),
            (None, Some(content)) => render::contains(&serde_json::from_str(content).unwrap_or_default(), &body),
            (None, None) => false,
        };
        if in_order {
            return Ok(Done::Verified(hash, copy.digest));
        }
    }
    if let Some(digest) = Box::pin(adapt::keep_admitted(link, task, hash, &mut body)).await? {
        return Ok(Done::Verified(hash, digest));
    }
    adapt::resume(task, &mut body);
    if let Some(overridden) = overridden
        && let Some(message) = schema::violation(&link.hub.rest, target, &overridden).await?
    {
        return Ok(Done::Unsettled(State::Failed, message));
    }
    let copy = task.copy.as_deref();
    if target.keeps_overrides && copy.is_some_and(|copy| copy.marks.overrides > target.override_count()) {
        let message = "the copy would lose an override while its Placement reports a mistake; correct the Placement";
        return Ok(Done::Unsettled(State::Pending, message.to_owned()));
    }
    if let Some(done) = paused(link, State::Pending, &difference(task, hash)) {
        return Ok(done);
    }
    if link.is_held(copy, copy.map_or(&*target.template.uid, |copy| &*copy.template_uid)).await? {
        return Ok(held(State::Pending));
    }
    if let Some(message) = Box::pin(order::awaited(link, task, target)).await? {
        return Ok(Done::Unsettled(State::Pending, message));
    }
    // A suspended copy would not do: when it is resumed, it repeats the last Job that the old copy has started.
    if target.adaptation.has_old_copy && task.would_start() {
        // The old copy goes on this evidence that the new one can be created.
        validate(link, path, &body).await?;
        link.hub.creations.store(None).await?;
        return Ok(Done::Unsettled(State::Pending, ON_STANDBY.to_owned()));
    }

    let limit = order::awaited_limit(&link.copies.lock(), task, target);
    if let Some(message) = limit {
        // Only the growth waits.
        if let Some((copy, pointer)) = copy.zip(task.kind.replicas.as_deref())
            && let Some(replicas) = body.pointer_mut(pointer)
        {
            *replicas = json!(copy.replicas);
            if copy.marks.hash != Some(render::seal(&mut body)) {
                Box::pin(send(link, task, target, body, released, path)).await?;
            }
        }
        return Ok(Done::Unsettled(State::Pending, message));
    }

    if let Err(error) = Box::pin(grants::create_inert(link, task, target, &body, path)).await {
        // What is wrong with the whole object matters more.
        validate(link, path, &body).await?;
        return refusal(error, "the hub creates it empty before it grants anything, so let the member accept that");
    }
    let _role_lock = match Box::pin(grants::clear(link, task, &body)).await? {
        Clearance::Write(guard) => guard,
        Clearance::Wait { message, subjects } => {
            if let Some(subjects) = subjects {
                body["subjects"] = subjects;
                // With the hash of the whole binding, the reduced one would pass as up to date.
                render::seal(&mut body);
                Box::pin(send(link, task, target, body, released, path)).await?;
            }
            return Ok(Done::Unsettled(State::Pending, message));
        }
    };
    Ok(Done::Written(hash, Box::pin(send(link, task, target, body, released, path)).await?))
}

async fn validate(link: &Link, path: &str, body: &Value) -> Result<(), Error> {
    let request = Request::apply(path, FIELD_MANAGER, body).query("fieldValidation", "Strict");
    link.rest.request(&request.query("dryRun", "All")).await.map(drop)
}

/// `released` is the pointer of the replicas, if they are left to an autoscaler.
async fn send(
    link: &Link,
    task: &Task,
    target: &Target,
    mut body: Value,
    released: Option<String>,
    path: &str,
) -> Result<Value, Error> {
    body["metadata"]["annotations"][render::FIELDS] = json!(Outline::of(&body).encode());

    let copy = task.copy.as_deref();
    if let Some(copy) = copy {
        body["metadata"]["uid"] = json!(copy.uid);
        body["metadata"]["resourceVersion"] = json!(copy.resource_version);
        if let Some(pointer) = released.filter(|_| copy.owns_replicas) {
            body["metadata"]["resourceVersion"] = hand_over(link, path, &body, &pointer, copy).await?;
        }
        Box::pin(takeover::free_removed_fields(link, task, &mut body, path)).await?;
    } else {
        body["metadata"]["resourceVersion"] = json!(ONLY_CREATE);
    }
    if task.is_in_doubt() && copy.is_some_and(|it| it.marks.seen_revision >= link.hub.latest.load(Ordering::Relaxed)) {
        // A new revision in the annotations makes this write a change, which fails the earlier one's precondition.
        link.hub.latest.fetch_max(Hub::write_term(&link.hub.rest).await?.0, Ordering::Relaxed);
    }
    let annotations = &mut body["metadata"]["annotations"];
    annotations[render::REVISION] = json!(link.hub.revision.to_string());
    annotations[render::SEEN_REVISION] = json!(link.hub.latest.load(Ordering::Relaxed).to_string());
    annotations[render::ORIGIN] = json!(if task.is_adopted() { marks::ADOPTED } else { marks::CREATED });
    if target.override_count() > 0 {
        annotations[render::OVERRIDES] = json!(target.override_count().to_string());
    }
    let request = |body: &Value| Request::apply(path, FIELD_MANAGER, body).query("fieldValidation", "Strict");
    let result = task.send(link, link.rest.request(&request(&body))).await;

    if let Some(invalid) = result.as_ref().err().filter(|error| error.code() == Some(422))
        && Box::pin(takeover::free_additions(link, task, &mut body, path, invalid)).await?
    {
        return task.send(link, link.rest.request(&request(&body))).await;
    }
    result
}

/// The pointer of the replicas, if an autoscaler in the member sets them. A HorizontalPodAutoscaler does not scale up
/// from zero, so the hub keeps the field while the zero is its own. One that is set through `scale` has no manager.
async fn autoscaled_field<'a>(link: &Link, task: &'a Task, body: &Value) -> Result<Option<&'a str>, Error> {
    let (Some(pointer), Some(copy)) = (task.kind.replicas.as_deref(), &task.copy) else { return Ok(None) };
    let Some(replicas) = copy.replicas.filter(|replicas| *replicas > 0 || !copy.owns_replicas) else { return Ok(None) };
    if !task.autoscaled && copy.replicas_manager.is_some() && body.pointer(pointer) != Some(&json!(replicas)) {
        // A new autoscaler's first write can arrive before the autoscaler itself does.
        return match link.rest.list(&AUTOSCALERS, &task.key.namespace, "").await {
            Ok(list) => Ok(list.items.iter().any(|found| scale_target(found) == task.key).then_some(pointer)),
            Err(error) if matches!(error.code(), Some(403 | 404)) => Ok(None),
            Err(error) => Err(error),
        };
    }
    Ok(task.autoscaled.then_some(pointer))
}

/// Gives the replicas a second manager: a field that its only manager stops sending is reset. Returns the new version.
async fn hand_over(link: &Link, path: &str, body: &Value, pointer: &str, copy: &Observed) -> Result<Value, Error> {
    let fields = pointer.rsplit('/').filter(|field| !field.is_empty());
    let mut holder = fields.fold(json!(copy.replicas), |inner, field| json!({ field: inner }));
    holder["apiVersion"] = body["apiVersion"].clone();
    holder["kind"] = body["kind"].clone();
    holder["metadata"] =
        json!({ "name": body["metadata"]["name"], "uid": copy.uid, "resourceVersion": copy.resource_version });
    Ok(link.rest.apply(path, HANDOVER_MANAGER, &holder).await?["metadata"]["resourceVersion"].take())
}

#[cfg(test)]
mod tests;
