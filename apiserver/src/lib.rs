//! The Kubernetes API over a replicated store: the layers in the folders beside this one, and what the leader keeps in
//! place through them.
//!
//! It does not know the scheduler, controllers or nodes. They are clients like any other, in the same process through
//! `InProcess`, else over HTTPS. Start at `Server`, in the layer `server`. Each layer is a crate, and imports only those above it here:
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
//! | `services` | Quorate's own routes: joining, membership, upgrades, backups, node feeds, resource metrics |
//!
//! Flow: `Server::start` → [`founding`] checks this member's settings → the member serves → the leader runs
//! [`bootstrap`] and [`signers`].
//!
//! Invariants: a cluster keeps the address ranges and the CA that it was created with ([`founding`]).
//! `tests/it/` tests all layers together.
//!
//! Bounds: concurrent writes in [`bootstrap`]; each layer's head names its own.

pub mod bootstrap;
pub mod founding;
pub mod legacy_tokens;
pub mod panics;
pub mod signers;
