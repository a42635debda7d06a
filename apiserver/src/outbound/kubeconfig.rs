//! A kubeconfig file as the description of a webhook: where it is, whom to believe, what to show.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use parking_lot::Mutex;
use quorate_api::codec::{FieldValidation, yaml};
use quorate_env::Clock;
use quorate_env::clock::Instant;
use serde_json::Value;

use super::{Believed, ConfigError, Shown, Target, bytes_of};

/// A file with a token is read again after this long.
const TOKEN_PERIOD: Duration = Duration::from_secs(60);

pub(super) fn read(file: &Path) -> Result<Target, ConfigError> {
    let decoded = yaml::decode(&content(file)?, None, FieldValidation::Ignore);
    let config = decoded.map_err(|error| fault(file, error))?.value;
    let context = entry(&config, "context", &config["current-context"]);
    let (cluster, user) = (entry(&config, "cluster", &context["cluster"]), entry(&config, "user", &context["user"]));
    let server = text(&cluster["server"]).ok_or_else(|| fault(file, "its current context leads to no server"))?;
    for (section, field) in [(user, "exec"), (user, "auth-provider"), (cluster, "proxy-url")] {
        if !section[field].is_null() {
            return Err(fault(file, format!("{field} is not supported")));
        }
    }
    let believed = match Material::of(cluster, "certificate-authority", file)? {
        Some(roots) => Believed::of_pem(&roots.read()?)?,
        None if cluster["insecure-skip-tls-verify"] == true => Believed::Anybody,
        None => Believed::Machine,
    };
    let shown = match (Material::of(user, "client-certificate", file)?, Material::of(user, "client-key", file)?) {
        (Some(certificate), Some(key)) => Shown::Given { certificate, key },
        (None, None) => Shown::Nothing,
        _ => return Err(fault(file, "client-certificate and client-key go together")),
    };
    let server_name = text(&cluster["tls-server-name"]).map(str::to_owned);
    Ok(Target { server_name, shown, token: Token::of(user, file)?, ..Target::url(server, believed) })
}

/// The context, cluster or user of that name; entries without a name are found by none.
fn entry<'a>(config: &'a Value, sort: &str, name: &Value) -> &'a Value {
    let mut entries = config[format!("{sort}s")].as_array().into_iter().flatten();
    entries.find(|entry| text(&entry["name"]) == text(name)).map_or(&Value::Null, |entry| &entry[sort])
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
pub(crate) enum Material {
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

    pub(super) fn read(&self) -> Result<Vec<u8>, ConfigError> {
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
