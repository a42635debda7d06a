//! Users, roles and what they may do, on three members: whichever is asked judges alike.

use quorate_raft_store::etcd::proto::authpb::Permission;
use quorate_raft_store::etcd::proto::authpb::permission::Type;
use quorate_raft_store::etcd::proto::etcdserverpb as pb;
use quorate_raft_store::etcd::proto::etcdserverpb::auth_client::AuthClient;
use quorate_raft_store::etcd::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_raft_store::etcd::proto::etcdserverpb::watch_request::RequestUnion;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use super::{Op, Served, all, all_of, get, op, put};
use crate::support::{Group, eventually, in_memory};

/// The request of whoever holds the token.
pub(crate) fn by<T>(token: &str, request: T) -> Request<T> {
    let mut request = Request::new(request);
    request.metadata_mut().insert("token", token.parse().unwrap());
    request
}

fn told(refused: Result<impl std::fmt::Debug, Status>) -> (Code, String) {
    let refused = refused.unwrap_err();
    (refused.code(), refused.message().to_owned())
}

fn said(code: Code, text: &str) -> (Code, String) {
    (code, format!("etcdserver: {text}"))
}

fn denied() -> (Code, String) {
    said(Code::PermissionDenied, "permission denied")
}

impl Served {
    fn auth(&self) -> AuthClient<Channel> {
        AuthClient::new(self.channel.clone())
    }

    pub(crate) async fn login(&self, name: &str, password: &str) -> Result<String, Status> {
        let (name, password) = (name.to_owned(), password.to_owned());
        let answer = self.auth().authenticate(pb::AuthenticateRequest { name, password }).await?;
        Ok(answer.into_inner().token)
    }

    async fn user_add(&self, name: &str, password: &str) -> Result<(), Status> {
        let (name, password) = (name.to_owned(), password.to_owned());
        let add = pb::AuthUserAddRequest { name, password, ..pb::AuthUserAddRequest::default() };
        self.auth().user_add(add).await.map(drop)
    }

    async fn role(&self, name: &str, permissions: &[(Type, &str, &str)]) {
        self.auth().role_add(pb::AuthRoleAddRequest { name: name.to_owned() }).await.unwrap();
        for (kind, key, end) in permissions {
            let (key, range_end) = ((*key).to_owned().into(), (*end).to_owned().into());
            let perm = Some(Permission { perm_type: (*kind).into(), key, range_end });
            let grant = pb::AuthRoleGrantPermissionRequest { name: name.to_owned(), perm };
            self.auth().role_grant_permission(grant).await.unwrap();
        }
    }

    async fn grant_role(&self, user: &str, role: &str) -> Result<(), Status> {
        let (user, role) = (user.to_owned(), role.to_owned());
        self.auth().user_grant_role(pb::AuthUserGrantRoleRequest { user, role }).await.map(drop)
    }

    /// Users root and jane, who may read `a` to `c` and write `b` to `d`; from now on they are asked for.
    pub(crate) async fn guard(&self) {
        self.user_add("root", "secret").await.unwrap();
        self.user_add("jane", "word").await.unwrap();
        self.role("some", &[(Type::Read, "a", "b"), (Type::Readwrite, "b", "c"), (Type::Write, "c", "d")]).await;
        self.grant_role("jane", "some").await.unwrap();
        self.grant_role("root", "root").await.unwrap();
        self.auth().auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    }
}

#[tokio::test]
async fn whoever_is_asked_judges_alike() {
    let group = Group::of(&["a", "b", "c"]).await;
    let mut served = Vec::new();
    for store in group.stores.values() {
        served.push(Served::on(store).await);
    }
    served[0].guard().await;
    let root = served[1].login("root", "secret").await.unwrap();
    let jane = served[2].login("jane", "word").await.unwrap();
    for member in &served {
        // A member that has not applied the change yet asks nobody.
        eventually("users are asked for", async || member.kv().range(get("b")).await.is_err()).await;
        let mut kv = member.kv();
        assert_eq!(told(kv.range(get("b")).await), said(Code::InvalidArgument, "user name is empty"));
        assert_eq!(told(kv.put(put("b", "1")).await), said(Code::InvalidArgument, "user name is empty"));
        let unknown = said(Code::Unauthenticated, "invalid auth token");
        assert_eq!(told(kv.range(by("abc", get("b"))).await), unknown);
        kv.put(by(&root, put("z", "1"))).await.unwrap();
        kv.put(by(&jane, put("b", "1"))).await.unwrap();
        kv.put(by(&jane, put("c", "1"))).await.unwrap();
        assert_eq!(told(kv.put(by(&jane, put("a", "1"))).await), denied());
        let previous = pb::PutRequest { prev_kv: true, ..put("c", "1") };
        assert_eq!(told(kv.put(by(&jane, previous)).await), denied());
        let range = |key: &str, end: &str| pb::RangeRequest { range_end: end.to_owned().into(), ..get(key) };
        assert_eq!(kv.range(by(&jane, range("a", "c"))).await.unwrap().into_inner().kvs.len(), 1);
        assert_eq!(told(kv.range(by(&jane, range("a", "d"))).await), denied());
        assert_eq!(told(kv.range(by(&jane, all())).await), denied());
        let mixed = all_of(vec![op(Op::RequestPut(put("b", "2"))), op(Op::RequestRange(get("c")))]);
        assert_eq!(told(kv.txn(by(&jane, mixed)).await), denied());
        let compact = pb::CompactionRequest { revision: 1, physical: false };
        assert_eq!(told(kv.compact(by(&jane, compact)).await), denied());
        let mut maintenance = MaintenanceClient::new(member.channel.clone());
        assert_eq!(told(maintenance.hash(by(&jane, pb::HashRequest {})).await), denied());
        maintenance.status(by(&jane, pb::StatusRequest {})).await.unwrap();
    }
    for member in served {
        member.close().await;
    }
    group.close().await;
}

#[tokio::test]
async fn leases_and_watches_are_their_keys() {
    let store = in_memory().await;
    let served = Served::on(&store).await;
    served.guard().await;
    let root = served.login("root", "secret").await.unwrap();
    let jane = served.login("jane", "word").await.unwrap();
    let grant = |id| pb::LeaseGrantRequest { id, ttl: 2 };
    assert_eq!(told(served.lease().lease_grant(grant(1)).await), said(Code::InvalidArgument, "user name is empty"));
    served.lease().lease_grant(by(&jane, grant(1))).await.unwrap();
    served.kv().put(by(&jane, pb::PutRequest { lease: 1, ..put("b", "1") })).await.unwrap();
    served.kv().put(by(&root, pb::PutRequest { lease: 1, ..put("x", "1") })).await.unwrap();
    assert_eq!(told(served.lease().lease_revoke(by(&jane, pb::LeaseRevokeRequest { id: 1 })).await), denied());
    let more = pb::PutRequest { lease: 1, ..put("b", "2") };
    assert_eq!(told(served.kv().put(by(&jane, more)).await), denied());
    let look = pb::LeaseTimeToLiveRequest { id: 1, keys: true };
    assert_eq!(told(served.lease().lease_time_to_live(by(&jane, look)).await), denied());
    let keep = futures::stream::iter([pb::LeaseKeepAliveRequest { id: 1 }]);
    let mut kept = served.lease().lease_keep_alive(by(&jane, keep)).await.unwrap().into_inner();
    assert_eq!(told(kept.message().await), denied());
    // The store itself may end it.
    eventually("the lease ends", async || {
        served.kv().range(by(&root, get("x"))).await.unwrap().into_inner().kvs.is_empty()
    })
    .await;
    let create = pb::WatchCreateRequest { key: "c".into(), ..pb::WatchCreateRequest::default() };
    let ask = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut answers = served.watch().watch(by(&jane, futures::stream::iter([ask]))).await.unwrap().into_inner();
    let refused = answers.message().await.unwrap().unwrap();
    assert!(refused.created && refused.canceled && refused.watch_id == -1);
    assert_eq!(refused.cancel_reason, "rpc error: code = PermissionDenied desc = etcdserver: permission denied");
    served.close().await;
    store.close().await;
}

#[tokio::test]
async fn users_and_roles_are_managed_by_roots_only_and_tokens_end() {
    let store = in_memory().await;
    let served = Served::on(&store).await;
    let enable = || async { served.auth().auth_enable(pb::AuthEnableRequest {}).await };
    assert_eq!(told(enable().await), said(Code::FailedPrecondition, "root user does not exist"));
    assert_eq!(told(served.login("root", "x").await), said(Code::FailedPrecondition, "authentication is not enabled"));
    assert_eq!(told(served.user_add("", "x").await), said(Code::InvalidArgument, "user name is empty"));
    served.user_add("root", "x").await.unwrap();
    assert_eq!(told(enable().await), said(Code::FailedPrecondition, "root user does not have root role"));
    assert_eq!(told(served.user_add("root", "x").await), said(Code::FailedPrecondition, "user name already exists"));
    assert_eq!(told(served.grant_role("root", "no").await), said(Code::FailedPrecondition, "role name not found"));
    let delete = |name: &str| pb::AuthUserDeleteRequest { name: name.to_owned() };
    served.auth().user_delete(delete("root")).await.unwrap();
    assert_eq!(
        told(served.auth().user_delete(delete("root")).await),
        said(Code::FailedPrecondition, "user name not found")
    );
    served.guard().await;
    let root = served.login("root", "secret").await.unwrap();
    let jane = served.login("jane", "word").await.unwrap();
    let failed = said(Code::InvalidArgument, "authentication failed, invalid user ID or password");
    assert_eq!(told(served.login("jane", "other").await), failed);
    assert_eq!(told(served.login("nobody", "word").await), failed);
    assert_eq!(told(served.user_add("joe", "x").await), said(Code::InvalidArgument, "user name is empty"));
    assert_eq!(told(served.auth().user_delete(by(&jane, delete("root"))).await), denied());
    let refused = served.auth().user_delete(by(&root, delete("root"))).await;
    assert_eq!(told(refused), said(Code::InvalidArgument, "invalid auth management"));
    let see = |name: &str| pb::AuthUserGetRequest { name: name.to_owned() };
    assert_eq!(served.auth().user_get(by(&jane, see("jane"))).await.unwrap().into_inner().roles, ["some"]);
    assert_eq!(told(served.auth().user_get(by(&jane, see("root"))).await), denied());
    let status = served.auth().auth_status(by(&jane, pb::AuthStatusRequest {})).await.unwrap().into_inner();
    assert!(status.enabled && status.auth_revision > 1);
    // A new password ends the tokens of the old one, a role that goes takes its rights along.
    let change =
        pb::AuthUserChangePasswordRequest { name: "jane".into(), password: "new".into(), ..Default::default() };
    served.auth().user_change_password(by(&root, change)).await.unwrap();
    let ended = said(Code::Unauthenticated, "invalid auth token");
    assert_eq!(told(served.kv().range(by(&jane, get("a"))).await), ended);
    let jane = served.login("jane", "new").await.unwrap();
    served.kv().range(by(&jane, get("a"))).await.unwrap();
    served.auth().role_delete(by(&root, pb::AuthRoleDeleteRequest { role: "some".into() })).await.unwrap();
    assert_eq!(told(served.kv().range(by(&jane, get("a"))).await), denied());
    served.auth().auth_disable(by(&root, pb::AuthDisableRequest {})).await.unwrap();
    served.kv().range(get("a")).await.unwrap();
    served.close().await;
    store.close().await;
}

#[tokio::test]
async fn a_revoked_permission_ends_a_stream_with_a_code_that_clients_retry() {
    let store = in_memory().await;
    let served = Served::on(&store).await;
    served.guard().await;
    let root = served.login("root", "secret").await.unwrap();
    let jane = served.login("jane", "word").await.unwrap();

    let create = pb::WatchCreateRequest { key: "b".into(), ..pb::WatchCreateRequest::default() };
    let ask = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut answers = served.watch().watch(by(&jane, futures::stream::iter([ask]))).await.unwrap().into_inner();
    assert!(!answers.message().await.unwrap().unwrap().canceled);

    let revoke = pb::AuthUserRevokeRoleRequest { name: "jane".to_owned(), role: "some".to_owned() };
    served.auth().user_revoke_role(by(&root, revoke)).await.unwrap();
    let clock = quorate_env::Clock::real();
    let end = clock.timeout(std::time::Duration::from_mins(1), answers.message()).await.unwrap();
    assert_eq!(told(end), (Code::Unavailable, format!("the watches must be created again: {}", denied().1)));

    served.close().await;
    store.close().await;
}
