//! etcd's API of a control plane's member: keys of its own in the revisions and the cluster of all.

use quorate_raft_store::etcd::proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_raft_store::etcd::proto::etcdserverpb::kv_client::KvClient;
use quorate_raft_store::etcd::proto::etcdserverpb::{
    DeleteRangeRequest, MemberListRequest, MemberRemoveRequest, PutRequest, RangeRequest,
};
use serde_json::json;

use crate::api::{client, create, get, revision};
use crate::process::{Running, free_address, quorate};

const SETTINGS: &str = "/api/v1/namespaces/default/configmaps";

fn settings(name: &str) -> serde_json::Value {
    json!({"metadata": {"name": name}, "data": {"colour": "blue"}})
}

#[tokio::test]
async fn clients_of_etcd_see_their_own_keys_in_revisions_that_all_share() {
    let root = tempfile::tempdir().unwrap();
    let kubeconfig = root.path().join("kubeconfig");
    let endpoint = format!("http://{}", free_address());
    let mut command = quorate("server --name x --without scheduler,controllers --etcd-listen");
    command.args([&endpoint, "--listen", &free_address(), "--data-dir"]).arg(root.path().join("data"));
    command.arg("--kubeconfig").arg(&kubeconfig);
    let running = Running::start(command);
    running.says("command::server: ready");
    let api = client(&kubeconfig).await;
    let before = create(&api, SETTINGS, &settings("before")).await;

    let mut keys = KvClient::connect(endpoint.clone()).await.unwrap();
    let all = RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() };
    let found = keys.range(all.clone()).await.unwrap().into_inner();
    assert_eq!((found.count, found.kvs), (0, Vec::new()));
    let put = PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() };
    let header = keys.put(put).await.unwrap().into_inner().header.unwrap();
    let after = create(&api, SETTINGS, &settings("after")).await;
    let put_at = u64::try_from(header.revision).unwrap();
    assert!(revision(&before) < put_at && put_at < revision(&after), "{before} {put_at} {after}");
    let found = keys.range(all).await.unwrap().into_inner();
    assert_eq!((found.count, &found.kvs[0].key[..]), (1, &b"k"[..]));

    // Everything is all that a client can name.
    let all = DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), ..DeleteRangeRequest::default() };
    assert_eq!(keys.delete_range(all).await.unwrap().into_inner().deleted, 1);
    let kept = get(&api, &format!("{SETTINGS}/before")).await.unwrap();
    assert_eq!(kept, before);

    let mut cluster = ClusterClient::connect(endpoint.clone()).await.unwrap();
    let members = cluster.member_list(MemberListRequest { linearizable: true }).await.unwrap().into_inner().members;
    let members: Vec<_> = members.into_iter().map(|member| (member.id, member.name, member.client_ur_ls)).collect();
    assert_eq!(members, [(header.member_id, "x".to_owned(), vec![endpoint])]);
    let refused = cluster.member_remove(MemberRemoveRequest { id: header.member_id }).await.unwrap_err();
    assert!(refused.message().ends_with("use `quorate member`"), "{refused}");
}
