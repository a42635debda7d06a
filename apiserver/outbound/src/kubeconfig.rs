//! A kubeconfig file as the description of a webhook: where it is, whom to believe, what to show.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Uri};
use parking_lot::Mutex;
use quorate_api::kubeconfig::{Kubeconfig, Section};
use quorate_env::Clock;
use quorate_env::clock::Instant;
use serde_json::Value;

use super::{Believed, ConfigError, Shown, Target, bytes_of};

/// A file with a token is read again after this long.
const TOKEN_PERIOD: Duration = Duration::from_secs(60);
const HTTPS_PORT: u16 = 443;

pub(super) fn read(file: &Path) -> Result<Target, ConfigError> {
    let config = document(file)?;
    let (cluster, user) = (config.current(Section::Cluster), config.current(Section::User));
    let server = text(&cluster["server"]).ok_or_else(|| fault(file, "its current context leads to no server"))?;
    refuse(cluster, "proxy-url", file)?;
    let believed = match Material::of(cluster, "certificate-authority", file)? {
        Some(roots) => Believed::of_pem(&roots.read()?)?,
        None if cluster["insecure-skip-tls-verify"] == true => Believed::Anybody,
        None => Believed::Machine,
    };
    let (shown, token) = proofs(user, file)?;
    let server_name = text(&cluster["tls-server-name"]).map(str::to_owned);
    Ok(Target { server_name, shown, token, ..Target::url(server, believed) })
}

/// A kubeconfig file whose users are named after the servers that they are shown to.
#[derive(Clone, Default)]
pub struct Credentials {
    file: PathBuf,
    config: Kubeconfig,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("file", &self.file).finish_non_exhaustive()
    }
}

impl Credentials {
    pub fn read(file: &Path) -> Result<Self, ConfigError> {
        let config = document(file)?;
        for (_, user) in config.entries(Section::User) {
            proofs(user, file)?.0.current()?;
        }
        Ok(Self { file: file.to_owned(), config })
    }

    pub(super) fn give(&self, target: Target) -> Result<Target, ConfigError> {
        let (shown, token) = proofs(self.user(&target.url), &self.file)?;
        Ok(Target { shown, token, ..target })
    }

    /// The one whose name fits most closely, else that of the current context.
    fn user(&self, url: &str) -> &Value {
        let Ok(uri) = url.parse::<Uri>() else { return &Value::Null };
        let (host, port) = (uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(HTTPS_PORT));
        let mut names = Vec::new();
        for whole in [format!("{host}:{port}")].into_iter().chain((port == HTTPS_PORT).then(|| host.to_owned())) {
            names.push(whole.clone());
            names.extend(whole.match_indices('.').map(|(at, _)| format!("*{}", &whole[at..])));
        }
        names.push("*".to_owned());
        names.extend(text(&self.config.current(Section::Context)["user"]).map(str::to_owned));
        names.iter().find_map(|name| self.config.get(Section::User, name)).unwrap_or(&Value::Null)
    }
}

fn document(file: &Path) -> Result<Kubeconfig, ConfigError> {
    Kubeconfig::parse(&content(file)?).map_err(|error| fault(file, error))
}

fn refuse(section: &Value, field: &str, file: &Path) -> Result<(), ConfigError> {
    if section[field].is_null() { Ok(()) } else { Err(fault(file, format!("{field} is not supported"))) }
}

fn proofs(user: &Value, file: &Path) -> Result<(Shown, Token), ConfigError> {
    refuse(user, "exec", file)?;
    refuse(user, "auth-provider", file)?;
    let shown = match (Material::of(user, "client-certificate", file)?, Material::of(user, "client-key", file)?) {
        (Some(certificate), Some(key)) => Shown::Given { certificate, key },
        (None, None) => Shown::Nothing,
        _ => return Err(fault(file, "client-certificate and client-key go together")),
    };
    Ok((shown, Token::of(user, file)?))
}

fn text(field: &Value) -> Option<&str> {
    field.as_str().filter(|text| !text.is_empty())
}

fn content(file: &Path) -> Result<Vec<u8>, ConfigError> {
    std::fs::read(file).map_err(|error| fault(file, error))
}

fn fault(file: &Path, reason: impl fmt::Display) -> ConfigError {
    ConfigError::File { path: file.to_owned(), reason: reason.to_string() }
}

/// A certificate or key: in the kubeconfig itself, or in a file that it names.
pub enum Material {
    Inline(Vec<u8>),
    File(PathBuf),
}

impl fmt::Debug for Material {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Material").finish_non_exhaustive()
    }
}

impl Material {
    fn of(section: &Value, field: &str, kubeconfig: &Path) -> Result<Option<Self>, ConfigError> {
        let inline = bytes_of(&section[format!("{field}-data")]).map_err(|error| fault(kubeconfig, error))?;
        if inline.is_empty() {
            return Ok(text(&section[field]).map(|path| Self::File(kubeconfig.with_file_name(path))));
        }
        Ok(Some(Self::Inline(inline)))
    }

    pub fn read(&self) -> Result<Vec<u8>, ConfigError> {
        match self {
            Self::Inline(bytes) => Ok(bytes.clone()),
            Self::File(path) => content(path),
        }
    }
}

/// What a client says in `Authorization`.
#[derive(Debug)]
pub(super) enum Token {
    None,
    Fixed(HeaderValue),
    File { path: PathBuf, last: Mutex<(HeaderValue, Option<Instant>)> },
}

impl Token {
    fn of(user: &Value, kubeconfig: &Path) -> Result<Self, ConfigError> {
        if let Some(path) = text(&user["tokenFile"]) {
            let path = kubeconfig.with_file_name(path);
            return Ok(Self::File { last: Mutex::new((bearer_in(&path)?, None)), path });
        }
        let password = text(&user["password"]).unwrap_or_default();
        let line = match (text(&user["token"]), text(&user["username"])) {
            (Some(token), _) => format!("Bearer {token}"),
            (None, Some(name)) => format!("Basic {}", STANDARD.encode(format!("{name}:{password}"))),
            (None, None) => return Ok(Self::None),
        };
        secret_header(&line, kubeconfig).map(Self::Fixed)
    }

    pub(super) fn header(&self, clock: &Clock) -> Option<HeaderValue> {
        match self {
            Self::None => None,
            Self::Fixed(header) => Some(header.clone()),
            Self::File { path, last } => {
                let (header, read_at) = &mut *last.lock();
                if read_at.is_none_or(|at| at + TOKEN_PERIOD <= clock.now()) {
                    *read_at = Some(clock.now());
                    match bearer_in(path) {
                        Ok(fresh) => *header = fresh,
                        Err(error) => tracing::warn!(%error, "the token that was read before stays in use"),
                    }
                }
                Some(header.clone())
            }
        }
    }
}

fn bearer_in(file: &Path) -> Result<HeaderValue, ConfigError> {
    secret_header(&format!("Bearer {}", String::from_utf8_lossy(&content(file)?).trim()), file)
}

fn secret_header(line: &str, file: &Path) -> Result<HeaderValue, ConfigError> {
    let mut header = HeaderValue::from_str(line).map_err(|_unprintable| fault(file, "the token is not printable"))?;
    header.set_sensitive(true);
    Ok(header)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_closest_name_counts() {
        let chosen = |names: &[&str], url: &str| {
            let users: Value = names.iter().rev().map(|name| json!({"name": name, "user": name})).collect();
            let contexts = json!([{"name": "x", "context": {"user": "current"}}]);
            let config = json!({"users": users, "current-context": "x", "contexts": contexts});
            Credentials { config: config.into(), file: PathBuf::new() }.user(url).clone()
        };
        let names = ["a.b.svc:443", "*.b.svc:443", "*.svc:443", "a.b.svc", "*.b.svc", "*.svc", "*", "current"];
        for (at, name) in names.iter().enumerate() {
            assert_eq!(chosen(&names[at..], "https://a.b.svc/x"), *name);
        }
        for other in ["https://a.b.svc:8443", "https://a.b.svc.example", "https://a.b.svc@example"] {
            assert_eq!(chosen(&names[..6], other), Value::Null);
        }
    }
}
