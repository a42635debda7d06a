//! A provider of keys as the API server's will be: what seals is a data key of its own, which is kept only as a service
//! elsewhere has wrapped it. The service is asked while a member starts, and never by what it does then.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_raft_store::{
    Config, Consistency, KeyId, SealError, SealKey, SealNonce, SealRule, SealTag, Sealer, Sealing, Store,
};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};

use crate::sealing::{MARK, complete, found};
use crate::support::{open, put, then};

const OWN_KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

/// Holds the key that wraps, and counts how often it is asked.
#[derive(Default)]
struct Service {
    asked: AtomicUsize,
}

impl Service {
    async fn wrap(&self, data_key: [u8; 32]) -> Vec<u8> {
        self.turned(data_key).await.into()
    }

    async fn unwrap(&self, wrapped: &[u8]) -> [u8; 32] {
        self.turned(wrapped.try_into().unwrap()).await
    }

    async fn turned(&self, key: [u8; 32]) -> [u8; 32] {
        self.asked.fetch_add(1, Ordering::Relaxed);
        tokio::task::yield_now().await;
        key.map(|byte| byte ^ 0x5a)
    }
}

/// Seals with another cipher than keys of a file do.
#[derive(Debug)]
struct DataKey {
    id: KeyId,
    key: LessSafeKey,
}

impl DataKey {
    /// The one whose wrapped form is at `path`; a new one, if there is none.
    async fn provided(path: &Path, number: u8, service: &Service) -> Arc<dyn Sealer> {
        if !path.exists() {
            std::fs::write(path, service.wrap([number; 32]).await).unwrap();
        }
        let key = service.unwrap(&std::fs::read(path).unwrap()).await;
        let key = LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &key).unwrap());
        Arc::new(Self { id: KeyId(number.into()), key })
    }
}

impl Sealer for DataKey {
    fn id(&self) -> KeyId {
        self.id
    }

    fn seal(&self, nonce: SealNonce, place: &[u8], value: &mut [u8]) -> Result<SealTag, SealError> {
        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag =
            self.key.seal_in_place_separate_tag(nonce, Aad::from(place), value).map_err(|_unspecified| SealError)?;
        Ok(tag.as_ref().try_into().unwrap())
    }

    fn open(&self, nonce: SealNonce, place: &[u8], value: &mut [u8], tag: SealTag) -> Result<(), SealError> {
        let nonce = Nonce::assume_unique_for_key(nonce);
        let opened = self.key.open_in_place_separate_tag(nonce, Aad::from(place), tag.into(), value, 0..);
        opened.map(drop).map_err(|_unspecified| SealError)
    }
}

/// Secrets by the provider's key, all else by one of the member's own.
fn sealing(provided: &Arc<dyn Sealer>, retired: &[Arc<dyn Sealer>]) -> Sealing {
    let own = Arc::new(SealKey::parse(OWN_KEY).unwrap());
    let rules = vec![
        SealRule { prefix: b"secrets/".to_vec(), sealer: Some(provided.clone()) },
        SealRule { prefix: Vec::new(), sealer: Some(own) },
    ];
    Sealing { rules, retired: retired.to_vec() }
}

async fn started(directory: &Path, sealing: Sealing) -> Store {
    open(Config { sealing, ..Config::single("a", directory.join("store")) }).await
}

async fn expect(store: &Store) {
    for key in ["secrets/a", "pods/a"] {
        let (found, _) = store.get(key, Consistency::Linearizable).await.unwrap();
        assert_eq!(found.unwrap().value, MARK, "{key}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_service_is_asked_only_before_a_store_opens() {
    let directory = tempfile::tempdir().unwrap();
    let (service, place) = (Service::default(), |name: &str| -> PathBuf { directory.path().join(name) });
    let first = DataKey::provided(&place("first"), 1, &service).await;
    let asked = service.asked.load(Ordering::Relaxed);
    let store = started(directory.path(), sealing(&first, &[])).await;
    store.commit(then(vec![put("secrets/a", MARK), put("pods/a", MARK)])).await.unwrap();
    expect(&store).await;
    complete(&store).await;
    store.halt().await;
    assert_eq!((found(directory.path()), service.asked.load(Ordering::Relaxed)), (0, asked));

    // A new data key takes the place of the first one, which is then not needed any more.
    let first = DataKey::provided(&place("first"), 1, &service).await;
    let second = DataKey::provided(&place("second"), 2, &service).await;
    let store = started(directory.path(), sealing(&second, &[first])).await;
    expect(&store).await;
    complete(&store).await;
    store.close().await;
    let store = started(directory.path(), sealing(&second, &[])).await;
    expect(&store).await;
    assert_eq!(store.status().sealing.unwrap().key.as_deref(), Some("0000000000000002"));
    store.close().await;
    assert_eq!(found(directory.path()), 0);
}
