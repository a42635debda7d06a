//! The keys for encryption at rest: the member's own file, a file that a flag names, an `EncryptionConfiguration` and KMS
//! plugins. The reasons are in docs/decisions/0020.
//!
//! It knows where keys come from, and leaves encrypting to the store. Start at [`Keyring`].
//!
//! Flow: [`Settings`] → [`Keyring::open`] → the store opens with its keys → [`Keyring::follow`] applies later changes.
//!
//! Invariants: no error quotes a key (the tests of `config`); a file that fails to load leaves the previous keys in use.
//!
//! Bounds: `keyring::START_ATTEMPTS`; each KMS call has its provider's timeout.

mod config;
mod data_keys;
mod keyring;
mod kms;
mod metrics;
mod reload;
mod settings;

pub use keyring::Keyring;
pub use settings::{CONFIG_FLAG, GENERATED, Settings};
