//! The shared cache: one watch and one store per kind, read by all controllers of the process.

use std::sync::Arc;

use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::Api;
use quorate_api::name::ObjectKey;
use quorate_env::{Env, Scope};
use quorate_reflector::Progress;
use serde::de::DeserializeOwned;

use crate::kind::{Kind, ResourceType};
use crate::objects::autoscaling::HorizontalPodAutoscaler;
use crate::objects::batch::{CronJob, Job};
use crate::objects::devices::{DeviceTaintRule, ResourceClaim, ResourceClaimTemplate, ResourceSlice};
use crate::objects::persistent::{
    CsiDriver, PersistentVolume, PersistentVolumeClaim, StorageClass, VolumeAttachment, VolumeAttributesClass,
};
use crate::objects::{
    ClusterRole, ConfigMap, ControllerRevision, DaemonSet, Deployment, EndpointSlice, Endpoints, IpAddress, Lease,
    Namespace, Node, Pod, PodDisruptionBudget, Projected, ReplicaSet, ReplicationController, ResourceQuota, Secret,
    Service, ServiceAccount, ServiceCidr, StatefulSet, TokenSecret, reference,
};

mod fit;
mod labels;
mod links;
mod store;
#[cfg(test)]
mod tests;
mod watch;

pub(crate) use fit::{Fit, Shelf, position_of};
use labels::required_by_json;
pub(crate) use labels::{required_by, required_by_map};
pub(crate) use links::{Link, volume_named_by};
use store::Listed;
pub(crate) use store::{Delta, Effect, Store, parse_revision};
use watch::{Watches, is_watched};

/// Where nodes keep their heartbeats.
pub(crate) const NODE_LEASES: &str = "kube-node-lease";
/// Where bootstrap tokens live.
const TOKENS: &str = "kube-system";

/// Gets every change, in the order of its kind's watch.
pub(crate) type Listener = Arc<dyn Fn(&Change) + Send + Sync>;

/// The controllers' cache with its watches. A member that does not lead keeps it current, and gives it to
/// [`crate::Settings::informers`] when its term begins.
#[derive(Clone)]
pub struct Informers {
    pub(crate) cache: Arc<Cache>,
    watches: Watches,
}

impl std::fmt::Debug for Informers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Informers")
    }
}

impl Informers {
    /// `client` acts as `system:kube-controller-manager`, and only reads. The watches end with `scope`.
    pub fn start(client: &kube::Client, env: &Env, scope: &Scope) -> Self {
        let (cache, watches) = (Arc::new(Cache::default()), Watches::new(env, scope));
        cache.watch(client, &watches);
        Self { cache, watches }
    }

    pub fn progress(&self) -> &Progress {
        &self.watches.progress
    }

    /// Gives `listener` every cached object as a new one, and from then on every change.
    pub(crate) async fn attach(&self, listener: Listener) {
        let mut attached = self.watches.listener.write().await;
        for changes in self.cache.additions() {
            for change in changes {
                listener(&change);
                tokio::task::coop::consume_budget().await;
            }
        }
        *attached = Some(listener);
    }
}

/// A write of ours that the cache has yet to show.
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) kind: Kind,
    pub(crate) key: ObjectKey,
    pub(crate) uid: String,
    pub(crate) effect: Effect,
}

impl Write {
    /// `None` if no watch will show the object.
    pub(crate) fn new(resource: &ResourceType, key: ObjectKey, uid: String, effect: Effect) -> Option<Self> {
        let kind = Kind::ALL.iter().copied().find(|kind| kind.is(resource))?;
        is_watched(kind, &key).then_some(Self { kind, key, uid, effect })
    }
}

/// A projection that has a store in the cache.
pub(crate) trait Cached: Projected + kube::Resource + DeserializeOwned + Send + Sync + 'static {
    const KIND: Kind;
    fn store(cache: &Cache) -> &Store<Self>;
}

macro_rules! api {
    ($client:expr) => {
        Api::all($client)
    };
    ($client:expr, $namespace:expr) => {
        Api::namespaced($client, $namespace)
    };
}

/// A row is `Kind => field`, then `in NAMESPACE` if only that is watched, and `{ … }` to configure its [`Store`].
macro_rules! cached {
    ($($kind:ident => $field:ident $(in $namespace:ident)? $({ $($option:ident($value:expr)),+ })?,)+) => {
        #[derive(Debug)]
        pub(crate) struct Cache {
            $(pub(crate) $field: Arc<Store<$kind>>,)+
        }

        /// Everything that may wake a controller.
        #[derive(Debug)]
        pub(crate) enum Change {
            $($kind(Delta<$kind>),)+
        }

        impl Change {
            /// The object that has changed, with its key.
            pub(crate) fn subject(&self) -> Option<(&ObjectKey, ObjectReference)> {
                match self {
                    $(Self::$kind(delta) => Some((&delta.key, reference(Kind::$kind, &**delta.latest()?))),)+
                }
            }
        }

        $(
            impl Cached for $kind {
                const KIND: Kind = Kind::$kind;

                fn store(cache: &Cache) -> &Store<Self> {
                    &cache.$field
                }
            }
        )+

        impl Default for Cache {
            fn default() -> Self {
                Self { $($field: Arc::new(Store::<$kind>::default()$($(.$option($value))+)?),)+ }
            }
        }

        impl Cache {
            /// Starts the watch of every kind.
            fn watch(&self, client: &kube::Client, watches: &Watches) {
                $(watches.follow(api!(client.clone() $(, $namespace)?), &self.$field, Change::$kind);)+
            }

            /// For each kind, its objects as if they had just been created.
            fn additions(&self) -> Vec<Box<dyn Iterator<Item = Change> + Send>> {
                vec![$(Box::new(self.$field.all().into_iter().map(|new| Change::$kind(Delta::added(new)))),)+]
            }

            /// Resolves once every kind has been listed.
            pub(crate) async fn listed(&self) {
                $(self.$field.listed().await;)+
            }

            pub(crate) fn reference(&self, kind: Kind, key: &ObjectKey) -> Option<ObjectReference> {
                match kind {
                    $(Kind::$kind => Some(reference(kind, &*self.$field.get(key)?)),)+
                }
            }

            pub(crate) fn shows(&self, write: &Write) -> bool {
                match write.kind {
                    $(Kind::$kind => self.$field.shows(write),)+
                }
            }

            /// Whether the object of a write is not in the cache.
            pub(crate) fn lacks(&self, write: &Write) -> bool {
                match write.kind {
                    $(Kind::$kind => self.$field.lacks(write),)+
                }
            }

            /// Resolves once the cache shows a write.
            pub(crate) async fn shown(&self, write: &Write) {
                match write.kind {
                    $(Kind::$kind => self.$field.shown(write).await,)+
                }
            }
        }

        /// The only namespace that is watched of a kind, where it is not all.
        fn watched_namespace(kind: Kind) -> Option<&'static str> {
            match kind {
                $(Kind::$kind => None::<&'static str>$(.or(Some($namespace)))?,)+
            }
        }
    };
}

cached! {
    Namespace => namespaces,
    Node => nodes { indexed_by_links(links::of_node) },
    Lease => leases in NODE_LEASES { indexed_by_owner(false) },
    Pod => pods {
        indexed_by_node(|pod| &pod.spec.node_name), indexed_by_labels(true), indexed_by_links(links::of_pod), sharing(Pod::share)
    },
    ReplicaSet => replica_sets { indexed_by_selector(|own| required_by_json(&own.spec.selector)) },
    ReplicationController => replication_controllers { indexed_by_selector(|own| required_by_map(&own.spec.selector)) },
    Deployment => deployments { indexed_by_selector(|own| required_by_json(&own.spec.selector)) },
    ControllerRevision => revisions,
    DaemonSet => daemon_sets { indexed_by_selector(|own| required_by_json(&own.spec.selector)) },
    StatefulSet => stateful_sets { indexed_by_selector(|own| required_by_json(&own.spec.selector)) },
    PersistentVolumeClaim => claims { indexed_by_links(links::of_claim) },
    PersistentVolume => volumes { indexed_by_node(links::node_of_volume), indexed_by_links(links::of_volume) },
    VolumeAttributesClass => attributes_classes,
    Service => services {
        indexed_by_selector(|own| required_by_map(&own.spec.selector)), indexed_by_links(links::of_service)
    },
    Endpoints => endpoints,
    EndpointSlice => endpoint_slices { indexed_by_links(links::of_slice) },
    ServiceCidr => service_cidrs,
    IpAddress => ip_addresses,
    ServiceAccount => service_accounts,
    ResourceQuota => quotas,
    ConfigMap => config_maps,
    Secret => secrets in TOKENS,
    TokenSecret => token_secrets,
    ClusterRole => cluster_roles,
    PodDisruptionBudget => budgets { indexed_by_selector(|own| required_by(&own.spec.selector)) },
    Job => jobs { indexed_by_selector(|own| required_by_json(&own.spec.selector)) },
    CronJob => cron_jobs,
    HorizontalPodAutoscaler => autoscalers,
    StorageClass => storage_classes,
    CsiDriver => csi_drivers,
    VolumeAttachment => attachments {
        indexed_by_node(|attachment| &attachment.spec.node_name), indexed_by_links(links::of_attachment)
    },
    ResourceClaim => device_claims,
    ResourceClaimTemplate => claim_templates,
    ResourceSlice => device_slices,
    DeviceTaintRule => taint_rules,
}

impl Cache {
    /// The pods that name the claim and that `wanted` accepts, by name.
    pub(crate) fn pods_of_claim(&self, claim: &ObjectKey, wanted: impl Fn(&Pod) -> bool) -> Vec<Arc<Pod>> {
        let mut pods = self.pods.linked(&Link::Claim(claim.clone()));
        pods.retain(|pod| wanted(pod));
        pods
    }
}
