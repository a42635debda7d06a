//! The Kubernetes API over a replicated store: the layers in the folders beside this one, and what the leader keeps in
//! place through them.
//!
//! It does not know the scheduler, controllers or nodes. They are clients like any other, in the same process through
//! [`InProcess`], else over HTTPS. Start at [`Server`]. Each layer is a crate, and imports only those above it here:
//!
//! | layer | holds |
//! |---|---|
//! | `storage` | keys, the stored form of objects, views of the store |
//! | `pki` | CAs, certificates, token keys, identities |
//! | `outbound` | clients of webhooks, aggregated servers and nodes |
//! | `auth` | authentication and authorization |
//! | `registry` | the kinds: defaults, validation, tables, allocations; custom resources |
//! | `admission` | plugins, policies and webhooks |
//! | `server` | listeners, the filter chain, verbs, discovery, audit |
//!
//! Flow: [`Server::start`] → [`founding`] checks this member's settings → the member serves → the leader runs
//! [`bootstrap`] and [`signers`].
//!
//! Invariants: a cluster keeps the address ranges and the CA that it was created with ([`founding`]).
//! `tests/it/` tests all layers together.
//!
//! Bounds: concurrent writes in [`bootstrap`]; each layer's head names its own.

pub mod bootstrap;
pub mod founding;
pub mod legacy_tokens;
pub mod signers;

pub use quorate_api::{query, route};
pub use quorate_apiserver_admission::{self as admission, warnings};
pub use quorate_apiserver_auth::{access, authenticate, authorize};
pub use quorate_apiserver_outbound::{self as outbound, body};
pub use quorate_apiserver_pki::{self as pki, attributes, identity};
pub use quorate_apiserver_registry::{self as registry, pod_cidr, table};
pub use quorate_apiserver_server::{
    audit, backup, call, join, metrics, mount, negotiate, resource_metrics, respond, review, server, upgrade,
};
pub use quorate_apiserver_storage::{self as storage, fence};

pub use fence::Fence;
pub use identity::Identity;
pub use quorate_apiserver_server::binding_guards::GuardMode;
pub use quorate_apiserver_server::config::ServerConfig;
pub use quorate_apiserver_server::inprocess::InProcess;
pub use quorate_apiserver_server::serve::{CLOSE_DEADLINE, MAX_CONNECTIONS};
pub use server::{OpenError, Server};
