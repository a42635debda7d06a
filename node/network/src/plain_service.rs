//! A Service as the node reads it: without its conditions.
//!
//! The API admits conditions without a time, which k8s-openapi cannot decode: one such Service would stop every list of them.

use k8s_openapi::api::core::v1::{LoadBalancerStatus, Service, ServiceSpec, ServiceStatus};
use k8s_openapi::{Metadata, NamespaceResourceScope, Resource};
use kube::api::ObjectMeta;
use serde::Deserialize;

#[derive(Debug, Clone, Deserialize)]
#[serde(from = "Read")]
pub struct PlainService(pub Service);

#[derive(Deserialize)]
struct Read {
    metadata: ObjectMeta,
    spec: Option<ServiceSpec>,
    status: Option<Status>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    load_balancer: Option<LoadBalancerStatus>,
}

impl From<Read> for PlainService {
    fn from(Read { metadata, spec, status }: Read) -> Self {
        let status = status.map(|Status { load_balancer }| ServiceStatus { load_balancer, conditions: None });
        Self(Service { metadata, spec, status })
    }
}

impl std::ops::Deref for PlainService {
    type Target = Service;

    fn deref(&self) -> &Service {
        &self.0
    }
}

impl Resource for PlainService {
    const API_VERSION: &'static str = Service::API_VERSION;
    const GROUP: &'static str = Service::GROUP;
    const KIND: &'static str = Service::KIND;
    const VERSION: &'static str = Service::VERSION;
    const URL_PATH_SEGMENT: &'static str = Service::URL_PATH_SEGMENT;
    type Scope = NamespaceResourceScope;
}

impl Metadata for PlainService {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.0.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.0.metadata
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_condition_without_a_time_hides_nothing_else() {
        let mut sent = json!({
            "metadata": {"name": "s"}, "spec": {"clusterIP": "10.96.0.7"}, "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}
        });
        let wanted: Service = from_value(sent.clone()).unwrap();
        sent["status"]["conditions"] = json!([{"type": "Odd", "lastTransitionTime": null}]);
        assert_eq!(from_value::<PlainService>(sent).unwrap().0, wanted);
    }
}
