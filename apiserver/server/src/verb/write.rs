//! The path of every write, create and update alike:
//!
//! defaults → managers → mutating admission → strategy → canonical form → validation → validating admission → guards → one
//! transaction that compares what the decision was based on. Equal bytes write nothing. A lost race runs again.

mod admit;
mod charged;
mod commit;
mod conflict_retry;
pub(crate) mod custom_validation;
mod metadata;
pub(crate) mod owners;
pub(crate) mod renewal;
mod size;
mod staged;
mod versions;

use bytes::Bytes;
use http::StatusCode;
use quorate_api::name::GroupResource;
use quorate_api::object::{Object, StringMap};
use quorate_api::status::{Reason, Status};
use quorate_api::time::Time;
use quorate_api::validate;
use quorate_apiserver_admission::quota::Charge;
use quorate_apiserver_admission::{Operation, provide_namespace};
use quorate_apiserver_pki::attributes::{Attributes, Decision};
use quorate_apiserver_registry::custom::Custom;
use quorate_apiserver_registry::guard::{GuardRequest, Guards};
use quorate_apiserver_registry::keep::keep;
use quorate_apiserver_registry::kinds::DoorRules;
use quorate_apiserver_registry::ledger::{self, devices, reservation};
use quorate_apiserver_registry::{Row, declared, gated, legacy, pod_cidr};
use quorate_apiserver_storage::{Stored, stored_status};
use quorate_raft_store::{Compare, Consistency, Op, Revision, Seconds};

use crate::call::Call;
use crate::ipv6_ranges::Ipv6Ranges;
use crate::memory::weight;
use crate::request::stages::Stage;
use commit::Race;
pub(crate) use commit::{Refused, Step};
pub(crate) use conflict_retry::Contest;
pub(crate) use metadata::place;
use owners::Owners;

/// A client whose generated name was taken comes back after this.
const GENERATE_RETRY_SECONDS: u32 = 1;

/// A transform from the stored object to the wanted one; runs again when the stored one has changed.
pub(crate) type Transform<'a> = dyn Fn(&Object) -> Result<Object, Status> + Send + Sync + 'a;

/// What to create where there is nothing to change.
pub(crate) type Create<'a> = dyn Fn() -> Result<Object, Status> + Send + Sync + 'a;

/// What a door lets through and what it then demands.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Door {
    /// Puts back what may not change here.
    pub(crate) narrow: fn(new: &mut Object, old: &Object),
    pub(crate) validate: DoorRules,
    /// Whether `metadata.generation` counts what changes here.
    pub(crate) counts_as_change: bool,
}

/// Which part of an object an update is about.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Part {
    /// All but the status.
    Main,
    /// The status, and the parts of metadata that are not the server's.
    Status,
    /// What a subresource lets through.
    Through(Door),
}

impl Part {
    /// Whether a change of this part can be one of the wanted state, which `metadata.generation` counts.
    fn counts_as_change(self) -> bool {
        match self {
            Self::Main => true,
            Self::Status => false,
            Self::Through(door) => door.counts_as_change,
        }
    }
}

/// What became of a write.
#[derive(Debug)]
pub(crate) enum Written {
    Created(Stored),
    /// Also when nothing had to change.
    Updated(Stored),
    /// The last thing that kept a deleted object alive is gone, and so is the object; this was its last state.
    Deleted(Stored),
}

impl Written {
    pub(crate) fn stored(&self) -> &Stored {
        match self {
            Self::Created(stored) | Self::Updated(stored) | Self::Deleted(stored) => stored,
        }
    }

    pub(crate) fn code(&self) -> StatusCode {
        match self {
            Self::Created(_) => StatusCode::CREATED,
            Self::Updated(_) | Self::Deleted(_) => StatusCode::OK,
        }
    }
}

/// One write to one object, in the stored version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Writer<'a> {
    pub(crate) call: &'a Call,
    pub(crate) row: &'a Row,
    pub(crate) namespace: &'a str,
    /// Empty for a create whose name is generated.
    pub(crate) name: &'a str,
    pub(crate) subresource: &'a str,
    pub(crate) dry_run: bool,
    pub(crate) owners: Owners,
}

impl<'a> Writer<'a> {
    /// A write to the object that the request's path names.
    pub(crate) fn of_path(call: &'a Call, row: &'a Row, dry_run: bool) -> Self {
        let info = &call.info;
        Self {
            call,
            row,
            namespace: &info.namespace,
            name: &info.name,
            subresource: &info.subresource,
            dry_run,
            owners: Owners::Writer,
        }
    }

    /// The same, with the managers that the object made for the write has.
    pub(crate) fn with_managers_as_given(self) -> Self {
        Self { owners: Owners::AsGiven, ..self }
    }

    // === create ===

    pub(crate) async fn create(&self, mut object: Object) -> Result<Stored, Status> {
        let names_revision = matches!(metadata::named_revision(&object), Ok(1..));
        metadata::begin_create(&mut object, self.namespace, self.row)?;
        let namespaces = self.call.server.namespaces();
        if self.row.namespaced() {
            let called = object.generate_name().filter(|_| object.name().is_empty()).unwrap_or(object.name());
            provide_namespace(&self.admission(Operation::Create, called, None)).await?;
            namespaces.guard(self.namespace, &self.row.group_resource, called).await?;
        }
        let unallocated = self.row.strategy.allocate.map(|_| object.clone());
        let (mut object, generated) = self.admitted_create(object).await?;
        if names_revision && !self.dry_run {
            return Err(super::apply::failed("resourceVersion should not be set on objects to be created".to_owned()));
        }
        let mut contest = Contest::for_shared(self, "create");
        loop {
            match self.try_create(&mut object).await? {
                Step::Done(stored) => return self.answer(stored).await,
                Step::Raced(Race::Object) if !generated => return Err(self.already_exists(object.name()).await),
                Step::Raced(Race::Object) => {
                    let resource = &self.row.group_resource;
                    return Err(Status::generate_name_conflict(resource, object.name(), GENERATE_RETRY_SECONDS));
                }
                Step::Raced(Race::Namespace) => {
                    contest.lost().await?;
                    namespaces.forget(self.namespace).await?;
                }
                Step::Raced(Race::Guard) => {
                    contest.lost().await?;
                    if let Some(sent) = &unallocated {
                        object = Box::pin(self.admitted_create(sent.clone())).await?.0;
                    }
                }
            }
        }
    }

    async fn already_exists(&self, name: &str) -> Status {
        let mut status = Status::already_exists(&self.row.group_resource, name);
        let storage = self.call.server.storage();
        let found = storage.get(&self.row.home, self.namespace, name, Consistency::Local).await.ok().flatten();
        if found.is_some_and(|found| found.object().is_ok_and(|object| object.is_deleting())) {
            status.message = format!("object is being deleted: {}", status.message);
        }
        status
    }

    /// Also tells whether its name was generated.
    async fn admitted_create(&self, mut object: Object) -> Result<(Object, bool), Status> {
        let strategy = self.row.strategy;
        let labels_from = strategy.labels_from.filter(|_| object.labels().is_empty());
        self.convertible(&object)?;
        if self.call.server.settings().legacy_apis && self.row.is("", "pods") {
            legacy::annotations::fill_pod(&mut object);
        }
        (strategy.default)(&mut object);
        (strategy.default_times)(&mut object, Time::from_timestamp(self.call.now()));
        self.call.memory.grown(weight::of_map(object.as_map()))?;
        let mut object = self.managed(object, None).await?;
        let name = object.name().to_owned();
        self.mutate(&self.admission(Operation::Create, &name, None), &mut object).await?;
        let generated = metadata::identify(&mut object, self.row, &self.call.server.env().random, self.call.now());
        let name = object.name().to_owned();
        let request = self.admission(Operation::Create, &name, None);
        self.drop_gated(&mut object, None);
        if self.row.has_status() && !strategy.keep_status_on_create {
            let is_kept = match self.call.routes.keeps_status.filter(|_| self.row.custom.is_some()) {
                Some(keeps_status) => keeps_status(self.call).await?,
                None => false,
            };
            if !is_kept {
                object.remove("/status");
            }
        }
        self.allocate(&mut object, None).await?;
        (strategy.prepare_create)(&mut object);
        if !object.labels().is_empty() {
            inherit_labels(&mut object, labels_from);
        }
        metadata::set_first_generation(&mut object, strategy.generation);
        let mut object = self.canonical(object)?;
        self.check_size(Part::Main, &object, None)?;
        let mut errors = validate::metadata_create(&object, self.row.resource.scope, strategy.validate_name);
        errors.extend(strategy.validate(&object, None).await);
        match &self.row.custom {
            Some(custom) => {
                errors.extend(Box::pin(custom_validation::validate(custom, self.call, &object, None, false)).await);
            }
            None => declared::validate(&object, None, &mut errors),
        }
        self.call
            .server
            .admission()
            .validate_fields(&request, self.call.attributes().verb, &object, &mut errors)
            .await?;
        if !errors.is_empty() {
            return Err(Status::invalid(&self.row.group_kind(), object.name(), &errors));
        }
        // Upstream defaults them once more as it reads what it stored, so these are not validated.
        inherit_labels(&mut object, labels_from);
        self.warn((strategy.warnings)(&object, None));
        if self.call.server.settings().warns_of_unsupported {
            self.warn(crate::unsupported::warnings(&object));
        }
        self.validate(&request, &object).await?;
        self.call.stages.pass(Stage::Admitted);
        Ok((object, generated))
    }

    async fn try_create(&self, object: &mut Object) -> Result<Step<Stored>, Refused> {
        let namespace = if self.row.namespaced() {
            let namespaces = self.call.server.namespaces();
            Some(namespaces.guard(self.namespace, &self.row.group_resource, object.name()).await?)
        } else {
            None
        };
        let strategy = self.row.strategy;
        // A guard may fill in what it allocates: the next attempt begins without it.
        let mut copy = (strategy.guards.is_some() && !strategy.guards_only_read).then(|| object.clone());
        let object = copy.as_mut().unwrap_or(object);
        let guards = self.guards(Some(&mut *object), None).await?;
        let key = self.row.home.object(self.namespace, object.name());
        let value = self.lowered(object).await?;
        let request = self.admission(Operation::Create, object.name(), None);
        let charge = self.call.server.admission().quotas.charge(&request, object).await?;
        if self.dry_run {
            return Ok(self.dry_create(key, value).await?);
        }
        let compare = Compare::Absent { key: key.clone() };
        let put = self.put(key.clone(), value.clone());
        let step = match charge {
            Some(charge) => self.commit_charged((compare, namespace), put, guards, &charge).await?,
            None => self.commit(compare, namespace, put, guards).await?,
        };
        Ok(step.map(|revision| open(key, value, revision))?)
    }

    async fn dry_create(&self, key: Bytes, value: Bytes) -> Result<Step<Stored>, Status> {
        let taken = self.call.server.storage().get_key(key.clone(), Consistency::Linearizable).await?;
        if taken.is_some() {
            return Ok(Step::Raced(Race::Object));
        }
        open(key, value, Revision(0)).map(Step::Done)
    }

    // === update ===

    /// Applies `transform` to the newest state. `create` makes what to create if there is none.
    pub(crate) async fn update(
        &self,
        part: Part,
        transform: &Transform<'_>,
        create: Option<&Create<'_>>,
    ) -> Result<Written, Status> {
        let mut consistency = self.first_read();
        let mut contest = Contest::for_object(self, "update");
        loop {
            match self.try_update(part, transform, create, consistency).await {
                Ok(Step::Done(mut written)) => {
                    let (Written::Created(stored) | Written::Updated(stored) | Written::Deleted(stored)) = &mut written;
                    *stored = self.answer(stored.clone()).await?;
                    return Ok(written);
                }
                Ok(Step::Raced(_)) => contest.lost().await?,
                Err(Refused::ByState(_maybe_outdated)) if consistency == Consistency::Local => {}
                Err(refused) => return Err(refused.into()),
            }
            consistency = Consistency::Linearizable;
        }
    }

    async fn try_update(
        &self,
        part: Part,
        transform: &Transform<'_>,
        create: Option<&Create<'_>>,
        consistency: Consistency,
    ) -> Result<Step<Written>, Refused> {
        let storage = self.call.server.storage();
        let Some(stored) = storage.get(&self.row.home, self.namespace, self.name, consistency).await? else {
            return match create {
                Some(create) if consistency == Consistency::Linearizable => {
                    self.create_instead(self.converting(create).await?).await
                }
                _ => Err(Status::not_found(&self.row.group_resource, self.name).into()),
            };
        };
        let old = self.at_this_level(&stored).await?;
        let mut new = self.converting(&|| transform(&old)).await?;
        if !self.is_patch() {
            metadata::check_uid(&new, &old, &self.row.group_resource)?;
        } else if self.subresource == "scale" {
            let scale = GroupResource::new(&self.row.resource.group, format!("{}/scale", self.row.resource.plural));
            metadata::check_uid(&new, &old, &scale)?;
        }
        metadata::begin_update(&mut new, &old, self.row)?;
        let mut new = match self.admitted_update(part, new, &old).await {
            Ok(new) => new,
            Err(status) => return Err(self.refusal(status, &stored).await),
        };
        if metadata::is_done_deleting(&new, self.row.strategy) {
            return self.remove(&stored, &old, Some(&new)).await;
        }
        let value = self.lowered(&new).await?;
        if self.is_unchanged(&value, &stored) {
            // "Nothing to do" must be true of the newest state, not of a state that this member is behind with.
            let newest = storage.get_key(stored.key.clone(), Consistency::Linearizable).await?;
            let current = newest.is_some_and(|newest| newest.revision == stored.revision);
            return Ok(if current { Step::Done(Written::Updated(stored)) } else { Step::Raced(Race::Object) });
        }
        // They may fill in what they allocate.
        let guards = self.guards(Some(&mut new), Some(&old)).await?;
        let may_differ = self.row.strategy.guards.is_some() && !self.row.strategy.guards_only_read;
        let value = if may_differ { self.lowered(&new).await? } else { value };
        let request = self.admission(Operation::Update, self.name, Some(&old));
        let charge = self.call.server.admission().quotas.charge(&request, &new).await?;
        self.put_over(&stored, value, guards, charge.as_deref()).await
    }

    /// An update of what is not there creates it, if the caller may create.
    async fn create_instead(&self, mut object: Object) -> Result<Step<Written>, Refused> {
        // Whoever names the object that was there does not want another one.
        if let Some(uid) = object.uid() {
            let why = format!("Precondition failed: UID in precondition: {uid}, UID in object meta: ");
            return Err(Status::conflict(&self.row.group_resource, self.name, why).into());
        }
        object.set_resource_version(None);
        let question = Attributes { verb: "create", ..self.call.attributes() };
        if let Decision::Deny { reason } = self.call.server.authorizer().authorize(&question).await {
            return Err(Status::forbidden(&self.row.group_resource, self.name, reason).into());
        }
        match self.create(object).await {
            Ok(created) => Ok(Step::Done(Written::Created(created))),
            // Somebody else was quicker, so there is something to update.
            Err(status) if status.is(Reason::AlreadyExists) => Ok(Step::Raced(Race::Object)),
            Err(status) => Err(Refused::ByStore(status)),
        }
    }

    async fn admitted_update(&self, part: Part, mut new: Object, old: &Object) -> Result<Object, Status> {
        let strategy = self.row.strategy;
        self.convertible(&new)?;
        (strategy.default)(&mut new);
        (strategy.default_times)(&mut new, Time::from_timestamp(self.call.now()));
        let mut new = self.managed(new, Some(old)).await?;
        let request = self.admission(Operation::Update, self.name, Some(old));
        self.mutate(&request, &mut new).await?;
        self.drop_gated(&mut new, Some(old));
        match part {
            Part::Main => {
                if self.row.has_status() {
                    keep(&mut new, old, "status");
                }
                self.allocate(&mut new, Some(old)).await?;
                (strategy.prepare_update)(&mut new, old);
            }
            Part::Status => {
                metadata::keep_all_but_status(&mut new, old);
                (strategy.prepare_status)(&mut new, old);
            }
            Part::Through(door) => (door.narrow)(&mut new, old),
        }
        let mut new = self.canonical_over(new, Some(old))?;
        if part.counts_as_change() {
            metadata::bump_generation(&mut new, old, strategy.generation);
        }
        Self::keep_times(&mut new, old);
        self.check_size(part, &new, Some(old))?;
        let mut errors = validate::metadata_update(&new, old);
        if let (Part::Main, true, Some(prefix)) = (part, strategy.rechecks_prefix, new.generate_name()) {
            let path = quorate_api::field::FieldPath::new("metadata.generateName");
            errors.extend(validate::invalid_each(&path, prefix, (strategy.validate_name)(prefix, true)));
        }
        match part {
            Part::Main => errors.extend(strategy.validate(&new, Some(old)).await),
            Part::Status => errors.extend((strategy.validate_status)(&new, old)),
            Part::Through(door) => errors.extend((door.validate)(&new, old)),
        }
        match (&self.row.custom, matches!(part, Part::Status)) {
            (Some(custom), only_status) => {
                errors.extend(
                    Box::pin(custom_validation::validate(custom, self.call, &new, Some(old), only_status)).await,
                );
            }
            (None, _) => declared::validate(&new, Some(old), &mut errors),
        }
        // A binding is posted, and updates what it binds.
        let verb = Some(self.call.attributes().verb).filter(|verb| *verb != "create").unwrap_or("update");
        self.call.server.admission().validate_fields(&request, verb, &new, &mut errors).await?;
        if !errors.is_empty() {
            return Err(Status::invalid(&self.row.group_kind(), new.name(), &errors));
        }
        self.warn(match part {
            Part::Status => (strategy.status_warnings)(&new),
            Part::Main | Part::Through(_) => (strategy.warnings)(&new, Some(old)),
        });
        self.validate(&request, &new).await?;
        self.call.stages.pass(Stage::Admitted);
        Ok(new)
    }

    /// Writes `new` over what was read.
    pub(crate) async fn replace(
        &self,
        stored: &Stored,
        new: &Object,
        guards: Guards,
    ) -> Result<Step<Written>, Refused> {
        self.put_over(stored, self.lowered(new).await?, guards, None).await
    }

    async fn put_over(
        &self,
        stored: &Stored,
        value: Bytes,
        guards: Guards,
        charge: Option<&Charge<'_>>,
    ) -> Result<Step<Written>, Refused> {
        let key = stored.key.clone();
        if self.dry_run {
            return Ok(Step::Done(Written::Updated(open(key, value, stored.revision)?)));
        }
        let compare = Compare::ModRevision { key: key.clone(), revision: stored.revision };
        let put = self.put(key.clone(), value.clone());
        let step = match charge {
            Some(charge) => self.commit_charged((compare, None), put, guards, charge).await?,
            None => self.commit(compare, None, put, guards).await?,
        };
        Ok(step.map(|revision| open(key, value, revision).map(Written::Updated))?)
    }

    /// Takes away what was read; `last` is the state to answer with if it differs.
    pub(crate) async fn remove(
        &self,
        stored: &Stored,
        old: &Object,
        last: Option<&Object>,
    ) -> Result<Step<Written>, Refused> {
        let guards = self.guards(None, Some(old)).await?;
        self.remove_guarded(stored, last, guards).await
    }

    pub(crate) async fn remove_guarded(
        &self,
        stored: &Stored,
        last: Option<&Object>,
        guards: Guards,
    ) -> Result<Step<Written>, Refused> {
        let key = stored.key.clone();
        let value = match last {
            Some(object) => self.lowered(object).await?,
            None => stored.value().clone(),
        };
        if self.dry_run {
            return Ok(Step::Done(Written::Deleted(open(key, value, stored.revision)?)));
        }
        let compare = Compare::ModRevision { key: key.clone(), revision: stored.revision };
        let step = self.commit(compare, None, Op::Delete { key: key.clone() }, guards).await?;
        // An update that removes the object is never stored, so it has no revision of its own.
        let shown = |revision| if last.is_some() { stored.revision } else { revision };
        Ok(step.map(|revision| open(key, value, shown(revision)).map(Written::Deleted))?)
    }

    // === shared ===

    /// The member's own state is right nearly always: the transaction finds out if not, and whoever is to be refused is
    /// judged again by the newest. A dry run has no transaction.
    pub(crate) fn first_read(&self) -> Consistency {
        if self.dry_run { Consistency::Linearizable } else { Consistency::Local }
    }

    fn drop_gated(&self, new: &mut Object, old: Option<&Object>) {
        let server = &self.call.server;
        let mut warnings = gated::drop_fields(&self.row.resource.storage, new, old, server.settings().pod_groups);
        if !server.settings().legacy_apis && self.row.is("", "pods") {
            warnings.extend(legacy::annotations::drop_from_pod(new));
        }
        if server.settings().warns_of_unsupported {
            self.warn(warnings);
        }
    }

    pub(crate) async fn guards(&self, mut new: Option<&mut Object>, old: Option<&Object>) -> Result<Guards, Status> {
        let guards = self.guards_of_kind(new.as_deref_mut(), old).await?;
        if self.row.is(devices::GROUP, devices::CLAIMS)
            && let Some(claim) = new.as_deref().filter(|claim| devices::allocates(claim, old))
        {
            let server = &self.call.server;
            return Ok(guards.and(Box::pin(devices::guards(server.storage(), &server.env().clock, &[claim])).await?));
        }
        if self.dry_run {
            return Ok(guards);
        }
        Ok(guards.and(self.call.server.binding_guards().of_write(self.row, new.as_deref(), old).await?))
    }

    async fn guards_of_kind(&self, mut new: Option<&mut Object>, old: Option<&Object>) -> Result<Guards, Status> {
        if let Some(custom) = &self.row.custom {
            let mut guards = Guards::default();
            if let Some(new) = new.as_deref() {
                let created = old.is_none().then(|| new.name());
                guards = Box::pin(custom.guards(self.call.server.storage(), &self.row.group_resource, created)).await?;
            }
            if self.row.is(ledger::GROUP, reservation::PLURAL) {
                guards = guards.and(Box::pin(reservation::guards(self.guard_request(new, old))).await?);
            }
            return Ok(guards);
        }
        let Some(guards) = self.row.strategy.guards else { return Ok(Guards::default()) };
        let ranges = Ipv6Ranges::of(&self.call.server.settings().cluster)
            .filter(|_| self.row.is("", "nodes") && old.is_none_or(Ipv6Ranges::is_open));
        if let Some((node, ranges)) = new.as_deref_mut().zip(ranges) {
            ranges.before_reserving(node)?;
        }
        let guards = guards(self.guard_request(new.as_deref_mut(), old)).await;
        let Some((node, ranges)) = new.zip(ranges) else { return guards };
        let guards = guards.map_err(|refusal| ranges.with_own_ranges(refusal))?;
        ranges.assign(node)?;

        let Some(range) = ranges.outside(node) else { return Ok(guards) };
        Ok(guards.and(Box::pin(pod_cidr::apart_from_nodes(self.call.server.storage(), node.name(), range)).await?))
    }

    async fn allocate(&self, new: &mut Object, old: Option<&Object>) -> Result<(), Status> {
        let Some(allocate) = self.row.strategy.allocate else { return Ok(()) };
        allocate(self.guard_request(Some(new), old)).await
    }

    fn convertible(&self, object: &Object) -> Result<(), Status> {
        let Some(why) = (self.row.strategy.unconvertible)(object) else { return Ok(()) };
        let (kind, version) = (&self.row.resource.kind, &self.row.version);
        Err(Status::bad_request(format!("{kind} in version {version:?} cannot be handled as a {kind}: {why}")))
    }

    fn guard_request<'b>(&'b self, new: Option<&'b mut Object>, old: Option<&'b Object>) -> GuardRequest<'b> {
        let server = &self.call.server;
        GuardRequest {
            storage: server.storage(),
            env: server.env(),
            cluster: &server.settings().cluster,
            new,
            old,
            dry_run: self.dry_run,
        }
    }

    pub(crate) fn canonical(&self, object: Object) -> Result<Object, Status> {
        self.canonical_over(object, None)
    }

    /// What `object` shares with the stored one is canonical already.
    fn canonical_over(&self, mut object: Object, old: Option<&Object>) -> Result<Object, Status> {
        if self.row.custom.is_some() {
            return Custom::canonical(object);
        }
        if let Some(schema) = self.row.storage_schema() {
            let made = match old {
                Some(old) => object.canonicalize_changed(schema, old.as_map()),
                None => object.canonicalize(schema),
            };
            made.map_err(|error| Status::bad_request(error.to_string()))?;
        }
        Ok(object)
    }

    fn is_patch(&self) -> bool {
        self.call.parts.method == http::Method::PATCH
    }

    fn warn(&self, warnings: Vec<String>) {
        for warning in warnings {
            self.call.warnings.add(warning);
        }
    }

    fn put(&self, key: Bytes, value: Bytes) -> Op {
        Op::Put { key, value, ttl: self.row.strategy.ttl_seconds.map(Seconds) }
    }

    pub(crate) fn contended(&self, operation: &str) -> Status {
        Status::server_timeout(&self.row.group_resource, operation, GENERATE_RETRY_SECONDS)
    }

    pub(super) fn count_retry(&self, verb: &str) {
        self.call.server.metrics().retries.with_label_values(&[verb]).inc();
    }
}

fn open(key: Bytes, value: Bytes, revision: Revision) -> Result<Stored, Status> {
    Stored::from_parts(key, value, revision).map_err(stored_status)
}

fn inherit_labels(object: &mut Object, pointer: Option<&str>) {
    let Some(labels) = pointer.and_then(|pointer| object.get(pointer)).cloned() else { return };
    for (key, value) in StringMap::new(Some(&labels)).iter() {
        object.set_label(key, value);
    }
}
