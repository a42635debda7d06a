//! The algorithms of TLS, and the settings of a client. All have ring's algorithms, ML-KEM and rustls' default protocol versions.

mod hybrid;

use std::io;
use std::sync::Arc;

use hyper_rustls::ConfigBuilderExt;
use rustls::client::ResolvesClientCert;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier};

/// Protocol names for ALPN.
pub const HTTP_1: &[u8] = b"http/1.1";
pub const HTTP_2: &[u8] = b"h2";

/// How the server's certificate is verified.
#[derive(Debug)]
pub enum Verify {
    /// Its chain leads to one of these CAs, and it is valid now and for the server's name.
    Roots(RootCertStore),
    /// By this verifier alone.
    Custom(Arc<dyn ServerCertVerifier>),
}

/// What the client presents if the server asks for a certificate.
#[derive(Debug)]
pub enum ClientAuth {
    None,
    Certificate(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>),
    /// Consulted in each handshake.
    Resolver(Arc<dyn ResolvesClientCert>),
}

/// The algorithms of every client and server.
#[expect(deprecated, reason = "only because ring has no post-quantum key exchange")]
pub fn provider() -> Arc<CryptoProvider> {
    let kx_groups = vec![&hybrid::X25519MlKem768, X25519, SECP384R1, SECP256R1];
    Arc::new(CryptoProvider { kx_groups, ..rustls::crypto::ring::default_provider() })
}

/// Gives these algorithms to the libraries that configure their own clients, such as kube. Call it before the first of those.
pub fn install_provider() {
    // One that is installed already stays.
    drop(Arc::unwrap_or_clone(provider()).install_default());
}

/// `protocols` are offered by ALPN, the preferred one first.
pub fn client_config(verify: Verify, auth: ClientAuth, protocols: &[&[u8]]) -> Result<ClientConfig, rustls::Error> {
    let builder = match verify {
        Verify::Roots(roots) => builder()?.with_root_certificates(roots),
        Verify::Custom(verifier) => builder()?.dangerous().with_custom_certificate_verifier(verifier),
    };
    let mut config = match auth {
        ClientAuth::None => builder.with_no_client_auth(),
        ClientAuth::Certificate(chain, key) => builder.with_client_auth_cert(chain, key)?,
        ClientAuth::Resolver(resolver) => builder.with_client_cert_resolver(resolver),
    };

    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Ok(config)
}

/// Trusts the machine's CAs, and has no certificate and no ALPN. Fails if the machine has no CA.
pub fn system_client_config() -> io::Result<ClientConfig> {
    Ok(builder().map_err(io::Error::other)?.with_native_roots()?.with_no_client_auth())
}

fn builder() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, rustls::Error> {
    ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()
}
