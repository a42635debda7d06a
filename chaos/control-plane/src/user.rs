//! A cluster's administrator, as a client of the API.

use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use http::header::CONTENT_TYPE;
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt;
use quorate_apiserver_pki::identity::{Identity, MASTERS};
use quorate_env::Clock;
use serde_json::Value;

use crate::balancer::Balancer;
use crate::member::Member;
use crate::tap::{BoxError, Transport, parse};
use crate::world::{Context, USERS};

const TIMEOUT: Duration = Duration::from_secs(4);
const RETRY: Duration = Duration::from_secs(1);
/// They outlast every outage that a plan can have.
const ATTEMPTS_MAX: u32 = 90;

pub(crate) struct User {
    transport: Transport,
    clock: Clock,
}

impl User {
    /// Of one member alone, it stays with that member whatever its state.
    pub(crate) fn new(members: &[Arc<Member>], context: &Context) -> Self {
        let identity = Identity::new("admin", &[MASTERS]).authenticated();
        Self {
            transport: Balancer::start(USERS, members, 0, context).transport(identity),
            clock: context.clock.clone(),
        }
    }

    /// One attempt. `None` if no answer came.
    pub(crate) async fn send(&self, method: Method, path: &str, body: &Value) -> Option<(StatusCode, Value)> {
        let content_type = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let request = Request::builder().method(method).uri(path).header(CONTENT_TYPE, content_type);
        let exchange = async {
            let (parts, body) = (self.transport)(request.body(body.into())?).await?.into_parts();
            Ok::<_, BoxError>((parts.status, parse(&body.collect().await?.to_bytes())))
        };
        self.clock.timeout(TIMEOUT, Box::pin(exchange)).await.ok()?.ok()
    }

    /// Tries until the object exists; returns it. A new namespace refuses pods until it has its service account.
    pub(crate) async fn create(&self, collection: &str, object: &Value) -> anyhow::Result<Value> {
        let (path, mut last) = (format!("{collection}/{}", crate::object::name(object)), None);
        for _ in 0..ATTEMPTS_MAX {
            last = self.send(Method::POST, collection, object).await;
            if last.as_ref().is_some_and(|(status, _)| *status == StatusCode::CONFLICT) {
                last = self.send(Method::GET, &path, &Value::Null).await;
            }
            match &last {
                Some((status, created)) if status.is_success() => return Ok(created.clone()),
                Some((StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY, _)) => break,
                Some(_) | None => self.clock.sleep(RETRY).await,
            }
        }
        bail!("{path} is not created: {last:?}")
    }

    /// Tries until the object is changed; returns whether there is one. Each attempt is conditional on a fresh read, so
    /// one that the network has delayed cannot undo a later update.
    pub(crate) async fn update(&self, path: &str, change: &dyn Fn(&mut Value)) -> anyhow::Result<bool> {
        let mut last = None;
        for _ in 0..ATTEMPTS_MAX {
            last = self.send(Method::GET, path, &Value::Null).await;
            if let Some((StatusCode::OK, object)) = &mut last {
                change(object);
                last = self.send(Method::PUT, path, object).await;
            }
            match &last {
                Some((StatusCode::OK, _)) => return Ok(true),
                Some((StatusCode::NOT_FOUND, _)) => return Ok(false),
                Some((StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY, _)) => break,
                Some((StatusCode::CONFLICT, _)) => {}
                Some(_) | None => self.clock.sleep(RETRY).await,
            }
        }
        bail!("{path} is not updated: {last:?}")
    }
}
