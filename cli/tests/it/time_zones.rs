//! Time zones that the machine's database lacks come from the binary's.

use serde_json::json;

use crate::api::{client, create};
use crate::process::{Running, free_address, quorate};
use crate::simulated_nodes::await_items;

#[tokio::test]
async fn a_cron_job_runs_in_a_zone_that_the_machine_lacks() {
    let home = tempfile::tempdir().unwrap();
    let [data, kubeconfig, zones] = ["data", "kubeconfig", "zones"].map(|name| home.path().join(name));
    std::fs::create_dir(&zones).unwrap();
    std::fs::write(zones.join("Only"), "TZif").unwrap();
    let mut up = quorate("up --runtime none --name a --listen");
    up.arg(free_address()).arg("--data-dir").arg(&data).arg("--kubeconfig").arg(&kubeconfig).env("TZDIR", &zones);
    let member = Running::start(up);
    member.says(": ready");
    let client = client(&kubeconfig).await;
    let pod = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "busybox:1"}]}});
    let spec = json!({"schedule": "@every 1s", "timeZone": "US/Eastern", "jobTemplate": {"spec": {"template": pod}}});
    let cron_job = json!({"metadata": {"name": "often"}, "spec": spec});
    create(&client, "/apis/batch/v1/namespaces/default/cronjobs", &cron_job).await;
    await_items(&client, "/apis/batch/v1/namespaces/default/jobs", |jobs| !jobs.is_empty()).await;
}
