//! CSI volumes: wait for the attachment, stage once for the node, publish for each pod, and the reverse.
//!
//! The specification makes every call idempotent, so an interrupted sequence is simply repeated from its start.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use quorate_api::quantity::Quantity;
use quorate_reflector::client::{Request, Resource, items, text};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::claim::{Bound, retry};
use super::error::AttachmentError;
use super::record::{Publication, Record};
use super::{Persistent, PersistentError, Use, checked};
use crate::csi::proto::{
    AccessMode, CapacityRange, Empty, ExpandRequest, Feature, Mode, MountVolume, PublishRequest, StageRequest,
    UndoRequest, VolumeCapability,
};
use crate::csi::{CALL_LIMIT, CsiError, Driver, call};
use crate::pod_spec::PodKey;

const DRIVERS: Resource = Resource::new("storage.k8s.io/v1", "csidrivers", "CSIDriver");
const ATTACHMENTS: Resource = Resource::new("storage.k8s.io/v1", "volumeattachments", "VolumeAttachment");
/// One attempt waits this long for a driver or an attachment; a pod's deletion waits for the attempt.
const REGISTRATION_LIMIT: Duration = Duration::from_secs(2);
const ATTACH_LIMIT: Duration = Duration::from_secs(10);
const TOKEN_SECONDS: i64 = 3600;

type Strings = BTreeMap<String, String>;

fn strings(value: &Value) -> Strings {
    value.as_object().into_iter().flatten().map(|(key, value)| (key.clone(), text(value, "").to_owned())).collect()
}

fn digest(text: &str) -> String {
    crate::hex::encode(&Sha256::digest(text))
}

/// The `csi` field of the PersistentVolume; an inline volume is given the same form.
fn source(at: Use<'_>, bound: Option<&Bound>) -> Option<Value> {
    if let Some(bound) = bound {
        return bound.volume["spec"].get("csi").cloned();
    }
    let inline = at.volume.csi.as_ref()?;
    let secret = inline.node_publish_secret_ref.as_ref();
    Some(json!({
        "driver": inline.driver, "fsType": inline.fs_type, "volumeAttributes": inline.volume_attributes,
        "volumeHandle": format!("csi-{}", digest(&format!("{}{}", at.uid, at.volume.name))),
        "nodePublishSecretRef": secret.map(|own| json!({"name": own.name, "namespace": at.pod.metadata.namespace})),
    }))
}

/// The name of a CSI volume in the node's status.
pub(super) fn id(at: Use<'_>, bound: Option<&Bound>) -> Option<String> {
    source(at, bound).map(|csi| format!("kubernetes.io/csi/{}^{}", text(&csi, "/driver"), text(&csi, "/volumeHandle")))
}

fn capability(at: Use<'_>, bound: Option<&Bound>, source: &Value, driver: &Driver) -> VolumeCapability {
    let is_precise = driver.has(Feature::SingleNodeModes);
    let mode = match bound.map_or("ReadWriteOnce", |bound| text(&bound.volume, "/spec/accessModes/0")) {
        "ReadOnlyMany" => Mode::MultiNodeReaderOnly,
        "ReadWriteMany" => Mode::MultiNodeMultiWriter,
        "ReadWriteOncePod" if is_precise => Mode::SingleNodeSingleWriter,
        _ if is_precise => Mode::SingleNodeMultiWriter,
        _ => Mode::SingleNodeWriter,
    };
    let group = at.pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref()?.fs_group);
    let mount = MountVolume {
        fs_type: text(source, "/fsType").to_owned(),
        mount_flags: bound.map(Bound::mount_options).unwrap_or_default(),
        volume_mount_group: group
            .filter(|_| driver.has(Feature::VolumeMountGroup))
            .map(|id| id.to_string())
            .unwrap_or_default(),
    };
    let is_block = bound.is_some_and(Bound::is_block);
    VolumeCapability {
        block: is_block.then_some(Empty {}),
        mount: (!is_block).then_some(mount),
        access_mode: Some(AccessMode { mode: mode.into() }),
    }
}

/// Whether the node, and not the driver, applies `fsGroup`.
fn takes_group(settings: &Value, bound: Option<&Bound>, source: &Value, driver: &Driver) -> bool {
    let is_single_node = |bound: &Bound| {
        items(&bound.volume, "/spec/accessModes").iter().any(|mode| text(mode, "").starts_with("ReadWriteOnce"))
    };
    !driver.has(Feature::VolumeMountGroup)
        && match text(settings, "/fsGroupPolicy") {
            "None" => false,
            "File" => true,
            _ => !text(source, "/fsType").is_empty() && bound.is_none_or(is_single_node),
        }
}

fn pod_info(at: Use<'_>, is_inline: bool) -> Strings {
    let key = PodKey::of(at.pod);
    let account = at.pod.spec.as_ref().and_then(|spec| spec.service_account_name.clone()).unwrap_or_default();
    let fields = [
        ("pod.name", key.name),
        ("pod.namespace", key.namespace),
        ("pod.uid", key.uid),
        ("serviceAccount.name", account),
        ("ephemeral", is_inline.to_string()),
    ];
    fields.into_iter().map(|(name, value)| (format!("csi.storage.k8s.io/{name}"), value)).collect()
}

async fn make_directory(path: &Path) -> Result<(), PersistentError> {
    tokio::fs::create_dir_all(path).await.map_err(|error| PersistentError::io(path, error))
}

impl Persistent {
    async fn driver(&self, name: &str) -> Result<Driver, CsiError> {
        retry(&self.env, REGISTRATION_LIMIT, || std::future::ready(self.drivers.get(name))).await
    }

    /// Returns whether the node has to apply `fsGroup`.
    pub(super) async fn publish(
        &self,
        at: Use<'_>,
        bound: Option<&Bound>,
        record: &mut Record,
    ) -> Result<bool, PersistentError> {
        let source = source(at, bound).unwrap_or_default();
        let (name, handle) = (checked(text(&source, "/driver"))?, text(&source, "/volumeHandle"));
        let mut driver = self.driver(name).await?;
        let object = self.api.get(&DRIVERS.path("", name)).await?.unwrap_or_default();
        let settings = &object["spec"];
        let mode = if bound.is_some() { "Persistent" } else { "Ephemeral" };
        if !items(settings, "/volumeLifecycleModes").iter().any(|own| own == mode)
            && (bound.is_none() || !object.is_null())
        {
            return Err(PersistentError::LifecycleMode { mode, driver: name.to_owned() });
        }
        let staging = self.root.join("plugins/kubernetes.io/csi").join(name).join(digest(handle)).join("globalmount");
        let publication = Publication {
            driver: name.to_owned(),
            handle: handle.to_owned(),
            staging: (bound.is_some() && driver.has(Feature::StageUnstageVolume)).then_some(staging),
            is_attached: bound.is_some() && settings["attachRequired"] != false,
            is_refreshed: settings["requiresRepublish"] == true,
        };
        record.is_expandable = bound.is_some() && driver.has(Feature::ExpandVolume) && !record.read_only;
        let directory = self.pod_dir(at.uid).join("volumes/kubernetes.io~csi").join(&at.volume.name);
        if record.csi.as_ref() != Some(&publication) {
            (record.path, record.csi) = (directory.join("mount"), Some(publication.clone()));
            self.keep(at, record).await?;
        }
        let mut request = PublishRequest {
            volume_id: handle.to_owned(),
            publish_context: if publication.is_attached {
                self.attachment(&publication).await?
            } else {
                Strings::new()
            },
            staging_target_path: publication
                .staging
                .as_ref()
                .map(|path| path.display().to_string())
                .unwrap_or_default(),
            target_path: record.path.display().to_string(),
            volume_capability: Some(capability(at, bound, &source, &driver)),
            readonly: record.read_only,
            secrets: self.secrets(&source["nodePublishSecretRef"]).await?,
            volume_context: strings(&source["volumeAttributes"]),
        };
        if let Some(staging) = &publication.staging {
            make_directory(staging).await?;
            self.stage(&mut driver, &request, &source).await?;
        }
        if settings["podInfoOnMount"] == true {
            request.volume_context.extend(pod_info(at, bound.is_none()));
        }
        self.add_tokens(at, settings, &mut request).await?;
        make_directory(&directory).await?;
        call(&self.env.clock, ("NodePublishVolume", CALL_LIMIT), driver.client.node_publish_volume(request.clone()))
            .await?;
        if let Some(bound) = bound.filter(|_| driver.has(Feature::ExpandVolume) && !record.read_only) {
            self.expand(at, bound, &mut driver, request).await?;
        }
        Ok(takes_group(settings, bound, &source, &driver))
    }

    async fn stage(
        &self,
        driver: &mut Driver,
        publish: &PublishRequest,
        source: &Value,
    ) -> Result<(), PersistentError> {
        let request = StageRequest {
            volume_id: publish.volume_id.clone(),
            publish_context: publish.publish_context.clone(),
            staging_target_path: publish.staging_target_path.clone(),
            volume_capability: publish.volume_capability.clone(),
            secrets: self.secrets(&source["nodeStageSecretRef"]).await?,
            volume_context: publish.volume_context.clone(),
        };
        call(&self.env.clock, ("NodeStageVolume", CALL_LIMIT), driver.client.node_stage_volume(request)).await?;
        Ok(())
    }

    /// The volume is reported as in use first, so that it cannot be detached between this check and the mount.
    async fn attachment(&self, publication: &Publication) -> Result<Strings, PersistentError> {
        self.report_in_use().await?;
        let name = format!("csi-{}", digest(&format!("{}{}{}", publication.handle, publication.driver, self.node)));
        let request = Request::get(&ATTACHMENTS.path("", &name));
        let attached = || async {
            let found = self.api.request(&request).await.map_err(AttachmentError::Missing)?;
            let status = &found["status"];
            match (status["attachError"]["message"].as_str(), found["metadata"].get("deletionTimestamp")) {
                (_, Some(_)) => Err(AttachmentError::Detaching),
                _ if status["attached"] == true => Ok(strings(&status["attachmentMetadata"])),
                (Some(message), _) => Err(AttachmentError::Failed(message.to_owned())),
                (None, _) => Err(AttachmentError::Pending),
            }
        };
        retry(&self.env, ATTACH_LIMIT, attached).await.map_err(|source| PersistentError::Attachment { name, source })
    }

    async fn secrets(&self, reference: &Value) -> Result<Strings, PersistentError> {
        let Some(name) = reference["name"].as_str() else { return Ok(Strings::new()) };
        let secret = self.objects.secret(checked(text(reference, "/namespace"))?, name).await?;
        let data = secret.data.unwrap_or_default();
        Ok(data.into_iter().map(|(key, value)| (key, String::from_utf8_lossy(&value.0).into_owned())).collect())
    }

    async fn add_tokens(
        &self,
        at: Use<'_>,
        settings: &Value,
        request: &mut PublishRequest,
    ) -> Result<(), PersistentError> {
        let mut tokens = serde_json::Map::new();
        for wanted in items(settings, "/tokenRequests") {
            let (audience, seconds) = (text(wanted, "/audience"), wanted["expirationSeconds"].as_i64());
            let token = self.objects.token(
                at.pod,
                Some(audience).filter(|own| !own.is_empty()),
                seconds.unwrap_or(TOKEN_SECONDS),
            );
            let token = token.await?;
            tokens.insert(
                audience.to_owned(),
                json!({"token": token.token, "expirationTimestamp": token.expires.to_string()}),
            );
        }
        if !tokens.is_empty() {
            let place = if settings["serviceAccountTokenInSecrets"] == true {
                &mut request.secrets
            } else {
                &mut request.volume_context
            };
            place.insert("csi.storage.k8s.io/serviceAccount.tokens".to_owned(), Value::Object(tokens).to_string());
        }
        Ok(())
    }

    /// Grows the file system once the driver's resizer has grown the disk and handed the claim over.
    async fn expand(
        &self,
        at: Use<'_>,
        bound: &Bound,
        driver: &mut Driver,
        publish: PublishRequest,
    ) -> Result<(), PersistentError> {
        if !bound.awaits_expansion() {
            return Ok(());
        }
        let spec = &bound.volume["spec"];
        let size = Quantity::parse(text(spec, "/capacity/storage"))?;
        let request = ExpandRequest {
            volume_id: publish.volume_id,
            volume_path: publish.target_path,
            capacity_range: Some(CapacityRange { required_bytes: size.value() }),
            staging_target_path: publish.staging_target_path,
            volume_capability: publish.volume_capability,
            secrets: self.secrets(&spec["csi"]["nodeExpandSecretRef"]).await?,
        };
        call(&self.env.clock, ("NodeExpandVolume", CALL_LIMIT), driver.client.node_expand_volume(request)).await?;
        self.report_expanded(at, bound).await
    }

    pub(super) async fn unpublish(
        &self,
        publication: &Publication,
        target: &Path,
        is_last: bool,
    ) -> Result<(), PersistentError> {
        let (clock, mut driver) = (&self.env.clock, self.driver(&publication.driver).await?);
        let request =
            |path: &Path| UndoRequest { volume_id: publication.handle.clone(), path: path.display().to_string() };
        call(clock, ("NodeUnpublishVolume", CALL_LIMIT), driver.client.node_unpublish_volume(request(target))).await?;
        let Some(staging) = publication.staging.as_deref().filter(|_| is_last) else { return Ok(()) };
        call(clock, ("NodeUnstageVolume", CALL_LIMIT), driver.client.node_unstage_volume(request(staging))).await?;
        // Never recursively: whatever a driver has left there may be the volume's data.
        for directory in staging.ancestors().take(2) {
            if let Err(error) = tokio::fs::remove_dir(directory).await {
                tracing::debug!(%error, directory = %directory.display(), "a staging directory was not removed");
            }
        }
        Ok(())
    }
}
