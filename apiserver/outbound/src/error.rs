//! Why there is no client, and why a call got no answer.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("webhook configuration must have either service or URL")]
    NoServer,
    #[error("{0:?} is not a URL of http or https")]
    Url(String),
    #[error("illegal base64 data: {0}")]
    Base64(String),
    #[error("unable to load root certificates: unable to parse bytes as PEM block")]
    Roots,
    #[error("the client certificate and its key are not usable: {0}")]
    Certificate(String),
    #[error("{}: {reason}", path.display())]
    File { path: PathBuf, reason: String },
    #[error("TLS cannot be set up: {0}")]
    Tls(String),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{verb} {url:?}: {fault}")]
pub struct CallError {
    pub verb: &'static str,
    pub(super) url: String,
    pub fault: Fault,
}

impl CallError {
    pub fn is_timeout(&self) -> bool {
        self.fault == Fault::Late
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("context deadline exceeded")]
    Late,
    /// The Service leads nowhere.
    #[error("{0}")]
    Service(String),
    #[error("dial tcp: lookup {0}: no such host")]
    Lookup(String),
    #[error("dial tcp {address}: {reason}")]
    Dial { address: SocketAddr, reason: String },
    #[error("tls: failed to verify certificate: x509: {0}")]
    Certificate(String),
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
    #[error("{0}")]
    Broken(String),
}

impl Fault {
    /// What is at the bottom of an error of the libraries.
    pub(crate) fn of(error: &(dyn Error + 'static)) -> Self {
        if let Some(own) = error.downcast_ref::<Self>() {
            return own.clone();
        }
        if let Some(io) = error.downcast_ref::<io::Error>() {
            return match io.get_ref() {
                _ if io.kind() == io::ErrorKind::UnexpectedEof => Self::Broken("EOF".to_owned()),
                Some(inner) => Self::of(inner),
                None => Self::Broken(words_of(io)),
            };
        }
        match error.downcast_ref::<rustls::Error>() {
            Some(rustls::Error::InvalidCertificate(rustls::CertificateError::Other(other))) => Self::of(&*other.0),
            Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)) => {
                Self::Broken("http: server gave HTTP response to HTTPS client".to_owned())
            }
            Some(tls) => Self::Broken(format!("tls: {tls}")),
            None if error.downcast_ref().is_some_and(hyper::Error::is_incomplete_message) => {
                Self::Broken("EOF".to_owned())
            }
            None => error.source().map_or_else(|| Self::Broken(error.to_string()), Self::of),
        }
    }
}

/// An error of the system without its number, in lower case.
pub(super) fn words_of(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_lowercase()
}
