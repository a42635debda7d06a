//! The key exchange X25519MLKEM768 (draft-ietf-tls-ecdhe-mlkem), which Go's clients and servers prefer and ring lacks.
//!
//! Without it, rustls asks each client for a second hello and uses P-384, which takes ring milliseconds on either side.
//! In shares and in the secret, the part of ML-KEM comes first.

use ml_kem::{Decapsulate, DecapsulationKey768, Encapsulate, EncapsulationKey768, Generate, KeyExport, TryKeyInit};
use rustls::crypto::ring::kx_group::X25519;
use rustls::crypto::{ActiveKeyExchange, CompletedKeyExchange, SharedSecret, SupportedKxGroup};
use rustls::{Error, NamedGroup, PeerMisbehaved, ProtocolVersion};

const X25519_BYTES: usize = 32;
const INVALID: Error = Error::PeerMisbehaved(PeerMisbehaved::InvalidKeyShare);

#[derive(Debug)]
pub(super) struct X25519MlKem768;

/// A client's side, until the server has answered.
struct Offer {
    post_quantum: DecapsulationKey768,
    classical: Box<dyn ActiveKeyExchange>,
    share: Vec<u8>,
}

fn split(share: &[u8]) -> Result<(&[u8], &[u8; X25519_BYTES]), Error> {
    share.split_last_chunk().ok_or(INVALID)
}

fn joined(post_quantum: &[u8], classical: &SharedSecret) -> SharedSecret {
    [post_quantum, classical.secret_bytes()].concat().into()
}

impl SupportedKxGroup for X25519MlKem768 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let post_quantum = DecapsulationKey768::generate();
        let classical = X25519.start()?;
        let share = [&post_quantum.encapsulation_key().to_bytes()[..], classical.pub_key()].concat();
        Ok(Box::new(Offer { post_quantum, classical, share }))
    }

    fn start_and_complete(&self, client_share: &[u8]) -> Result<CompletedKeyExchange, Error> {
        let (key, point) = split(client_share)?;
        let (ciphertext, secret) = EncapsulationKey768::new_from_slice(key).map_err(|_invalid| INVALID)?.encapsulate();
        let classical = X25519.start_and_complete(point)?;

        Ok(CompletedKeyExchange {
            group: self.name(),
            pub_key: [&ciphertext[..], &classical.pub_key].concat(),
            secret: joined(&secret, &classical.secret),
        })
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }

    fn usable_for_version(&self, version: ProtocolVersion) -> bool {
        version == ProtocolVersion::TLSv1_3
    }
}

impl ActiveKeyExchange for Offer {
    fn complete(self: Box<Self>, server_share: &[u8]) -> Result<SharedSecret, Error> {
        let (ciphertext, point) = split(server_share)?;
        let secret = self.post_quantum.decapsulate_slice(ciphertext).map_err(|_length| INVALID)?;
        Ok(joined(&secret, &self.classical.complete(point)?))
    }

    /// A server without ML-KEM takes this share, and needs no second hello either.
    fn hybrid_component(&self) -> Option<(NamedGroup, &[u8])> {
        Some((self.classical.group(), self.classical.pub_key()))
    }

    fn complete_hybrid_component(self: Box<Self>, server_share: &[u8]) -> Result<SharedSecret, Error> {
        self.classical.complete(server_share)
    }

    fn pub_key(&self) -> &[u8] {
        &self.share
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_get_one_secret() {
        let offer = X25519MlKem768.start().unwrap();
        let answer = X25519MlKem768.start_and_complete(offer.pub_key()).unwrap();
        assert_eq!([offer.pub_key(), &answer.pub_key, answer.secret.secret_bytes()].map(<[u8]>::len), [1216, 1120, 64]);
        assert_eq!(offer.complete(&answer.pub_key).unwrap().secret_bytes(), answer.secret.secret_bytes());
    }

    #[test]
    fn a_malformed_share_is_refused() {
        let share = X25519MlKem768.start().unwrap().pub_key().to_vec();
        let (key, point) = split(&share).unwrap();
        let beyond_the_modulus = [&[0xff; 1184][..], point].concat();
        let of_low_order = [key, &[0; X25519_BYTES]].concat();

        for bad in [&[][..], &share[1..], &beyond_the_modulus, &of_low_order] {
            assert!(X25519MlKem768.start_and_complete(bad).is_err());
            assert!(X25519MlKem768.start().unwrap().complete(bad).is_err());
        }
    }
}
