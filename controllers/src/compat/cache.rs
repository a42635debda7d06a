//! What the watches have shown so far: one store per kind.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

use kube::api::Api;
use quorate_api::name::ObjectKey;
use serde::de::DeserializeOwned;

use super::Convert;
use super::projection::{
    ClusterRole, ConfigMap, ControllerRevision, DaemonSet, Deployment, EndpointSlice, Endpoints, IpAddress, Lease,
    Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, PodDisruptionBudget, Projected, ReplicaSet,
    ReplicationController, ResourceQuota, Secret, Service, ServiceAccount, ServiceCidr, StatefulSet, TokenSecret,
    VolumeAttributesClass,
};
use super::resource::Kind;
use crate::informer::{self, Write, api};
pub use crate::informer::{Delta, Effect, parse_revision};

mod store;

pub use store::Store;

/// A write of ours that the cache has yet to show.
#[deprecated(note = "the controllers' cache is private")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pending<T = Kind> {
    pub kind: T,
    pub key: ObjectKey,
    pub uid: String,
    pub effect: Effect,
}

/// A projection that has a store in the cache.
#[deprecated(note = "the controllers' cache is private")]
pub trait Cached:
    Projected + kube::Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + Send + Sync + 'static
{
    const KIND: Kind;
    fn store(cache: &Cache) -> &Store<Self>;
    /// Where it is watched.
    fn api(client: kube::Client) -> Api<Self>;
    fn change(delta: Delta<Self>) -> Change;
}

/// What is to be done for every kind.
#[deprecated(note = "the controllers' cache is private")]
pub trait KindVisitor {
    fn visit<K: Cached>(&self);
}

macro_rules! cached {
    ($($kind:ident => $field:ident $(in $namespace:expr)?),+ $(,)?) => {
        #[deprecated(note = "the controllers' cache is private")]
        #[derive(Debug, Default)]
        pub struct Cache {
            $(pub $field: Store<$kind>,)+
        }

        /// Everything that may wake a controller.
        #[deprecated(note = "the controllers' cache is private")]
        #[derive(Clone, Debug)]
        pub enum Change {
            $($kind(Delta<$kind>),)+
        }

        $(
            impl Cached for $kind {
                const KIND: Kind = Kind::$kind;

                fn store(cache: &Cache) -> &Store<Self> {
                    &cache.$field
                }

                fn api(client: kube::Client) -> Api<Self> {
                    api!(client $(, $namespace)?)
                }

                fn change(delta: Delta<Self>) -> Change {
                    Change::$kind(delta)
                }
            }
        )+

        /// Visits the type of every kind in the cache.
        #[deprecated(note = "the controllers' cache is private")]
        pub fn for_each_kind(visitor: &impl KindVisitor) {
            $(visitor.visit::<$kind>();)+
        }

        impl Cache {
            /// Resolves once every kind has been listed.
            pub async fn listed(&self) {
                $(self.$field.inner.listed().await;)+
            }

            pub fn shows(&self, pending: &Pending) -> bool {
                match pending.kind {
                    $(Kind::$kind => self.$field.inner.shows(&pending.convert()),)+
                }
            }

            /// Whether the object of a write of ours is not in the cache.
            pub fn lacks(&self, pending: &Pending) -> bool {
                match pending.kind {
                    $(Kind::$kind => self.$field.inner.lacks(&pending.convert()),)+
                }
            }

            /// Resolves once the cache shows a write of ours.
            pub async fn shown(&self, pending: &Pending) {
                let write = pending.convert();
                match pending.kind {
                    $(Kind::$kind => self.$field.inner.shown(&write).await,)+
                }
            }
        }

        impl Kind {
            /// All of them, in the order they are watched.
            pub const ALL: &'static [Kind] = &[$(Kind::$kind),+];
        }

        impl Convert for Kind {
            type Successor = crate::kind::Kind;

            fn convert(&self) -> Self::Successor {
                match self {
                    $(Kind::$kind => crate::kind::Kind::$kind,)+
                }
            }
        }

        impl Convert for Change {
            type Successor = informer::Change;

            fn convert(&self) -> Self::Successor {
                match self {
                    $(Change::$kind(delta) => informer::Change::$kind(delta.convert()),)+
                }
            }
        }

        /// The result follows later changes of this cache.
        impl Convert for Cache {
            type Successor = informer::Cache;

            fn convert(&self) -> Self::Successor {
                informer::Cache {
                    $($field: self.$field.convert(),)+
                    jobs: unwatched(),
                    cron_jobs: unwatched(),
                    autoscalers: unwatched(),
                    storage_classes: unwatched(),
                    csi_drivers: unwatched(),
                    attachments: unwatched(),
                    device_claims: unwatched(),
                    claim_templates: unwatched(),
                    device_slices: unwatched(),
                    taint_rules: unwatched(),
                }
            }
        }
    };
}

cached! {
    Namespace => namespaces,
    Node => nodes,
    Lease => leases in "kube-node-lease",
    Pod => pods,
    ReplicaSet => replica_sets,
    ReplicationController => replication_controllers,
    Deployment => deployments,
    ControllerRevision => revisions,
    DaemonSet => daemon_sets,
    StatefulSet => stateful_sets,
    PersistentVolumeClaim => claims,
    PersistentVolume => volumes,
    VolumeAttributesClass => attributes_classes,
    Service => services,
    Endpoints => endpoints,
    EndpointSlice => endpoint_slices,
    ServiceCidr => service_cidrs,
    IpAddress => ip_addresses,
    ServiceAccount => service_accounts,
    ResourceQuota => quotas,
    ConfigMap => config_maps,
    Secret => secrets in "kube-system",
    TokenSecret => token_secrets,
    ClusterRole => cluster_roles,
    PodDisruptionBudget => budgets,
}

/// The store of a kind that the released cache lacks: empty, and never waited for.
fn unwatched<K: informer::Cached>() -> Arc<informer::Store<K>> {
    let store = K::new_store();
    store.retain(&BTreeSet::new(), u64::MAX);
    Arc::new(store)
}

impl Pending {
    /// `None` for a kind that the released cache lacks.
    pub(super) fn from_successor(Write { kind, key, uid, effect }: Write) -> Option<Self> {
        Some(Self { kind: *Kind::ALL.iter().find(|own| own.convert() == kind)?, key, uid, effect })
    }
}

impl Convert for Pending {
    type Successor = Write;

    fn convert(&self) -> Write {
        let Self { kind, key, uid, effect } = self.clone();
        Write { kind: kind.convert(), key, uid, effect }
    }
}
