//! The record that lets one bootstrap token add one member.
//!
//! It is stored outside the API under the digest of its secret, and holds the UID of its token's Secret. So it stops working
//! when that Secret is deleted, by whatever means, and no other credential can redeem it, not even a Secret of the same name.

use bytes::Bytes;
use jiff::Timestamp;
use quorate_api::status::{Reason, Status};
use quorate_apiserver_auth::authenticate::bootstrap_token::{NAMESPACE, SECRET_PREFIX};
use quorate_apiserver_storage::{Home, Storage, Stored, key, read_status, stored_status};
use quorate_raft_store::{Compare, Consistency, KeyValue, Op, Outcome, Seconds, Transaction};

const LIFETIME_SECONDS: u32 = 3600;

/// An invitation that has been taken out of the store, so that no concurrent request can redeem it.
pub(super) struct Claim {
    digest: String,
    token_key: Bytes,
    token_uid: String,
    /// In seconds since the epoch.
    expires: i64,
}

fn key_of(digest: &str) -> Bytes {
    key::internal("invitations", digest)
}

/// Without a `token_uid` it stores nothing: so a client learns whether it may invite before it creates the token.
pub(crate) async fn create(storage: &Storage, digest: &str, token_uid: &str) -> Result<(), Status> {
    if token_uid.is_empty() {
        return Ok(());
    }
    put(storage, digest, token_uid, LIFETIME_SECONDS).await
}

async fn put(storage: &Storage, digest: &str, value: &str, seconds: u32) -> Result<(), Status> {
    let put = Op::Put { key: key_of(digest), value: value.to_owned().into(), ttl: Some(Seconds(seconds)) };
    storage.commit(Transaction { then: vec![put], ..Transaction::default() }).await.map(drop)
}

fn refusal() -> Status {
    let why = "the token is used up, deleted or expired, or is a node's; create one with `quorate member token`";
    Status::failure(Reason::Forbidden, why)
}

async fn find(storage: &Storage, key: Bytes) -> Result<KeyValue, Status> {
    storage.store().get(key, Consistency::Linearizable).await.map_err(read_status)?.0.ok_or_else(refusal)
}

impl Claim {
    /// Reads the token of `user` again, since authentication may have found it in a cache.
    pub(super) async fn take(storage: &Storage, user: &str, secret: &str, now: Timestamp) -> Result<Self, Status> {
        let id = user.strip_prefix("system:bootstrap:").ok_or_else(refusal)?;
        let digest = quorate_apiserver_pki::digest(secret.as_bytes());
        let invitation = find(storage, key_of(&digest)).await?;
        let stored = find(storage, Home::new("", "secrets").object(NAMESPACE, &format!("{SECRET_PREFIX}{id}"))).await?;

        let token = Stored::open(&stored).and_then(|token| token.object()).map_err(stored_status)?;
        let token_uid = token.uid().ok_or_else(refusal)?.to_owned();
        let created = token.creation_timestamp().ok_or_else(refusal)?.timestamp().as_second();
        let expires = created + i64::from(LIFETIME_SECONDS);
        if invitation.value != token_uid || token.is_deleting() || expires <= now.as_second() {
            return Err(refusal());
        }

        let unchanged = |read: &KeyValue| Compare::ModRevision { key: read.key.clone(), revision: read.mod_revision };
        let compares = vec![unchanged(&invitation), unchanged(&stored)];
        let then = vec![Op::Delete { key: invitation.key }];
        let outcome = storage.commit(Transaction { compares, then, ..Transaction::default() }).await?;
        if !matches!(outcome, Outcome::Committed { .. }) {
            return Err(refusal());
        }

        Ok(Self { digest, token_key: stored.key, token_uid, expires })
    }

    /// After a refused join: puts the invitation back for the rest of its hour.
    pub(super) async fn release(self, storage: &Storage, now: Timestamp) -> Result<(), Status> {
        match u32::try_from(self.expires - now.as_second()) {
            Ok(left @ 1..) => put(storage, &self.digest, &self.token_uid, left.min(LIFETIME_SECONDS)).await,
            _ => Ok(()),
        }
    }

    /// After a successful join: deletes the token, which could otherwise still join nodes.
    pub(super) async fn delete_token(self, storage: &Storage) -> Result<(), Status> {
        let then = vec![Op::Delete { key: self.token_key }];
        storage.commit(Transaction { then, ..Transaction::default() }).await.map(drop)
    }
}
