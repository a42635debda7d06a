//! CSIDriver, CSINode and CSIStorageCapacity: what storage drivers say of themselves.

use std::collections::BTreeMap;

use jiff::Timestamp;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::quantity::Quantity;
use serde_json::{Value, json};

use super::super::core::pod_spec::volume_sources::csi_driver_name;
use super::super::core::pod_spec::warnings::old_label;
use super::super::defaulting::{default_value, ensure, remove, set};
use super::super::display::{
    AGE, CREATED_AT_COLUMNS, NAME, NONE, UNSET, age, bool_at, boolean, count_at, created_at_cells, field, integer,
    items_at, name, or, text,
};
use super::super::keep::keep_metadata;
use super::super::lists::{marked, name_of};
use super::super::naming::subdomain;
use super::super::rules::{At, Errors, NEGATIVE};
use super::super::selectors::{label_name, label_selector};
use super::super::strategy::{Generation, Strategy};

const FS_GROUP_POLICIES: &[&str] = &["File", "None", "ReadWriteOnceWithFSType"];
const LIFECYCLES: &[&str] = &["Persistent", "Ephemeral"];
const MIN_TOKEN_SECONDS: i64 = 600;
const MAX_TOKEN_SECONDS: i64 = 1 << 32;
const MIN_UPDATE_SECONDS: i64 = 10;
const MAX_NODE_ID: usize = 256;
const TOKENS_IN_ATTRIBUTES: &str = "spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set to \
    true to prevent possible logging of tokens in volume attributes";

pub(crate) static DRIVER: Strategy = Strategy {
    allow_unconditional_update: false,
    default: |driver| {
        let spec = ensure(driver.as_map_mut(), "spec");
        default_value(spec, "attachRequired", true);
        default_value(spec, "podInfoOnMount", false);
        default_value(spec, "storageCapacity", false);
        default_value(spec, "requiresRepublish", false);
        default_value(spec, "seLinuxMount", false);
        default_value(spec, "preventPodSchedulingIfMissing", false);
        default_value(spec, "fsGroupPolicy", "ReadWriteOnceWithFSType");
        if spec["volumeLifecycleModes"][0].is_null() {
            set(spec, "volumeLifecycleModes", json!(["Persistent"]));
        }
    },
    validate_create: validate_driver,
    validate_update: |new, old| {
        let mut errors = Errors::default();
        errors.extend(validate_driver(new));
        let (spec, before) = (At::top(new, "spec"), At::top(old, "spec"));
        // The misspelled path is upstream's.
        let attach = spec.field("attachRequired").filed_under(&spec.field("attachedRequired"));
        errors.immutable(&attach, &before.field("attachRequired"));
        errors.immutable(&spec.field("volumeLifecycleModes"), &before.field("volumeLifecycleModes"));
        errors.into_vec()
    },
    warnings: |new, old| {
        let tokens = new.get("/spec/tokenRequests");
        let changed = tokens.is_some() && old.is_none_or(|old| old.get("/spec/tokenRequests") != tokens);
        let exposed = changed && new.get("/spec/serviceAccountTokenInSecrets").is_none();
        exposed.then(|| TOKENS_IN_ATTRIBUTES.to_owned()).into_iter().collect()
    },
    return_deleted_object: true,
    columns: &[
        NAME,
        boolean("AttachRequired", "Whether volumes are attached to nodes."),
        boolean("PodInfoOnMount", "Whether it is told of the pod."),
        boolean("StorageCapacity", "Whether it tells how much room there is."),
        text("TokenRequests", "For whom it gets tokens."),
        boolean("RequiresRepublish", "Whether it is asked again and again."),
        text("Modes", "How long its volumes live."),
        AGE,
    ],
    cells: driver_cells,
    generation: Generation::OnLaterSpecChange,
    ..Strategy::DEFAULT
};

fn driver_cells(driver: &Object, now: Timestamp) -> Vec<Value> {
    let flag =
        |field: &str, otherwise: bool| Value::from(bool_at(driver, &format!("/spec/{field}")).unwrap_or(otherwise));
    let modes: Vec<&str> = items_at(driver, "/spec/volumeLifecycleModes").iter().filter_map(Value::as_str).collect();
    let tokens = match driver.get("/spec/tokenRequests") {
        Some(_) => {
            let requests = items_at(driver, "/spec/tokenRequests").iter();
            requests.map(|request| field(request, "audience")).collect::<Vec<_>>().join(",")
        }
        None => UNSET.to_owned(),
    };
    vec![
        name(driver),
        flag("attachRequired", true),
        flag("podInfoOnMount", false),
        flag("storageCapacity", false),
        Value::from(tokens),
        flag("requiresRepublish", false),
        Value::from(or(&modes.join(","), NONE)),
        age(driver, now),
    ]
}

fn validate_driver(driver: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let spec = At::top(driver, "spec");
    errors.if_set_one_of(&spec.field("fsGroupPolicy"), FS_GROUP_POLICIES);
    let [tokens, modes, period, in_secrets] =
        ["tokenRequests", "volumeLifecycleModes", "nodeAllocatableUpdatePeriodSeconds", "serviceAccountTokenInSecrets"]
            .map(|name| spec.field(name));
    for (token, again) in marked(&tokens, |token| token.field("audience").text()) {
        let seconds = token.field("expirationSeconds");
        match seconds.integer() {
            _ if again => errors.duplicate(&token.field("audience")),
            None | Some(MIN_TOKEN_SECONDS..=MAX_TOKEN_SECONDS) => {}
            Some(..MIN_TOKEN_SECONDS) => errors.invalid(&seconds, "may not specify a duration less than 10 minutes"),
            Some(_) => errors.invalid(&seconds, "may not specify a duration larger than 2^32 seconds"),
        }
    }
    modes.items().for_each(|mode| errors.one_of(&mode.filed_under(&modes), LIFECYCLES));
    if period.integer().is_some_and(|seconds| seconds < MIN_UPDATE_SECONDS) {
        errors.invalid(&period, format!("must be greater than or equal to {MIN_UPDATE_SECONDS} seconds"));
    }
    if in_secrets.is_set() && tokens.is_empty() {
        errors.invalid(&in_secrets, "serviceAccountTokenInSecrets is set but no tokenRequests are specified");
    }
    errors.into_vec()
}

pub(crate) static NODE: Strategy = Strategy {
    rechecks_prefix: true,
    allow_unconditional_update: false,
    validate_create: |node| validate_node(node).into_vec(),
    validate_update: validate_node_update,
    prepare_status: keep_metadata,
    return_deleted_object: true,
    columns: &[NAME, integer("Drivers", "How many drivers are on the node."), AGE],
    cells: |node, now| vec![name(node), Value::from(count_at(node, "/spec/drivers")), age(node, now)],
    ..Strategy::DEFAULT
};

fn validate_node(node: &Object) -> Errors {
    let mut errors = Errors::default();
    for (driver, again) in marked(&At::top(node, "spec").field("drivers"), name_of) {
        csi_driver_name(&driver.field("name"), &mut errors);
        let id = driver.field("nodeID");
        if errors.need(&id) && id.text().len() > MAX_NODE_ID {
            errors.invalid(&id, format!("must be {MAX_NODE_ID} characters or less"));
        }
        errors.not_negative(&driver.field("allocatable").field("count"));
        if again {
            errors.duplicate(&driver.field("name"));
        }
        for (key, again) in marked(&driver.field("topologyKeys"), At::text) {
            let key = key.filed_under(&driver);
            errors.need(&key);
            if again {
                errors.duplicate(&key);
            }
            label_name(&key, &mut errors);
        }
    }
    errors
}

/// Drivers come and go; of one that stays only the count of volumes may change.
fn validate_node_update(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut errors = validate_node(new);
    let list = At::top(new, "spec").field("drivers");
    let stored: BTreeMap<_, _> = items_at(old, "/spec/drivers").iter().map(|old| (field(old, "name"), old)).collect();
    for driver in items_at(new, "/spec/drivers") {
        let Some(before) = stored.get(field(driver, "name")) else { continue };
        let both = [driver, *before].map(|driver| {
            let mut fixed = driver.clone();
            remove(&mut fixed, "allocatable");
            fixed
        });
        let [driver, before] = both.each_ref().map(|fixed| At::with_path(Some(fixed), list.path().clone()));
        errors.immutable_as(&driver, &before, "storage.CSINodeDriver");
    }
    errors.into_vec()
}

fn validate_capacity(capacity: &Object) -> Errors {
    let mut errors = Errors::default();
    label_selector(&At::top(capacity, "nodeTopology"), &mut errors);
    subdomain(&At::top(capacity, "storageClassName"), &mut errors);
    let size = At::top(capacity, "capacity");
    if Quantity::parse(size.text()).is_ok_and(|size| size.is_negative()) {
        errors.invalid(&size, NEGATIVE);
    }
    errors
}

fn topology_warnings(selector: &At<'_>) -> Vec<String> {
    let keys = selector.field("matchExpressions").items().map(|expression| expression.field("key"));
    let labels = selector.field("matchLabels");
    keys.filter_map(|key| Some(format!("{}: {} is {}", key.path(), key.text(), old_label(key.text())?)))
        .chain(labels.entries().filter_map(|(key, _)| Some(format!("{}.{key}: {}", labels.path(), old_label(key)?))))
        .collect()
}

pub(crate) static CAPACITY: Strategy = Strategy {
    rechecks_prefix: true,
    allow_unconditional_update: false,
    validate_create: |capacity| validate_capacity(capacity).into_vec(),
    validate_update: |new, old| {
        let mut errors = validate_capacity(new);
        errors.immutable_as(&At::top(new, "nodeTopology"), &At::top(old, "nodeTopology"), "*meta.LabelSelector");
        errors.immutable(&At::top(new, "storageClassName"), &At::top(old, "storageClassName"));
        errors.into_vec()
    },
    warnings: |capacity, _| topology_warnings(&At::top(capacity, "nodeTopology")),
    columns: CREATED_AT_COLUMNS,
    cells: created_at_cells,
    ..Strategy::DEFAULT
};
