//! The templates of a namespace at one moment, and their storage in Secrets, which the hub encrypts at rest.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::client::{Client, Error, text};
use crate::cluster::SECRETS;
use crate::placement::behaviour::is_token_secret;
use crate::placement::decide::listed;
use crate::placement::rollout::Entry;
use crate::propagate::FIELD_MANAGER;
use crate::propagate::decisions::{rbac, usage};
use crate::propagate::inputs::kinds::{self, Kind, ObjectKey};
use crate::propagate::inputs::template::{Template, remove};

const NAMESPACE: &str = "kube-system";
/// On each part: the id of its revision.
const LABEL: &str = "federation.quorate.io/revision";
const FORMAT: u32 = 1;
/// A Secret holds 1 MiB.
const PART_BYTES: usize = 512 << 10;
pub(in crate::propagate) const PARTS_MAX: usize = 64;
/// Parts in one page of a list.
const PAGE_SIZE: usize = 16;
/// They decide which claims a StatefulSet deletes, so no older revision may set them.
const CLAIM_FIELDS: [&str; 2] = ["/spec/persistentVolumeClaimRetentionPolicy", "/spec/ordinals"];

#[derive(Debug, Default, Serialize, Deserialize)]
pub(in crate::propagate) struct Revision {
    format: u32,
    /// By `KIND/NAME`.
    pub objects: BTreeMap<String, Version>,
}

/// One template in one revision.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(in crate::propagate) struct Version {
    pub uid: String,
    pub created: i64,
    pub body: Value,
    pub defaulted: Vec<Box<str>>,
    pub uses_claims: bool,
    /// The UID of a deleted template with the same content, whose copies need not be replaced.
    pub predecessor: Option<String>,
    /// The replicas before a scale-down that came with this revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scaled_from: Option<u32>,
}

/// Whether changes of the object go through the stages. The others are data, run once, or must take effect at once.
pub(in crate::propagate) fn is_staged(template: &Template) -> bool {
    let kind = &*template.kind.id;
    !kinds::is_data(kind)
        && !matches!(kind, "job.batch" | "pod" | kinds::QUOTA | kinds::EXPORT)
        && !grants_access(&template.body)
}

/// What a hook's Job needs before the rest of its release is written.
pub(in crate::propagate) fn supports_hook(template: &Template) -> bool {
    is_setting(&template.kind.id) && template.body["metadata"]["annotations"]["helm.sh/hook"].is_string()
}

/// Whether pods can depend on objects of the kind to start.
pub(in crate::propagate) fn is_setting(kind: &str) -> bool {
    matches!(kind, "configmap" | "secret" | kinds::SERVICE | "serviceaccount")
}

/// No stage may delay the revocation of such an object, and no rollback may restore it.
fn grants_access(body: &Value) -> bool {
    rbac::is_rbac(body) || is_token_secret(body)
}

/// `object` is `KIND/NAME`.
pub(in crate::propagate) fn key_of(namespace: &str, object: &str) -> ObjectKey {
    let (kind, name) = object.split_once('/').unwrap_or_default();
    ObjectKey::new(&kind.into(), namespace, name)
}

impl Version {
    pub(in crate::propagate) fn replicas(&self, kind: &Kind) -> Option<u32> {
        self.body.pointer(kind.replicas.as_ref()?)?.as_u64()?.try_into().ok()
    }

    /// [`Self::scaled_from`], unless the template has been scaled again since.
    pub(in crate::propagate) fn replicas_before(&self, live: &Template) -> Option<u32> {
        self.scaled_from.filter(|_| self.replicas(&live.kind) == live.replicas())
    }

    /// The body with the scale of the present template, since scaling bypasses the stages.
    pub(in crate::propagate) fn scaled_like(&self, live: &Template) -> Value {
        let mut body = self.body.clone();
        let claim_fields = CLAIM_FIELDS.into_iter().filter(|_| &*live.kind.id == kinds::STATEFUL_SET);
        for pointer in claim_fields.chain(live.kind.replicas.as_deref()) {
            let (parent, field) = pointer.rsplit_once('/').unwrap_or_default();
            match (live.body.pointer(pointer), body.pointer_mut(parent)) {
                (Some(value), Some(Value::Object(parent))) => drop(parent.insert(field.to_owned(), value.clone())),
                _ => remove(&mut body, pointer),
            }
        }
        body
    }

    pub(in crate::propagate) fn has_content_of(&self, live: &Template) -> bool {
        self.body == live.body || self.scaled_like(live) == live.body
    }

    /// The claims that its pods mount by name.
    pub(in crate::propagate) fn mounts(&self) -> impl Iterator<Item = &str> {
        let kind = kinds::id(text(&self.body, "/apiVersion"), text(&self.body, "/kind"));
        usage::mounted_claims(&kind, &self.body)
    }

    /// `live` is the present template, unless it has been deleted.
    pub(in crate::propagate) fn template(
        &self,
        key: &ObjectKey,
        kind: &Arc<Kind>,
        live: Option<&Template>,
    ) -> Template {
        Template {
            key: key.clone(),
            kind: Arc::clone(kind),
            uid: self.uid.clone(),
            generation: live.map_or(0, |live| live.generation),
            created: self.created,
            body: live.map_or_else(|| self.body.clone(), |live| self.scaled_like(live)),
            finished: false,
        }
    }
}

impl Revision {
    /// Each template with its defaulted fields.
    pub(in crate::propagate) fn take(
        templates: &[(Arc<Template>, Vec<Box<str>>)],
        good: Option<&Self>,
        latest: Option<&Self>,
    ) -> Self {
        let version = |(template, defaulted): &(Arc<Template>, Vec<Box<str>>)| {
            let object = template.key.to_string();
            let same = good.and_then(|good| good.objects.get(&object)).filter(|old| old.has_content_of(template));
            // An account is recreated in order to revoke its tokens, unless that undoes a staged deletion.
            let previous = latest.and_then(|latest| latest.objects.get(&object));
            let revokes_tokens = &*template.kind.id == "serviceaccount"
                && previous.is_some_and(|old| old.uid != template.uid || old.predecessor.is_none());
            let version = Version {
                uid: template.uid.clone(),
                created: template.created,
                body: template.body.clone(),
                defaulted: defaulted.clone(),
                uses_claims: template.uses_claims(),
                scaled_from: None,
                predecessor: same.map(|old| old.uid.clone()).filter(|uid| *uid != template.uid && !revokes_tokens),
            };
            (object, version)
        };
        Self { format: FORMAT, objects: templates.iter().map(version).collect() }
    }

    /// Whether it has just these templates, apart from their scale, and unless `by_uid` from their having been recreated.
    pub(in crate::propagate) fn has(&self, templates: &[Arc<Template>], by_uid: bool) -> bool {
        self.objects.len() == templates.len() && templates.iter().all(|template| self.has_one(template, by_uid))
    }

    fn has_one(&self, template: &Template, by_uid: bool) -> bool {
        let version = self.objects.get(&template.key.to_string());
        version.is_some_and(|it| (!by_uid || it.uid == template.uid) && it.has_content_of(template))
    }

    /// What leads from this revision to these templates.
    pub(in crate::propagate) fn changes(&self, templates: &[Arc<Template>]) -> String {
        let present: BTreeMap<_, _> = templates.iter().map(|template| (template.key.to_string(), template)).collect();
        let changed = present.iter().filter(|(_, template)| !self.has_one(template, true));
        let changed = changed.map(|(object, _)| match self.objects.get(object) {
            Some(_) => format!("changed {object}"),
            None => format!("added {object}"),
        });
        let removed = self.objects.keys().filter(|object| !present.contains_key(*object));
        listed(changed.chain(removed.map(|object| format!("removed {object}"))), ", ")
    }

    /// The data of its Secrets.
    pub(in crate::propagate) fn encode(&self) -> Vec<String> {
        serde_json::to_vec(self).unwrap_or_default().chunks(PART_BYTES).map(|part| STANDARD.encode(part)).collect()
    }

    fn decode(parts: &[String]) -> Option<Self> {
        let parts: Vec<_> = parts.iter().map(|part| STANDARD.decode(part).ok()).collect::<Option<_>>()?;
        let mut revision = serde_json::from_slice::<Self>(&parts.concat()).ok().filter(|it| it.format == FORMAT)?;

        // Release 0.2.0 staged these.
        revision.objects.retain(|_, version| !grants_access(&version.body));
        Some(revision)
    }

    /// `None` if a part is missing or damaged.
    pub(in crate::propagate) async fn load(hub: &Client, entry: &Entry) -> Result<Option<Self>, Error> {
        let mut parts = Vec::new();
        for part in 0..entry.parts.min(PARTS_MAX) {
            let Some(secret) = hub.get(&path(&entry.id, part)).await? else { return Ok(None) };
            parts.push(text(&secret, "/data/part").to_owned());
        }
        Ok(Self::decode(&parts))
    }
}

fn name(id: &str, part: usize) -> String {
    format!("quorate-federation-revision-{id}-{part}")
}

fn path(id: &str, part: usize) -> String {
    SECRETS.path(NAMESPACE, &name(id, part))
}

pub(in crate::propagate) async fn store(hub: &Client, id: &str, parts: &[String]) -> Result<(), Error> {
    for (index, part) in parts.iter().enumerate() {
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "type": LABEL, "immutable": true,
            "metadata": { "name": name(id, index), "labels": { LABEL: id } }, "data": { "part": part },
        });
        hub.apply(&path(id, index), FIELD_MANAGER, &secret).await?;
    }
    Ok(())
}

/// The last part goes first, so that [`list`] still counts the others after a failure.
pub(in crate::propagate) async fn erase(hub: &Client, id: &str, parts: usize) -> Result<(), Error> {
    for part in (0..parts).rev() {
        hub.delete(&path(id, part), None).await?;
    }
    Ok(())
}

/// How many parts each stored revision has, by its id.
pub(in crate::propagate) async fn list(hub: &Client) -> Result<BTreeMap<String, usize>, Error> {
    let mut found: BTreeMap<String, usize> = BTreeMap::new();
    let mut count = |secret: Value| {
        let id = secret["metadata"]["labels"][LABEL].as_str().unwrap_or_default();
        let index = text(&secret, "/metadata/name").rsplit('-').next().and_then(|index| index.parse().ok());
        let parts = found.entry(id.to_owned()).or_default();
        *parts = index.map_or(0, |index: usize| index.saturating_add(1)).max(*parts).min(PARTS_MAX);
    };
    hub.clone().with_page_size(PAGE_SIZE).list_each(&SECRETS, NAMESPACE, LABEL, &mut count).await?;
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hubs have stored this. A change needs a new `FORMAT`, and a reader of the old one.
    #[test]
    fn the_stored_format_opens() {
        let stored = include_bytes!("revision-1.json");
        let parts: Vec<_> = stored.chunks(100).map(|part| STANDARD.encode(part)).collect();
        let revision = Revision::decode(&parts).unwrap();
        assert_eq!(json!(revision), serde_json::from_slice::<Value>(stored).unwrap());
        assert!(Revision::decode(&parts[1..]).is_none());

        let scaled = Revision::decode(&[STANDARD.encode(include_bytes!("revision-1-scaled.json"))]).unwrap();
        assert_eq!(scaled.objects["deployment.apps/blue"].scaled_from, Some(2));
    }
}
