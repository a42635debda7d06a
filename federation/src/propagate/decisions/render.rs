//! Renders the copy for one cluster from a template, and compares it with what the cluster has.

use std::sync::{Arc, OnceLock};

use quorate_api::patch::json_patch;
use quorate_api::quota::Amounts;
use serde_json::{Value, json};

use crate::client::{items, text};
use crate::fencing::NO_PODS_ANNOTATION;
use crate::placement::health_rule::HealthRule;
use crate::placement::policy::Override;
use crate::placement::registry::{self, Mirror};
use crate::placement::{FALLBACK_ANNOTATION, stable_hash};
use crate::propagate::MANAGED_LABEL;
use crate::propagate::inputs::defaults::Defaulted;
use crate::propagate::inputs::kinds::{ObjectKey, pod_spec};
use crate::propagate::inputs::template::{Template, remove};

/// Names the hub and the template. A controller that passes its labels and annotations on to other objects cannot
/// make those look like copies.
pub(crate) const SOURCE: &str = "federation.quorate.io/source";
pub(crate) const TEMPLATE_UID: &str = "federation.quorate.io/template-uid";
pub(crate) const DECISION: &str = "federation.quorate.io/decision";
pub(crate) const HASH: &str = "federation.quorate.io/hash";
pub(crate) const REVISION: &str = "federation.quorate.io/hub-revision";
/// The newest revision of the hub when the copy was written. A hub that is behind it has been restored.
pub(crate) const SEEN_REVISION: &str = "federation.quorate.io/seen-revision";
/// Whether the hub created the copy or adopted it.
pub(crate) const ORIGIN: &str = "federation.quorate.io/origin";
/// `REPLICAS@GENERATION` of the template, on a copy that may lose claims when it is scaled down.
pub(crate) const SCALE: &str = "federation.quorate.io/template-replicas";
/// How many overrides the copy was written with, if any.
pub(crate) const OVERRIDES: &str = "federation.quorate.io/overrides";
/// A hash of the pod template that the hub last rendered, before the member's admission.
pub(crate) const POD_HASH: &str = "federation.quorate.io/pod-template-hash";
/// Which fields the hub last sent; see [`crate::propagate::inputs::outline`].
pub(crate) const FIELDS: &str = "federation.quorate.io/fields";
/// What the hub has added to a StatefulSet's first ordinal.
pub(crate) const ORDINAL_OFFSET: &str = "federation.quorate.io/ordinal-offset";
/// On a template that `quorate federation adopt` made, and so on its copies: the user has handed the object to the hub.
pub(crate) const IMPORTED: &str = "federation.quorate.io/imported";
pub(crate) const ANNOTATIONS: [&str; 14] = [
    IMPORTED,
    SOURCE,
    TEMPLATE_UID,
    DECISION,
    HASH,
    REVISION,
    SEEN_REVISION,
    ORIGIN,
    SCALE,
    OVERRIDES,
    POD_HASH,
    FIELDS,
    ORDINAL_OFFSET,
    FALLBACK_ANNOTATION,
];
/// A target that this many clusters share keeps its rendered copy. For fewer, the memory would not pay.
const SHARED_MIN: usize = 16;
const EXTERNAL_IPS: &str = "/spec/externalIPs";

/// Everything that determines one copy.
#[derive(Debug, PartialEq)]
pub(crate) struct Target {
    pub template: Arc<Template>,
    pub decision: Arc<str>,
    pub replicas: Option<u32>,
    /// Replicas are moving, so the copy keeps those that it has beyond `replicas`.
    pub holds_replicas: bool,
    /// The replicas of the template that fit no cluster's maximum.
    pub unplaced: u32,
    /// Each with its index in the policy.
    pub overrides: Vec<(usize, Arc<Override>)>,
    /// The policy reports a mistake, so an override that has ceased to match may be a typo.
    pub keeps_overrides: bool,
    pub adopt: bool,
    pub at_most_one: bool,
    /// A Namespace or definition that other copies need. The member's own will do as well.
    pub dependency: bool,
    pub adaptation: Adaptation,
    pub rendered: Rendered,
}

/// The copy and its hash, once [`verify`] has needed them. They follow from the rest of the target, and so never differ.
#[derive(Debug, Default)]
pub(crate) struct Rendered(OnceLock<Option<(Value, u64)>>);

impl PartialEq for Rendered {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

/// How a copy differs from its template for the sake of the application around it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Adaptation {
    /// The fields that are left to the member.
    pub defaulted: Defaulted,
    /// The field of a disruption budget, and this cluster's part of it.
    pub budget: Option<(&'static str, u32)>,
    /// This cluster's part of a quota.
    pub limits: Amounts,
    /// A quota whose part for this cluster is not known so far.
    pub lacks_limits: bool,
    /// The UID of a deleted template with the same content, whose copy is updated instead of replaced.
    pub predecessor: Option<String>,
    /// For a StatefulSet that has none in the cluster so far.
    pub ordinal_offset: Option<u32>,
    /// A Service that uses the other clusters' endpoints while it has none.
    pub falls_back: bool,
    /// The webhook configurations that the member must have first.
    pub webhooks: Vec<ObjectKey>,
    /// It is such a configuration itself.
    pub is_awaited: bool,
    /// No move is stored, so an object that would lose replicas is not adopted.
    pub defers_takeover: bool,
    /// A Job, CronJob or Pod whose old copy may still run, so the member only validates this one.
    pub has_old_copy: bool,
    /// An at-most-one workload that still runs elsewhere without a Lease.
    pub has_unfenced_copy: bool,
    /// The hub's revision at which a role or binding was last changed.
    pub rights_revision: u64,
    /// A Namespace whose Pod Security level no user has chosen.
    pub has_default_level: bool,
    pub health_rule: Option<Arc<HealthRule>>,
    /// Its definition has a status, as a subresource or in the schema.
    pub declares_status: bool,
    pub mirrors: Vec<Mirror>,
    /// Why the copy is not written, with the next step.
    pub refusal: Option<Box<str>>,
}

impl Target {
    /// The rules for registries count too, so that a mistake takes none of them from a copy.
    pub(crate) fn override_count(&self) -> usize {
        self.overrides.len() + self.adaptation.mirrors.len()
    }

    /// Whether an object that the hub takes over was a user's own. Every namespace gets a default account from its member.
    pub(crate) fn adopts(&self) -> bool {
        self.adopt && !self.template.key.is_default_account()
    }
}

pub(crate) fn source(hub: &str, key: &ObjectKey) -> String {
    format!("{hub}/{}/{key}", key.namespace)
}

/// The copy, without its hash and revision.
pub(crate) fn render(hub: &str, target: &Target) -> Result<Value, String> {
    if let Some(refusal) = &target.adaptation.refusal {
        return Err(refusal.to_string());
    }
    let template = &target.template;
    let mut body = template.body.clone();
    if let Some(replicas) = target.replicas {
        set_replicas(template, &mut body, replicas)?;
    }
    if let Some((field, value)) = target.adaptation.budget {
        body["spec"][field] = json!(value);
    }
    for (name, limit) in target.adaptation.limits.iter() {
        body["spec"]["hard"][name] = json!(limit);
    }
    if !target.adaptation.mirrors.is_empty()
        && let Some(spec) = body.pointer_mut(pod_spec(&template.kind.id).unwrap_or("/spec/template/spec"))
    {
        registry::apply(&target.adaptation.mirrors, spec);
    }
    for (index, rule) in &target.overrides {
        apply_override(template, rule, &mut body)
            .map_err(|error| format!("spec.overrides[{index}]: {error}; correct the override"))?;
    }
    omit_defaults(target, &mut body);
    // They capture traffic of every namespace, and only an administrator writes overrides.
    let has_external_ips = body.pointer(EXTERNAL_IPS).and_then(Value::as_array).is_some_and(|ips| !ips.is_empty());
    let sets_them = |rule: &Override| rule.patch.iter().any(|operation| operation["path"] == EXTERNAL_IPS);
    if &*template.kind.id == "service" && has_external_ips && !target.overrides.iter().any(|(_, rule)| sets_them(rule))
    {
        return Err(format!(
            "not copied, because externalIPs can divert the traffic of other namespaces; remove them, or set \
             {EXTERNAL_IPS} by an override of the Placement"
        ));
    }
    if target.at_most_one {
        if template.kind.definition.is_some() && crate::fencing::escapes(&body) {
            return Err(format!(
                "not copied, because at-most-one cannot stop the pods of a custom resource without a pod template; \
                 leave it out of spec.resources, or if it runs no pods, annotate it {NO_PODS_ANNOTATION}=true"
            ));
        }
        crate::fencing::decorate(&mut body, &target.decision);
    }
    let may_lose_claims =
        template.kind.definition.is_some() || crate::propagate::inputs::marks::deletes_claims(&body, "whenScaled");
    let metadata = &mut body["metadata"];
    metadata["labels"][MANAGED_LABEL] = json!("true");
    metadata["labels"][template.kind.selector_of_copies()] = json!("true");
    let annotations = &mut metadata["annotations"];
    annotations[SOURCE] = json!(source(hub, &template.key));
    annotations[TEMPLATE_UID] = json!(template.uid);
    annotations[DECISION] = json!(target.decision);
    if target.adaptation.falls_back {
        annotations[FALLBACK_ANNOTATION] = json!("true");
    }
    if let Some(replicas) = template.replicas().filter(|_| may_lose_claims) {
        annotations[SCALE] = json!(format!("{replicas}@{}", template.generation));
    }
    Ok(body)
}

/// After the overrides, which may replace or test such a field, and then have written it.
fn omit_defaults(target: &Target, body: &mut Value) {
    let paths = || target.overrides.iter().flat_map(|(_, rule)| &rule.patch).map(|operation| text(operation, "/path"));
    for pointer in target.adaptation.defaulted.iter() {
        let is_patched =
            paths().any(|path| pointer.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')));
        if !is_patched && body.pointer(pointer) == target.template.body.pointer(pointer) {
            remove(body, pointer);
        }
    }
}

/// Writes the hash of the copy into it, and returns it.
pub(crate) fn seal(body: &mut Value) -> u64 {
    let hash = stable_hash(&[&body.to_string()]);
    body["metadata"]["annotations"][HASH] = json!(format!("{hash:016x}"));
    hash
}

/// The hash of the target's copy, if the member's object has all of it.
pub(crate) fn verify(hub: &str, target: &Arc<Target>, live: &Value) -> Option<u64> {
    let unshared = Rendered::default();
    let cache = if Arc::strong_count(target) >= SHARED_MIN { &target.rendered } else { &unshared };
    let rendered = cache.0.get_or_init(|| {
        let mut body = render(hub, target).ok()?;
        let hash = seal(&mut body);
        Some((body, hash))
    });
    rendered.as_ref().filter(|(body, _)| contains(live, body)).map(|(_, hash)| *hash)
}

fn set_replicas(template: &Template, body: &mut Value, replicas: u32) -> Result<(), String> {
    let field = template.kind.replicas.as_ref().and_then(|pointer| body.pointer_mut(pointer));
    *field.ok_or_else(|| format!("{} has no replicas", template.key))? = json!(replicas);
    Ok(())
}

fn containers<'a>(template: &Template, body: &'a mut Value) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    let spec = body.pointer_mut(pod_spec(&template.kind.id).unwrap_or("/spec/template/spec"));
    let lists = spec.and_then(Value::as_object_mut).into_iter().flatten();
    let lists = lists.filter(|(field, _)| matches!(field.as_str(), "containers" | "initContainers"));
    lists.filter_map(|(_, list)| list.as_array_mut()).flatten().filter(|container| container.is_object())
}

/// A variable keeps its place. One can refer only to earlier ones, so a new one comes first unless it refers to any.
fn set_variable(container: &mut Value, name: &str, value: &str) {
    let mut variables = items(container, "/env").to_vec();
    let variable = if value.is_empty() { json!({"name": name}) } else { json!({"name": name, "value": value}) };
    match variables.iter_mut().find(|known| known["name"] == name) {
        Some(known) => *known = variable,
        None if value.contains("$(") => variables.push(variable),
        None => variables.insert(0, variable),
    }
    container["env"] = Value::Array(variables);
}

pub(crate) fn apply_override(template: &Template, rule: &Override, body: &mut Value) -> Result<(), String> {
    if template.kind.resource.group() == "rbac.authorization.k8s.io" {
        return Err("RBAC objects cannot be overridden".to_owned());
    }
    if let Some(replicas) = rule.replicas {
        set_replicas(template, body, replicas)?;
    }
    // "*" sorts before every container name, so a named container wins.
    for (name, image) in &rule.images {
        let mut found = false;
        for container in containers(template, body) {
            if name == "*" || container["name"] == *name {
                container["image"] = json!(image);
                found = true;
            }
        }
        if !found && (rule.target.name.is_some() || name == "*") {
            return Err(format!("{} has no container {name:?}", template.key));
        }
    }
    if !rule.env.is_empty() && containers(template, body).next().is_none() {
        return Err(format!("{} has no container for env", template.key));
    }
    for container in containers(template, body) {
        for (name, value) in &rule.env {
            set_variable(container, name, value);
        }
    }
    *body = json_patch::apply(body, &Value::Array(rule.patch.clone())).map_err(|error| error.to_string())?;
    let identity = ["/apiVersion", "/kind", "/metadata/name", "/metadata/namespace"];
    if identity.iter().any(|pointer| body.pointer(pointer) != template.body.pointer(pointer)) {
        return Err("kind, apiVersion, name and namespace cannot be changed".to_owned());
    }
    if body.get("status") != template.body.get("status") {
        return Err("the status is the member's own and cannot be set".to_owned());
    }
    let is_map = |field: &str| matches!(body["metadata"][field], Value::Object(_) | Value::Null);
    if !is_map("labels") || !is_map("annotations") {
        return Err("labels and annotations must be maps".to_owned());
    }
    Ok(())
}

/// Whether `live` has every field of `sent`. It may say no for a copy that is in order, such as one with an injected
/// sidecar; that costs one read of its field ownership.
pub(crate) fn contains(live: &Value, sent: &Value) -> bool {
    match (live, sent) {
        (Value::Object(live), Value::Object(sent)) => {
            sent.iter().all(|(name, sent)| contains_field(name, live.get(name).unwrap_or(&Value::Null), sent))
        }
        (Value::Array(live), Value::Array(sent)) => {
            live.len() == sent.len() && live.iter().zip(sent).all(|(live, sent)| contains(live, sent))
        }
        _ => live == sent,
    }
}

/// The paths of the fields that a write of `sent` would set or change in `live`.
pub(crate) fn changed_fields(live: &Value, sent: &Value) -> Vec<String> {
    let below = |step: String, live: &Value, sent: &Value| {
        changed_fields(live, sent).into_iter().map(move |rest| format!("{step}{rest}"))
    };
    match (live, sent) {
        (Value::Object(_) | Value::Null, Value::Object(fields)) => {
            fields.iter().flat_map(|(name, sent)| below(format!(".{name}"), &live[name], sent)).collect()
        }
        (Value::Array(live), Value::Array(sent)) if live.len() == sent.len() => {
            let pairs = live.iter().zip(sent).enumerate();
            pairs.flat_map(|(index, (live, sent))| below(format!("[{index}]"), live, sent)).collect()
        }
        _ => Vec::from_iter((live != sent).then(String::new)),
    }
}

pub(crate) fn contains_field(name: &str, live: &Value, sent: &Value) -> bool {
    // These maps are atomic: an added key changes the field.
    if matches!(name, "selector" | "nodeSelector") { live == sent } else { contains(live, sent) }
}
