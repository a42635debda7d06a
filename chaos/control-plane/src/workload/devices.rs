//! Pods of two schedulers, and a gang, claim more devices than there are.

use futures::future::try_join_all;
use serde_json::{Value, json};

use super::manifests::{batch_template, object, pod};
use super::{NAMESPACE, SECOND_SCHEDULER, Users};

const VERSION: &str = "resource.k8s.io/v1";
const NAME: &str = "gpu";
const DEVICES: u32 = 3;

/// Every node reaches the devices, so that no node's ledger orders the bindings.
pub(super) fn initial_objects() -> Vec<Value> {
    let devices: Vec<Value> = (0..DEVICES).map(|number| json!({"name": format!("gpu-{number}")})).collect();
    let pool = json!({"name": NAME, "generation": 1, "resourceSliceCount": 1});
    let slice = json!({"driver": "gpu.example.com", "allNodes": true, "pool": pool, "devices": devices});
    let claim = json!({"devices": {"requests": [{"name": NAME, "exactly": {"deviceClassName": NAME}}]}});
    vec![
        object(VERSION, "DeviceClass", "", NAME, json!({})),
        object(VERSION, "ResourceSlice", "", NAME, slice),
        object(VERSION, "ResourceClaimTemplate", NAMESPACE, NAME, json!({"spec": claim})),
    ]
}

pub(super) async fn act(users: &Users<'_>, round: u32) -> anyhow::Result<()> {
    let group = format!("{NAME}-{round}");
    let gang = json!({"schedulingPolicy": {"gang": {"minCount": 2}}});
    if round == 1 {
        users.create(object("scheduling.k8s.io/v1beta1", "PodGroup", NAMESPACE, &group, gang)).await?;
    }
    let claimant = |number: u32| {
        let mut pod = pod(NAMESPACE, &format!("{group}-{number}"), batch_template(NAME, 1, 3));
        pod["spec"]["resourceClaims"] = json!([{"name": NAME, "resourceClaimTemplateName": NAME}]);
        if number % 2 == 1 {
            pod["spec"]["schedulerName"] = json!(SECOND_SCHEDULER);
        } else if round == 1 {
            pod["spec"]["schedulingGroup"] = json!({"podGroupName": group});
        }
        users.create(pod)
    };
    try_join_all((0..=DEVICES).map(claimant)).await.map(drop)
}
