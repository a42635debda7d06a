//! Client certificates: the common name is the user, the organizations are its groups.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::{Mutex, RwLock};
use quorate_apiserver_pki::Authority;
use quorate_apiserver_pki::authority::pem_of;
use quorate_apiserver_pki::client_certificate::{CertificateError, ClientCertificate, read};
use quorate_apiserver_pki::possession::first_version;
use quorate_apiserver_storage::reflector::Source;
use rustls::RootCertStore;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, UnixTime};
use x509_parser::certificate::X509Certificate;
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA, Oid};

use crate::access::reload::{self, Reloaded};
use crate::access::{AccessError, Document, Kit};

/// Certificates whose chain was checked are remembered, so that a check costs one look-up a request. Each node has one.
const MAX_REMEMBERED: usize = 65_536;
/// A certificate is noted in its last month, unless it was issued for less than two, as those that tools renew are.
const EXPIRY_NOTICE_SECONDS: i64 = 30 * 24 * 3600;
/// A certificate that was not used for this long may have been replaced.
const UNUSED_SECONDS: i64 = 24 * 3600;
const MAX_EXPIRING: usize = 32;
const WITH_SHA1: [Oid<'static>; 2] = [OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA];

#[derive(Debug)]
pub(super) struct Certificates {
    /// The authorities.
    pub(super) pem: String,
    /// Absent where there is no authority.
    verifier: Option<Arc<dyn ClientCertVerifier>>,
    remembered: RwLock<BTreeMap<Box<[u8]>, ClientCertificate>>,
    /// By user: when its certificate expires, and when that was last used.
    expiring: Mutex<BTreeMap<String, [i64; 2]>>,
}

impl Certificates {
    /// Those of the cluster's `own` authority, and of the authorities in `file`.
    pub(super) fn start(
        own: Option<&Authority>,
        file: Option<&Path>,
        source: Source<'_>,
        kit: &Kit,
    ) -> Result<Reloaded<Self>, AccessError> {
        let own = own.map_or_default(|own| own.pem().to_owned());
        let reloads = &kit.metrics.authority_reloads;
        let Some(file) = file else {
            return reload::start(&Document::Given(own), source, reloads, |own, _| Self::new(own));
        };
        reload::start(&Document::File(file.to_owned()), source, reloads, move |more, _| {
            Self::new(more)?.verifier.ok_or("no certificate in PEM form")?;
            Self::new(&format!("{own}\n{more}"))
        })
    }

    fn new(text: &str) -> Result<Self, String> {
        // Written anew, for it is published, and a file may hold a key beside its certificate.
        let (mut roots, mut pem) = (RootCertStore::empty(), String::new());
        for root in CertificateDer::pem_slice_iter(text.as_bytes()) {
            let root = root.map_err(|why| format!("{why:?}"))?;
            pem += &pem_of(&root);
            roots.add(root).map_err(|why| why.to_string())?;
        }
        let provider = quorate_net::tls::provider();
        let built =
            (!roots.is_empty()).then(|| WebPkiClientVerifier::builder_with_provider(roots.into(), provider).build());
        let (verifier, (remembered, expiring)) =
            (built.transpose().map_err(|why| why.to_string())?, Default::default());
        Ok(Self { pem, verifier, remembered, expiring })
    }

    fn note_use(&self, certificate: &ClientCertificate, second: i64) {
        let ClientCertificate { identity, not_before, not_after } = certificate;
        if not_after - second < EXPIRY_NOTICE_SECONDS && not_after - not_before > 2 * EXPIRY_NOTICE_SECONDS {
            let mut expiring = self.expiring.lock();
            if expiring.len() < MAX_EXPIRING || expiring.contains_key(&identity.user) {
                expiring.insert(identity.user.clone(), [*not_after, second]);
            }
        }
    }

    pub(super) fn expiring(&self, now: Timestamp) -> Vec<(String, Timestamp)> {
        let mut expiring = self.expiring.lock();
        expiring.retain(|_, [_, used]| (0..UNUSED_SECONDS).contains(&(now.as_second() - *used)));
        expiring.iter().filter_map(|(user, [at, _])| Some((user.clone(), Timestamp::from_second(*at).ok()?))).collect()
    }

    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        second: i64,
    ) -> Result<(), String> {
        let Some(plain) = first_version(leaf) else {
            let verifier = self.verifier.as_ref().ok_or("no CA is configured")?;
            let now = UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(second).unwrap_or(0)));
            return verifier.verify_client_cert(leaf, intermediates, now).map(drop).map_err(|why| why.to_string());
        };
        let is_current = |own: &X509Certificate<'_>| {
            (own.validity().not_before.timestamp()..=own.validity().not_after.timestamp()).contains(&second)
        };
        if !is_current(&plain) || WITH_SHA1.contains(&plain.signature_algorithm.algorithm) {
            return Err("it has expired, is not valid yet, or is signed with SHA-1".to_owned());
        }
        let has_signed = |root: CertificateDer<'_>| {
            x509_parser::parse_x509_certificate(&root).is_ok_and(|(_rest, root)| {
                is_current(&root)
                    && root.subject() == plain.issuer()
                    && plain.verify_signature(Some(root.public_key())).is_ok()
            })
        };
        let is_signed = CertificateDer::pem_slice_iter(self.pem.as_bytes()).flatten().any(has_signed);
        if is_signed { Ok(()) } else { Err("it has no extensions, and no trusted CA has signed it itself".to_owned()) }
    }

    /// Whom the certificate names and until when, if it leads to the authority, by `intermediates` if need be.
    pub(super) fn identify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: Timestamp,
    ) -> Result<ClientCertificate, CertificateError> {
        let second = now.as_second();
        if let Some(known) = self.remembered.read().get(certificate.as_ref())
            && (known.not_before..=known.not_after).contains(&second)
        {
            self.note_use(known, second);
            return Ok(known.clone());
        }
        self.verify(certificate, intermediates, second).map_err(CertificateError::Refused)?;
        let mut read = read(certificate)?;
        // It is remembered for as long as the whole chain is valid.
        for intermediate in intermediates {
            read.not_after = read.not_after.min(not_after(intermediate)?);
        }
        self.note_use(&read, second);
        let mut remembered = self.remembered.write();
        let key: Box<[u8]> = certificate.as_ref().into();
        // The neighbour makes room. Serial numbers are random, so that is any.
        if remembered.len() >= MAX_REMEMBERED
            && let Some((neighbour, _)) = remembered.range(key.clone()..).chain(remembered.iter()).next()
        {
            let neighbour = neighbour.clone();
            remembered.remove(&neighbour);
        }
        remembered.insert(key, read.clone());
        Ok(read)
    }
}

fn not_after(der: &CertificateDer<'_>) -> Result<i64, CertificateError> {
    let (_rest, certificate) =
        x509_parser::parse_x509_certificate(der).map_err(|error| CertificateError::Refused(error.to_string()))?;
    Ok(certificate.validity().not_after.timestamp())
}

#[cfg(test)]
mod tests {
    use quorate_apiserver_pki::client_certificate::CREDENTIAL_ID;
    use quorate_apiserver_pki::identity::{CLUSTER_ADMINS, NODES};
    use quorate_apiserver_pki::{Leaf, Pki};
    use quorate_env::Env;

    use super::*;

    fn pki() -> (tempfile::TempDir, Pki) {
        let home = tempfile::tempdir().unwrap();
        let env = Env::simulated("2026-06-01T12:00:00Z".parse().unwrap(), 1);
        let pki = Pki::create(&home.path().join("pki"), &env).unwrap();
        (home, pki)
    }

    fn der(leaf: &Leaf) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(leaf.certificate.as_bytes()).unwrap()
    }

    #[tokio::test]
    async fn subject_becomes_user_and_groups() {
        let (_home, pki) = pki();
        let known = Certificates::new(pki.cluster().pem()).unwrap();
        let now = "2026-06-01T12:00:00Z".parse().unwrap();
        let admin = known.identify(&der(&pki.admin().unwrap()), &[], now).unwrap().identity;
        assert_eq!(admin.user, "kubernetes-admin");
        assert_eq!(admin.groups, [CLUSTER_ADMINS]);
        assert!(admin.extra[CREDENTIAL_ID][0].starts_with("X509SHA256="));
        let node = known.identify(&der(&pki.node_client("n1").unwrap()), &[], now).unwrap().identity;
        assert_eq!((node.node_name(), node.groups[0].as_str()), (Some("n1"), NODES));
    }

    #[tokio::test]
    async fn foreign_expired_and_server_certificates_are_refused() {
        let (_ours, ours) = pki();
        let (_theirs, theirs) = pki();
        let known = Certificates::new(ours.cluster().pem()).unwrap();
        let now: Timestamp = "2026-06-01T12:00:00Z".parse().unwrap();
        let refused =
            |leaf: &Leaf, now| matches!(known.identify(&der(leaf), &[], now), Err(CertificateError::Refused(_)));
        assert!(refused(&theirs.admin().unwrap(), now), "another cluster's");
        assert!(refused(&ours.server(&[], "10.96.0.1".parse().unwrap()).unwrap(), now), "not for clients");
        let admin = ours.admin().unwrap();
        assert!(!refused(&admin, now));
        let later: Timestamp = "2027-06-02T12:00:00Z".parse().unwrap();
        assert!(refused(&admin, later), "remembered, but expired");
    }
}
