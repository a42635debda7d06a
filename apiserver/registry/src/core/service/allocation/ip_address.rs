//! The IPAddress objects that show who holds a cluster IP.

use std::net::IpAddr;

use bytes::Bytes;
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_api::time::Time;
use quorate_apiserver_storage::fence::Fence;
use quorate_apiserver_storage::stored::{HeaderFields, SCHEMA_LEVEL, encode};
use quorate_apiserver_storage::{Home, Storage, key, read_status};
use quorate_env::Env;
use quorate_raft_store::{Compare, Consistency, Numbering, Op, Transaction};
use serde_json::json;

use super::super::families::family_of;
use super::pool::{Claim, names_under};

const VERSION: &str = "networking.k8s.io/v1";
const FAMILY: &str = "ipaddress.kubernetes.io/ip-family";
const MANAGED_BY: &str = "ipaddress.kubernetes.io/managed-by";
const ALLOCATOR: &str = "ipallocator.k8s.io";

pub(super) fn home() -> Home {
    Home::new("networking.k8s.io", "ipaddresses")
}

pub(super) fn key(ip: IpAddr) -> Bytes {
    home().object("", &ip.name())
}

/// The stored form; `holder` is the service's `NAMESPACE/NAME`.
pub(super) fn encoded(ip: IpAddr, holder: &str, env: &Env) -> Result<Bytes, Status> {
    let (namespace, service) =
        holder.split_once('/').ok_or_else(|| Status::internal(format!("{ip} is held by {holder:?}")))?;
    let now = Time::from_timestamp(env.clock.wall());
    let fields = json!({
        "f:metadata": {"f:labels": {".": {}, format!("f:{FAMILY}"): {}, format!("f:{MANAGED_BY}"): {}}},
        "f:spec": {"f:parentRef": {".": {}, "f:name": {}, "f:namespace": {}, "f:resource": {}}},
    });
    let address = json!({
        "apiVersion": VERSION, "kind": "IPAddress",
        "metadata": {
            "name": ip.name(), "uid": env.random.uuid().to_string(), "creationTimestamp": now,
            "labels": {FAMILY: family_of(&ip.name()), MANAGED_BY: ALLOCATOR},
            "managedFields": [{
                "manager": "kube-apiserver", "operation": "Update", "apiVersion": VERSION, "time": now,
                "fieldsType": "FieldsV1", "fieldsV1": fields,
            }],
        },
        "spec": {"parentRef": {"resource": "services", "namespace": namespace, "name": service}},
    });
    let address = Object::from_value(address).map_err(Status::internal)?;
    Ok(encode(&address, &HeaderFields { schema_level: SCHEMA_LEVEL, fields: &[] }).into())
}

/// Makes the objects agree with the claims again: a user may delete one, and earlier releases wrote none.
pub async fn repair(storage: &Storage, env: &Env, fence: &Fence) -> Result<(), Status> {
    let claimed = names_under(storage, key::internal(IpAddr::AREA, "")).await?;
    let shown = names_under(storage, home().object("", "")).await?;
    for name in &claimed ^ &shown {
        let ip: IpAddr = name.parse().map_err(Status::internal)?;
        let (claim, _) = storage.store().get(ip.key(), Consistency::Local).await.map_err(read_status)?;
        let (of_claim, of_object, op) = match (claim, storage.get_key(key(ip), Consistency::Local).await?) {
            (Some(claim), None) => {
                let value = encoded(ip, &String::from_utf8_lossy(&claim.value), env)?;
                (
                    Compare::Value { key: ip.key(), value: claim.value },
                    Compare::Absent { key: key(ip) },
                    Op::Put { key: key(ip), value, ttl: None },
                )
            }
            (None, Some(stray)) if stray.label(MANAGED_BY) == Some(ALLOCATOR) => (
                Compare::Absent { key: ip.key() },
                Compare::ModRevision { key: key(ip), revision: stray.revision },
                Op::Delete { key: key(ip) },
            ),
            _ => continue,
        };
        // A compare that fails means that a service's write came between, which leaves both in agreement.
        let compares = vec![fence.compare(), of_claim, of_object];
        storage.commit(Transaction { compares, then: vec![op], numbering: Numbering::PerObject }).await?;
    }
    Ok(())
}
