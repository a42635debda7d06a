//! The API objects that pods refer to: config maps, secrets, services, service-account tokens.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, ServiceAccount};
use kube::ResourceExt;
use kube::api::{Api, PostParams};
use quorate_env::{Clock, Env, Scope};
use quorate_node_network::outage;
use quorate_node_network::plain_service::PlainService;
use quorate_reflector::{Cache, Watch};
use tokio::sync::Notify;

use self::copies::Copies;
use self::followed::{Followed, Interest, Kind, Reference};
use crate::connection::seats;

pub(crate) mod copies;
pub mod followed;

/// A read that gets no answer would keep its pod from starting, and a simulated node's seat from all others.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub enum ObjectError {
    #[error("{kind} \"{name}\" not found")]
    NotFound { kind: &'static str, name: String },
    #[error("failed to fetch {kind} \"{name}\"")]
    Api {
        kind: &'static str,
        name: String,
        #[source]
        source: Box<kube::Error>,
    },
}

/// A token of a service account, bound to a pod.
#[derive(Clone, Debug)]
pub struct Token {
    pub token: String,
    pub expires: Timestamp,
}

/// A volume may name any text, and the client puts it into the path as it is: `tls?` would mount `tls`, past every policy
/// that guards that name.
fn may_exist(kind: &'static str, name: &str) -> Result<(), ObjectError> {
    if quorate_api::validate::dns1123_subdomain(name).is_empty() {
        return Ok(());
    }
    Err(ObjectError::NotFound { kind, name: name.to_owned() })
}

#[derive(Clone)]
pub struct Objects {
    client: kube::Client,
    clock: Clock,
    services: Cache<PlainService>,
    /// Of the watch of Services.
    scope: Scope,
    followed: Followed,
    /// From the previous agent, for use until the API has listed the Services.
    cached_services: Arc<[Arc<PlainService>]>,
    copies: Option<Arc<Copies>>,
    accepts_stale: bool,
}

impl std::fmt::Debug for Objects {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Objects")
    }
}

impl Objects {
    pub fn start(client: kube::Client, env: &Env, scope: &Scope) -> Self {
        let watch = outage::long_watch(Watch::new(Api::<PlainService>::all(client.clone()), env), env).lean();
        let entry =
            |service: PlainService| ((service.namespace().unwrap_or_default(), service.name_any()), Some(service));
        let services = Cache::default();
        scope.spawn_lasting_until_cancelled("services", services.clone().follow(watch.events(), entry, drop));

        let followed = Followed::new(client.clone(), env.clone(), scope.child("followed"));
        Self {
            client,
            clock: env.clock.clone(),
            services,
            scope: scope.clone(),
            followed,
            cached_services: Arc::default(),
            copies: None,
            accepts_stale: false,
        }
    }

    /// A handle that records the Secrets and ConfigMaps that it reads.
    pub(crate) fn with_cache(&self, copies: Arc<Copies>, services: Vec<Arc<PlainService>>) -> Self {
        Self { copies: Some(copies), cached_services: services.into(), ..self.clone() }
    }

    /// A handle that may answer from those records while the API does not.
    pub(crate) fn accepting_stale(&self, accepts_stale: bool) -> Self {
        Self { accepts_stale, ..self.clone() }
    }

    /// The same Services, with other objects read through `client`.
    pub(crate) fn with_client(&self, client: kube::Client) -> Self {
        Self { client, ..self.clone() }
    }

    pub(crate) fn client(&self) -> kube::Client {
        self.client.clone()
    }

    /// Wake `wake` whenever an object changes that the pod's volumes are filled from.
    pub fn follow(&self, pod: &Pod, wake: Arc<Notify>) -> Interest {
        self.followed.follow(followed::references(pod), wake)
    }

    pub async fn config_map(&self, namespace: &str, name: &str) -> Result<ConfigMap, ObjectError> {
        Box::pin(self.read(Kind::ConfigMap, "configmap", namespace, name)).await
    }

    pub async fn secret(&self, namespace: &str, name: &str) -> Result<Secret, ObjectError> {
        Box::pin(self.read(Kind::Secret, "secret", namespace, name)).await
    }

    async fn read<K>(&self, kind: Kind, noun: &'static str, namespace: &str, name: &str) -> Result<K, ObjectError>
    where
        K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
        K: Clone + std::fmt::Debug + serde::Serialize + serde::de::DeserializeOwned,
    {
        may_exist(noun, name)?;
        let api: Api<K> = Api::namespaced(self.client.clone(), namespace);
        let request = async {
            let answer = seats::timeout(&self.clock, READ_TIMEOUT, Box::pin(api.get_opt(name))).await;
            let answer = answer.unwrap_or_else(|elapsed| Err(kube::Error::Service(elapsed.into())));
            answer.map_err(|source| object_error(noun, name, source))
        };

        let found = match &self.copies {
            Some(copies) => {
                let reference = Reference { kind, namespace: namespace.to_owned(), name: name.to_owned() };
                copies.read(&reference, self.accepts_stale, Box::pin(request)).await?
            }
            None => request.await?,
        };
        found.ok_or_else(|| ObjectError::NotFound { kind: noun, name: name.to_owned() })
    }

    pub(crate) fn all_services(&self) -> Vec<Arc<PlainService>> {
        // A list has the API's own Service at least.
        if self.services.is_empty() { self.cached_services.to_vec() } else { self.services.all() }
    }

    /// The services whose addresses a pod of `namespace` finds in its environment: by name, the API's own first.
    pub fn services(&self, namespace: &str) -> BTreeMap<String, Arc<PlainService>> {
        let listed = self.services.within(namespace).filter(|_| !self.services.is_empty());
        let candidates = listed.unwrap_or_else(|| self.all_services());

        let mut found = BTreeMap::new();
        for service in candidates.into_iter().chain(self.services.get("default", "kubernetes")) {
            let (Some(name), Some(place)) = (&service.metadata.name, &service.metadata.namespace) else { continue };
            let is_api = place == "default" && name == "kubernetes";
            if place == namespace || (is_api && !found.contains_key(name)) {
                found.insert(name.clone(), service.clone());
            }
        }
        found
    }

    pub(crate) async fn wait_for_services(&self) {
        self.scope.token().run_until_cancelled(self.services.synced()).await;
    }

    pub async fn token(&self, pod: &Pod, audience: Option<&str>, seconds: i64) -> Result<Token, ObjectError> {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let account = pod.spec.as_ref().and_then(|spec| spec.service_account_name.as_deref());
        let account = account.filter(|name| !name.is_empty()).unwrap_or("default");
        let request = TokenRequest {
            spec: Some(TokenRequestSpec {
                audiences: Some(audience.map(str::to_owned).into_iter().collect()),
                expiration_seconds: Some(seconds),
                bound_object_ref: Some(BoundObjectReference {
                    api_version: Some("v1".into()),
                    kind: Some("Pod".into()),
                    name: pod.metadata.name.clone(),
                    uid: pod.metadata.uid.clone(),
                }),
                ..Default::default()
            }),
            ..Default::default()
        };
        let api: Api<ServiceAccount> = Api::namespaced(self.client.clone(), namespace);
        let answer = api
            .create_token_request(account, &PostParams::default(), &request)
            .await
            .map_err(|source| object_error("serviceaccount", account, source))?;
        let status = answer.status.unwrap_or_default();
        match (status.token, status.expiration_timestamp) {
            (Some(token), Some(expires)) => Ok(Token { token, expires: expires.0 }),
            (_, _) => Err(ObjectError::NotFound { kind: "token of serviceaccount", name: account.to_owned() }),
        }
    }
}

fn object_error(kind: &'static str, name: &str, source: kube::Error) -> ObjectError {
    match source {
        kube::Error::Api(status) if status.is_not_found() => ObjectError::NotFound { kind, name: name.to_owned() },
        source => ObjectError::Api { kind, name: name.to_owned(), source: Box::new(source) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_other_spelling_names_an_object() {
        may_exist("secret", "tls.a-1").unwrap();
        for name in ["tls?", "tls#", "tls/", "tl%73"] {
            assert_eq!(may_exist("secret", name).unwrap_err().to_string(), format!("secret {name:?} not found"));
        }
    }
}
