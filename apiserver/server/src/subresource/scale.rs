//! `/scale`: the number of replicas of whatever has them, as one kind.

use std::sync::Arc;

use http::{Response, StatusCode};
use jiff::Timestamp;
use quorate_api::name::Gvk;
use quorate_api::object::{Object, managers_of};
use quorate_api::ownership::{self, FieldSet, Filter, Given, Managed, SCALE_VERSION, Shape, Versions, Write};
use quorate_api::resource::Verb;
use quorate_api::status::Status;
use quorate_api::time::Time;
use quorate_api::{codec, schema};
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_registry::Row;
use quorate_apiserver_registry::display::{AGE, NAME, age, integer};
use quorate_apiserver_registry::json::push_json;
use quorate_apiserver_registry::strategy::Column;
use quorate_apiserver_registry::table::{self, Include, MetaVersion};
use quorate_apiserver_storage::{Stored, stored_status};
use quorate_raft_store::Consistency;
use serde_json::{Map, Value, json};

use crate::call::Call;
use crate::decode;
use crate::negotiate::{Form, Output};
use crate::present::encoded;
use crate::scale::{REPLICAS, paths, replicas_pointer, scale_of, scaled};
use crate::verb::apply::{Configuration, is_apply, set_managers};
use crate::verb::options::WriteOptions;
use crate::verb::patch::{Patch, Target};
use crate::verb::update::check_path;
use crate::verb::write::{Part, Writer, owners};
use crate::verb::{get, not_allowed};

fn scale_kind() -> Gvk {
    Gvk::new("autoscaling", "v1", "Scale")
}

/// What a manager who wrote `api_version` owns if it owns the replicas.
fn replicas_in(row: &Row, api_version: &str) -> FieldSet {
    let Some(custom) = &row.custom else { return ownership::usual_replicas(api_version) };
    let paths = custom.definition.version(api_version).and_then(|version| version.scale.as_ref());
    FieldSet::of_fields(paths.map(|paths| paths.spec_replicas_path.trim_start_matches('.')))
}

/// Names the replicas of a custom object that has none.
fn lacking(row: &Row, object: &Object) -> Option<String> {
    let paths = paths(row).filter(|_| object.get(&replicas_pointer(row)).is_none())?;
    Some(format!("the spec replicas field {:?}", paths.spec_replicas_path))
}

pub(crate) async fn handle(call: &mut Call, row: &Arc<Row>, verb: Verb) -> Result<Response<Body>, Status> {
    // What cannot be answered is refused before it is done.
    let shown = Shown {
        output: match row.custom {
            Some(_) => Output::of_custom(&call.parts.headers)?,
            None => Output::negotiate(&call.parts.headers, true)?,
        },
        include: Include::parse(&call.query)?,
        now: call.now(),
    };
    match verb {
        Verb::Get => {
            let found = get::find(call, row, Consistency::Linearizable).await?;
            let found = found.ok_or_else(|| get::not_found(call, row))?;
            match lacking(row, &found.object().map_err(stored_status)?) {
                Some(field) => Err(Status::internal(format!("{field} does not exist"))),
                None => shown.respond(row, &found),
            }
        }
        Verb::Update => put(call, row, shown).await,
        Verb::Patch => patch(call, row, shown).await,
        Verb::Create | Verb::Delete | Verb::DeleteCollection | Verb::List | Verb::Watch => Err(not_allowed()),
    }
}

async fn put(call: &mut Call, row: &Arc<Row>, shown: Shown) -> Result<Response<Body>, Status> {
    let options = WriteOptions::parse(&call.query, "UpdateOptions")?;
    let body = call.read_body().await?;
    let mut scale = decode::object(call, &body, &scale_kind(), options.field_validation)?;
    check_path(call, row, &mut scale)?;
    let writer = Writer::of_path(call, row, options.dry_run).with_managers_as_given();
    let transform = |old: &Object| updated(call, row, old, &scale);
    let written = writer.update(Part::Main, &transform, None).await?;
    shown.respond(row, written.stored())
}

async fn patch(call: &mut Call, row: &Arc<Row>, shown: Shown) -> Result<Response<Body>, Status> {
    let kind = scale_kind();
    let is_apply = is_apply(call);
    let options = WriteOptions::of_patch(&call.query, is_apply)?;
    if is_apply {
        let wanted = Configuration::read(call, kind, options.field_validation).await?;
        let writer = Writer::of_path(call, row, options.dry_run).with_managers_as_given();
        let written = writer.update(Part::Main, &|old| applied(call, row, old, &wanted), None).await?;
        return shown.respond(row, written.stored());
    }
    let patch =
        Patch::read(call, schema::for_gvk(&kind).filter(|_| row.custom.is_none()), options.field_validation).await?;
    let writer = Writer::of_path(call, row, options.dry_run).with_managers_as_given();
    let transform = |old: &Object| {
        let current = scale_of(row, old)?;
        let target = Target { document: current.clone(), stored: None, whole: &|| current.clone() };
        let mut scale = patch.applied_to(target, schema::for_gvk(&kind), call)?;
        check_path(call, row, &mut scale)?;
        if let Some(field) = lacking(row, old).filter(|_| scale.get(REPLICAS).is_none()) {
            return Err(Status::bad_request(format!("{field} cannot be empty")));
        }
        updated(call, row, old, &scale)
    };
    let written = writer.update(Part::Main, &transform, None).await?;
    shown.respond(row, written.stored())
}

/// The object after an update of its scale. Who owns the replicas of the scale owns the object's.
fn updated(call: &Call, row: &Row, old: &Object, scale: &Object) -> Result<Object, Status> {
    let managed = Managed::read(managers_of(old)).unwrap_or_default();
    let (live, new) = (fields(scale_of(row, old)?), fields(canonical(scale)?));
    let before = managed.to_scale(&|version| replicas_in(row, version)).write();
    let manager = call.manager();
    let write = write_to_scale(call, &manager);
    let change = |managed: &dyn Fn() -> Managed| {
        ownership::update(&live, &new, managed, &write, &OneVersion(SCALE_VERSION, "Scale"))
    };
    let after = owners::after(&Given::Nothing, before.as_ref(), false, change);
    let mut new = scaled(row, old, scale)?;
    let after = Managed::read(after.as_ref()).unwrap_or_default();
    set_managers(row, &mut new, &managed.after_scale(after, &row.api_version, &|version| replicas_in(row, version)));
    Ok(new)
}

/// The object with a configuration laid over its scale.
fn applied(call: &Call, row: &Row, old: &Object, wanted: &Configuration) -> Result<Object, Status> {
    let managed = Managed::read(managers_of(old)).unwrap_or_default();
    let live = fields(scale_of(row, old)?);
    let write = write_to_scale(call, call.query.get("fieldManager"));
    let before = managed.to_scale(&|version| replicas_in(row, version)).write();
    let applied = wanted.merge(live.clone(), before.as_ref(), &write, &OneVersion(SCALE_VERSION, "Scale"))?;
    let scale = wanted.typed(applied.object.unwrap_or(live))?;
    wanted.tell_repeated(call)?;
    let mut scale = Object::from_value(scale).map_err(|error| Status::bad_request(error.to_string()))?;
    check_path(call, row, &mut scale)?;
    let mut new = scaled(row, old, &scale)?;
    set_managers(
        row,
        &mut new,
        &managed.after_scale(applied.managed, &row.api_version, &|version| replicas_in(row, version)),
    );
    Ok(new)
}

fn write_to_scale<'a>(call: &Call, manager: &'a str) -> Write<'a> {
    Write {
        manager,
        api_version: SCALE_VERSION,
        subresource: "scale",
        time: Time::from_timestamp(call.now()),
        door: Filter::All,
    }
}

fn canonical(scale: &Object) -> Result<Value, Status> {
    let mut value = scale.to_value();
    if let Some(schema) = schema::for_gvk(&scale_kind()) {
        codec::canonicalize(schema, &mut value).map_err(|error| Status::bad_request(error.to_string()))?;
    }
    Ok(value)
}

fn fields(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(map) => map,
        _ => Map::new(),
    }
}

/// The only `apiVersion` of a kind, and the kind.
#[derive(Debug)]
pub(super) struct OneVersion(pub(super) &'static str, pub(super) &'static str);

impl Versions for OneVersion {
    fn shape(&self, api_version: &str) -> Option<Shape<'_>> {
        (api_version == self.0).then(|| Shape::of_kind(self.0, self.1))
    }

    fn convert(&self, _: &Map<String, Value>, _: &str, _: &str) -> Option<Map<String, Value>> {
        None
    }
}

/// How one request wants its scale.
#[derive(Clone, Copy, Debug)]
struct Shown {
    output: Output,
    include: Include,
    now: Timestamp,
}

const COLUMNS: &[Column] = &[
    Column { format: "", ..NAME },
    integer("Desired", "How many replicas are wanted."),
    integer("Available", "How many replicas there are."),
    AGE,
];
const CUSTOM_COLUMNS: &[Column] = &[NAME, COLUMNS[1], COLUMNS[2], Column { kind: "date", ..AGE }];

impl Shown {
    fn respond(self, row: &Row, stored: &Stored) -> Result<Response<Body>, Status> {
        let object = stored.object().map_err(stored_status)?;
        let scale = scale_of(row, &object)?;
        let shown = match self.output.form {
            Form::Object => scale.to_string().into_bytes(),
            Form::Partial(version) => partial(&scale, version).to_string().into_bytes(),
            Form::Table(version) => {
                let columns = if row.custom.is_some() { CUSTOM_COLUMNS } else { COLUMNS };
                let mut out = Vec::new();
                let metadata = json!({"resourceVersion": scale["metadata"]["resourceVersion"]});
                table::write_head(&mut out, version, &metadata.to_string(), Some(table::definitions(columns)));
                let shown = match self.include {
                    Include::None => Value::Null,
                    Include::Metadata => partial(&scale, version),
                    Include::Object => scale.clone(),
                };
                let wanted = scale["spec"].get("replicas").cloned().unwrap_or_else(|| 0.into());
                let cells = json!([object.name(), wanted, scale["status"]["replicas"], age(&object, self.now)]);
                push_json(&mut out, &json!({"cells": cells, "object": shown}));
                out.extend(table::TAIL);
                out
            }
        };
        encoded(StatusCode::OK, self.output.encoding, shown)
    }
}

fn partial(scale: &Value, version: MetaVersion) -> Value {
    json!({"kind": "PartialObjectMetadata", "apiVersion": version.api_version(), "metadata": scale["metadata"]})
}
