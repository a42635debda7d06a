//! Paths that are no resources.

use std::collections::BTreeSet;

use http::{Response, StatusCode};
use quorate_api::level::{self, MAJOR, MINOR};
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_pki::keys::PublicKey;
use serde_json::{Value, json};

use crate::call::Call;
use crate::metrics::{Component, Subjects};
use crate::server::Server;
use crate::{discovery, health, respond, zpages};

const METRICS_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

pub(crate) async fn handle(call: &mut Call) -> Result<Response<Body>, Status> {
    let path = call.info.path.clone();
    let first = path.trim_start_matches('/').split('/').next().unwrap_or_default();
    match first {
        "healthz" => Ok(health::handle(call, "healthz")),
        "livez" => Ok(health::handle(call, "livez")),
        "readyz" => Ok(readiness(call)),
        "" => Ok(index(call)),
        "version" | ".well-known" | "openid" if call.parts.method != http::Method::GET => {
            Err(crate::verb::not_allowed())
        }
        "version" if path.trim_end_matches('/') == "/version" => {
            Ok(respond::json(StatusCode::OK, &version(&call.server)))
        }
        "version" => Err(Status::unknown_resource()),
        "statusz" if path == "/statusz" => zpages::status(call),
        "debug" => Ok(call.server.fairness().dump(&call.head())),
        "flagz" if path == "/flagz" => zpages::flags(call),
        "metrics" if path == "/metrics/slis" => {
            Ok(respond::bytes(StatusCode::OK, METRICS_TYPE, health::indicators(call)))
        }
        "metrics" if path == "/metrics" => metrics(&call.server, Component::parse(call.query.get("component"))?).await,
        ".well-known" if path.trim_end_matches('/') == "/.well-known/openid-configuration" => issuer(call),
        "openid" if path.trim_end_matches('/') == "/openid/v1/jwks" => token_keys(call),
        "api" | "apis" => discovery::handle(call).await,
        "openapi" => discovery::openapi::handle(call).await,
        _ => match call.routes.path(&call.info).map(|route| route.handler.clone()) {
            Some(handler) => handler.handle(call).await,
            None => Ok(respond::unknown_path()),
        },
    }
}

fn readiness(call: &Call) -> Response<Body> {
    let response = health::handle(call, "readyz");
    match call.routes.probes {
        Some(probes) => (probes.advise)(call, response),
        None => response,
    }
}

/// The paths that lead on from here.
fn index(call: &Call) -> Response<Body> {
    const OWN: [&str; 13] = [
        "/api",
        "/apis",
        "/apis/",
        "/flagz",
        "/healthz",
        "/livez",
        "/metrics",
        "/openapi/v2",
        "/openapi/v3",
        "/openapi/v3/",
        "/readyz",
        "/statusz",
        "/version",
    ];
    let mut paths: BTreeSet<String> = OWN.into_iter().map(str::to_owned).collect();
    paths.extend(call.routes.paths.iter().filter(|route| route.is_listed).map(|route| route.path.to_owned()));
    if call.server.pki().is_some() {
        paths.extend(["/.well-known/openid-configuration".to_owned(), "/openid/v1/jwks".to_owned()]);
    }
    let registry = call.server.registry();
    for row in registry.rows().iter().chain(registry.custom_rows()) {
        if row.resource.group.is_empty() {
            paths.insert(format!("/api/{}", row.version));
        } else {
            paths.extend([format!("/apis/{}", row.resource.group), format!("/apis/{}", row.api_version)]);
        }
    }
    for api in call.server.aggregator().remotes() {
        paths.extend([format!("/apis/{}", api.group), format!("/apis/{}/{}", api.group, api.version)]);
    }
    for probe in ["healthz", "livez", "readyz"] {
        paths.extend(health::names(call, probe).into_iter().map(|check| format!("/{probe}/{check}")));
    }
    respond::json(StatusCode::OK, &json!({"paths": paths}))
}

fn version(server: &Server) -> Value {
    let config = server.settings();
    json!({
        "major": MAJOR.to_string(),
        "minor": MINOR.to_string(),
        "emulationMajor": MAJOR.to_string(),
        "emulationMinor": MINOR.to_string(),
        "minCompatibilityMajor": MAJOR.to_string(),
        "minCompatibilityMinor": (MINOR - 1).to_string(),
        "gitVersion": level::build(env!("CARGO_PKG_VERSION")),
        "gitCommit": config.git_commit,
        "gitTreeState": if config.git_commit.ends_with("-dirty") { "dirty" } else { "clean" },
        "buildDate": config.build_date,
        "goVersion": "",
        "compiler": "rustc",
        "platform": format!("linux/{}", go_architecture()),
    })
}

fn go_architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// How those who get a service-account token can check it for themselves.
fn issuer(call: &Call) -> Result<Response<Body>, Status> {
    let accounts = call.server.authenticator().accounts().ok_or_else(Status::unknown_resource)?;
    let algorithms: BTreeSet<&str> = accounts.keys.accepted().map(PublicKey::algorithm).collect();
    let config = call.server.settings();
    let settings = &config.access.service_accounts;
    let document = json!({
        "issuer": settings.issuer,
        "jwks_uri": settings.jwks_uri.clone().unwrap_or_else(|| format!("{}/openid/v1/jwks", config.cluster.api_url)),
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": algorithms,
    });
    Ok(cached(respond::json(StatusCode::OK, &document)))
}

fn token_keys(call: &Call) -> Result<Response<Body>, Status> {
    let accounts = call.server.authenticator().accounts().ok_or_else(Status::unknown_resource)?;
    let keys = json!({"keys": accounts.keys.accepted().map(PublicKey::jwk).collect::<Value>()}).to_string();
    Ok(cached(respond::bytes(StatusCode::OK, "application/jwk-set+json", keys)))
}

fn cached(mut response: Response<Body>) -> Response<Body> {
    response.headers_mut().insert(http::header::CACHE_CONTROL, http::HeaderValue::from_static("public, max-age=3600"));
    response
}

async fn metrics(server: &Server, component: Option<Component>) -> Result<Response<Body>, Status> {
    let subjects = Subjects {
        version: version(server),
        storage: server.storage(),
        definitions: server.definitions(),
        memory: server.memory(),
        aggregator: server.aggregator(),
        clock: &server.env().clock,
    };

    let text = server.metrics().text(subjects, component).await.map_err(Status::internal)?;
    Ok(respond::bytes(StatusCode::OK, METRICS_TYPE, text))
}
