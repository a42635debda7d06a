//! Users and roles: who they are, what they may do, and how a client says who it is.

use std::sync::Arc;

use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use super::proto::authpb::Permission;
use super::proto::authpb::permission::Type;
use super::proto::etcdserverpb as pb;
use super::proto::etcdserverpb::auth_server::Auth;
use super::proto::quorate::etcd::v1::access_change::Change;
use super::proto::quorate::etcd::v1::command::Command;
use super::proto::quorate::etcd::v1::{
    AccessChange, Done, Enable, Refusal, RolePermission, SetPassword, UserAdd, UserRole,
};
use super::token::{Bearer, SECRET_BYTES};
use super::{Etcd, password, status};
use crate::disk::View;
use crate::error::ReadError;
use crate::model::Consistency;
use crate::state::etcd::access::{self, ROOT, Rights};

/// A password takes a core for a while, and anybody may try one; more of them wait for their turn.
pub(super) const HASHES_AT_ONCE: usize = 2;
/// Where clients put their token; the second is what HTTP clients use.
const TOKEN_NAMES: [&str; 2] = ["token", "authorization"];

/// A refusal inside an answer of the disk.
type Judged<T> = Result<Result<T, Refusal>, ReadError>;

impl Etcd {
    /// Whether anybody is asked who they are.
    pub(super) fn asks_users(&self) -> bool {
        self.store().0.machine.asks_users()
    }

    /// Who sent a request: the user of its token, or whom its client's certificate is for; empty for nobody in particular.
    pub(super) async fn asker(&self, metadata: &MetadataMap) -> Result<String, Status> {
        if !self.asks_users() {
            return Ok(String::new());
        }
        let token = TOKEN_NAMES.iter().find_map(|name| metadata.get(*name));
        let Some(token) = token.and_then(|token| token.to_str().ok()).filter(|token| !token.is_empty()) else {
            return Ok(self.1.as_deref().unwrap_or_default().to_owned());
        };
        if let Some(user) = self.user_of(token).await? {
            return Ok(user);
        }
        // It may come from a member that is ahead of this one.
        self.catch_up().await?;
        Ok(self.user_of(token).await?.ok_or(status::INVALID_AUTH_TOKEN)?)
    }

    /// Whose a token is, if it is good by what this member has applied.
    async fn user_of(&self, token: &str) -> Result<Option<String>, Status> {
        let secret = self.read_state(|view| Ok(Ok(access::state(view)?.secret))).await?;
        let Some(bearer) = self.0.tokens.read(&secret, token) else { return Ok(None) };
        let name = bearer.user.clone();
        let user = self.read_state(move |view| Ok(Ok(access::user(view, &name)?))).await?;
        Ok(user.is_some_and(|user| user.since == bearer.since).then_some(bearer.user))
    }

    /// Reads of users and roles are linearizable, as in etcd.
    async fn catch_up(&self) -> Result<(), Status> {
        self.store().confirm(Consistency::Linearizable).await.map(drop).map_err(status::of_read)
    }

    async fn read_state<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn View) -> Judged<T> + Send + 'static,
    ) -> Result<T, Status> {
        self.store().0.reader.view(read).await.map_err(status::of_read)?.map_err(status::of_refusal)
    }

    /// Judge a request that is not judged where it is applied.
    pub(super) async fn judge(
        &self,
        metadata: &MetadataMap,
        judge: impl FnOnce(&dyn View, &Rights) -> Result<(), super::Failure> + Send + 'static,
    ) -> Result<String, Status> {
        if !self.asks_users() {
            return Ok(String::new());
        }
        let asker = self.asker(metadata).await?;
        let name = asker.clone();
        let judged = self.read_state(move |view| {
            let rights = Rights::of(view, &name)?;
            super::refusal_of(judge(view, &rights))
        });
        judged.await?;
        Ok(asker)
    }

    /// Only root's may ask for it.
    pub(super) async fn admin(&self, metadata: &MetadataMap) -> Result<(), Status> {
        self.judge(metadata, |_view, rights| Ok(rights.admin()?)).await.map(drop)
    }

    /// Whoever it is, it is somebody.
    pub(super) async fn anybody(&self, metadata: &MetadataMap) -> Result<(), Status> {
        self.judge(metadata, |_view, rights| Ok(rights.anybody()?)).await.map(drop)
    }

    async fn change(&self, metadata: &MetadataMap, change: Change) -> Result<Option<pb::ResponseHeader>, Status> {
        let asker = self.asker(metadata).await?;
        let change = Command::Access(AccessChange { change: Some(change) });
        let (revision, _done) = self.commit(change, asker).await?;
        Ok(self.header(revision))
    }

    /// What hashes a password, or compares one with its hash. It keeps its turn to its end, whoever still waits for it.
    async fn slowly<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let turn = Arc::clone(&self.0.hashing).acquire_owned().await;
        quorate_env::blocking(move || {
            let _turn = turn;
            work()
        })
        .await
    }

    /// What is kept of a password that only root may set; others are refused before it costs anything.
    async fn kept_of(&self, metadata: &MetadataMap, password: String, hashed: String) -> Result<Vec<u8>, Status> {
        self.admin(metadata).await?;
        if !hashed.is_empty() {
            // Such a hash is only sent by one member of etcd to another.
            return Err(status::unserved("passwords that are hashed already are"));
        }
        let random = self.0.random.clone();
        Ok(self.slowly(move || password::hash(&password, &random)).await)
    }

    async fn token_for(&self, name: String, given: String) -> Result<String, Status> {
        self.catch_up().await?;
        let asked = name.clone();
        let (state, user) =
            self.read_state(move |view| Ok(Ok((access::state(view)?, access::user(view, &asked)?)))).await?;
        if !state.enabled {
            return Err(status::AUTH_NOT_ENABLED.into());
        }
        let Some(user) = user else { return Err(status::AUTH_FAILED.into()) };
        let (kept, since) = (user.password, user.since);
        if !self.slowly(move || password::is_right(&given, &kept)).await {
            return Err(status::AUTH_FAILED.into());
        }
        Ok(self.0.tokens.make(&state.secret, &Bearer { user: name, since }))
    }
}

#[tonic::async_trait]
impl Auth for Etcd {
    async fn auth_status(
        &self,
        request: Request<pb::AuthStatusRequest>,
    ) -> Result<Response<pb::AuthStatusResponse>, Status> {
        self.catch_up().await?;
        self.anybody(request.metadata()).await?;
        let state = self.read_state(|view| Ok(Ok(access::state(view)?))).await?;
        let header = self.header(self.head());
        let (enabled, auth_revision) = (state.enabled, state.revision);
        Ok(Response::new(pb::AuthStatusResponse { header, enabled, auth_revision }))
    }

    async fn authenticate(
        &self,
        request: Request<pb::AuthenticateRequest>,
    ) -> Result<Response<pb::AuthenticateResponse>, Status> {
        let pb::AuthenticateRequest { name, password } = request.into_inner();
        let token = self.token_for(name, password).await?;
        Ok(Response::new(pb::AuthenticateResponse { header: self.header(self.head()), token }))
    }

    async fn auth_enable(
        &self,
        request: Request<pb::AuthEnableRequest>,
    ) -> Result<Response<pb::AuthEnableResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let pb::AuthEnableRequest {} = request;
        let mut secret = vec![0; SECRET_BYTES];
        self.0.random.fill(&mut secret);
        let header = self.change(&metadata, Change::Enable(Enable { secret: secret.into() })).await?;
        Ok(Response::new(pb::AuthEnableResponse { header }))
    }

    async fn auth_disable(
        &self,
        request: Request<pb::AuthDisableRequest>,
    ) -> Result<Response<pb::AuthDisableResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let pb::AuthDisableRequest {} = request;
        let header = self.change(&metadata, Change::Disable(Done {})).await?;
        Ok(Response::new(pb::AuthDisableResponse { header }))
    }

    async fn user_add(
        &self,
        request: Request<pb::AuthUserAddRequest>,
    ) -> Result<Response<pb::AuthUserAddResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let pb::AuthUserAddRequest { name, password, options, hashed_password } = request;
        let hash = match options {
            Some(options) if options.no_password => Vec::new(),
            Some(_) | None => self.kept_of(&metadata, password, hashed_password).await?,
        };
        let header = self.change(&metadata, Change::UserAdd(UserAdd { name, password: hash.into() })).await?;
        Ok(Response::new(pb::AuthUserAddResponse { header }))
    }

    async fn user_get(
        &self,
        request: Request<pb::AuthUserGetRequest>,
    ) -> Result<Response<pb::AuthUserGetResponse>, Status> {
        self.catch_up().await?;
        let name = request.get_ref().name.clone();
        let asker = self.asker(request.metadata()).await?;
        let user = self.read_state(move |view| {
            let rights = Rights::of(view, &asker)?;
            if asker != name
                && let Err(refusal) = rights.admin()
            {
                return Ok(Err(refusal));
            }
            Ok(access::user(view, &name)?.ok_or(Refusal::UserNotFound))
        });
        let roles = user.await?.roles;
        Ok(Response::new(pb::AuthUserGetResponse { header: self.header(self.head()), roles }))
    }

    async fn user_list(
        &self,
        request: Request<pb::AuthUserListRequest>,
    ) -> Result<Response<pb::AuthUserListResponse>, Status> {
        self.catch_up().await?;
        self.admin(request.metadata()).await?;
        let users = self.read_state(|view| Ok(Ok(access::users(view)?))).await?;
        let users = users.into_iter().map(|(name, _)| name).collect();
        Ok(Response::new(pb::AuthUserListResponse { header: self.header(self.head()), users }))
    }

    async fn user_delete(
        &self,
        request: Request<pb::AuthUserDeleteRequest>,
    ) -> Result<Response<pb::AuthUserDeleteResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let pb::AuthUserDeleteRequest { name } = request;
        let header = self.change(&metadata, Change::UserDelete(name)).await?;
        Ok(Response::new(pb::AuthUserDeleteResponse { header }))
    }

    async fn user_change_password(
        &self,
        request: Request<pb::AuthUserChangePasswordRequest>,
    ) -> Result<Response<pb::AuthUserChangePasswordResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let pb::AuthUserChangePasswordRequest { name, password, hashed_password } = request;
        let hash = self.kept_of(&metadata, password, hashed_password).await?;
        let header = self.change(&metadata, Change::SetPassword(SetPassword { name, password: hash.into() })).await?;
        Ok(Response::new(pb::AuthUserChangePasswordResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<pb::AuthUserGrantRoleRequest>,
    ) -> Result<Response<pb::AuthUserGrantRoleResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let pb::AuthUserGrantRoleRequest { user, role } = request;
        let header = self.change(&metadata, Change::GrantRole(UserRole { user, role })).await?;
        Ok(Response::new(pb::AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<pb::AuthUserRevokeRoleRequest>,
    ) -> Result<Response<pb::AuthUserRevokeRoleResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let pb::AuthUserRevokeRoleRequest { name, role } = request;
        let header = self.change(&metadata, Change::RevokeRole(UserRole { user: name, role })).await?;
        Ok(Response::new(pb::AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(
        &self,
        request: Request<pb::AuthRoleAddRequest>,
    ) -> Result<Response<pb::AuthRoleAddResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let pb::AuthRoleAddRequest { name } = request;
        let header = self.change(&metadata, Change::RoleAdd(name)).await?;
        Ok(Response::new(pb::AuthRoleAddResponse { header }))
    }

    async fn role_get(
        &self,
        request: Request<pb::AuthRoleGetRequest>,
    ) -> Result<Response<pb::AuthRoleGetResponse>, Status> {
        self.catch_up().await?;
        let name = request.get_ref().role.clone();
        let asker = self.asker(request.metadata()).await?;
        let role = self.read_state(move |view| {
            let rights = Rights::of(view, &asker)?;
            let has_it = access::user(view, &asker)?.is_some_and(|user| user.roles.contains(&name));
            if !has_it && let Err(refusal) = rights.admin() {
                return Ok(Err(refusal));
            }
            let role = access::role(view, &name)?.ok_or(Refusal::RoleNotFound);
            Ok(role.map(|role| if name == ROOT { vec![everything()] } else { role.permissions }))
        });
        let perm = role.await?;
        Ok(Response::new(pb::AuthRoleGetResponse { header: self.header(self.head()), perm }))
    }

    async fn role_list(
        &self,
        request: Request<pb::AuthRoleListRequest>,
    ) -> Result<Response<pb::AuthRoleListResponse>, Status> {
        self.catch_up().await?;
        self.admin(request.metadata()).await?;
        let roles = self.read_state(|view| Ok(Ok(access::roles(view)?))).await?;
        let roles = roles.into_iter().map(|(name, _)| name).collect();
        Ok(Response::new(pb::AuthRoleListResponse { header: self.header(self.head()), roles }))
    }

    async fn role_delete(
        &self,
        request: Request<pb::AuthRoleDeleteRequest>,
    ) -> Result<Response<pb::AuthRoleDeleteResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let pb::AuthRoleDeleteRequest { role } = request;
        let header = self.change(&metadata, Change::RoleDelete(role)).await?;
        Ok(Response::new(pb::AuthRoleDeleteResponse { header }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<pb::AuthRoleGrantPermissionRequest>,
    ) -> Result<Response<pb::AuthRoleGrantPermissionResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let pb::AuthRoleGrantPermissionRequest { name, perm } = request;
        let header =
            self.change(&metadata, Change::GrantPermission(RolePermission { role: name, permission: perm })).await?;
        Ok(Response::new(pb::AuthRoleGrantPermissionResponse { header }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<pb::AuthRoleRevokePermissionRequest>,
    ) -> Result<Response<pb::AuthRoleRevokePermissionResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let pb::AuthRoleRevokePermissionRequest { role, key, range_end } = request;
        let permission = Some(Permission { key, range_end, ..Permission::default() });
        let header = self.change(&metadata, Change::RevokePermission(RolePermission { role, permission })).await?;
        Ok(Response::new(pb::AuthRoleRevokePermissionResponse { header }))
    }
}

/// What the role of root gives.
fn everything() -> Permission {
    Permission {
        perm_type: Type::Readwrite.into(),
        key: bytes::Bytes::new(),
        range_end: bytes::Bytes::from_static(&[0]),
    }
}

#[cfg(test)]
mod tests {
    use quorate_env::{Clock, Env, Random, Scope};

    use super::super::Options;
    use super::*;
    use crate::{Config, Store};

    #[tokio::test]
    async fn who_may_not_set_a_password_costs_no_hash_and_no_hash_delays_a_read() {
        let store = Store::open(Config::in_memory("a"), Env::real(), Scope::root("test")).await.unwrap();
        let etcd = Etcd::new(store.clone(), Options::default(), Random::seeded(7), Scope::root("etcd"));
        let add = |name: &str| pb::AuthUserAddRequest {
            name: name.to_owned(),
            password: "secret".to_owned(),
            ..pb::AuthUserAddRequest::default()
        };
        etcd.user_add(Request::new(add(ROOT))).await.unwrap();
        let grant = pb::AuthUserGrantRoleRequest { user: ROOT.to_owned(), role: ROOT.to_owned() };
        etcd.user_grant_role(Request::new(grant)).await.unwrap();
        etcd.auth_enable(Request::new(pb::AuthEnableRequest {})).await.unwrap();
        let login = || pb::AuthenticateRequest { name: ROOT.to_owned(), password: "secret".to_owned() };
        let token = etcd.authenticate(Request::new(login())).await.unwrap().into_inner().token;

        let every = u32::try_from(HASHES_AT_ONCE).unwrap();
        let turns = Arc::clone(&etcd.0.hashing).acquire_many_owned(every).await.unwrap();
        let refused = etcd.user_add(Request::new(add("joe"))).await.unwrap_err();
        assert_eq!(refused.message(), "etcdserver: user name is empty");
        let (clock, soon) = (Clock::real(), std::time::Duration::from_millis(1));
        let waiting = clock.timeout(soon, etcd.authenticate(Request::new(login())));
        assert!(waiting.await.is_err(), "it has its turn later");
        let mut list = Request::new(pb::AuthUserListRequest {});
        list.metadata_mut().insert("token", token.parse().unwrap());
        assert_eq!(etcd.user_list(list).await.unwrap().into_inner().users, [ROOT]);
        drop(turns);
        etcd.authenticate(Request::new(login())).await.unwrap();
        store.close().await;
    }

    #[tokio::test]
    async fn whom_a_certificate_is_for_counts_where_there_is_no_token() {
        let store = Store::open(Config::in_memory("a"), Env::real(), Scope::root("test")).await.unwrap();
        let etcd = Etcd::new(store.clone(), Options::default(), Random::seeded(7), Scope::root("etcd"));
        let options = Some(crate::etcd::proto::authpb::UserAddOptions { no_password: true });
        for name in [ROOT, "jane"] {
            let add = pb::AuthUserAddRequest { name: name.to_owned(), options, ..pb::AuthUserAddRequest::default() };
            etcd.user_add(Request::new(add)).await.unwrap();
        }
        let grant = pb::AuthUserGrantRoleRequest { user: ROOT.to_owned(), role: ROOT.to_owned() };
        etcd.user_grant_role(Request::new(grant)).await.unwrap();
        etcd.auth_enable(Request::new(pb::AuthEnableRequest {})).await.unwrap();
        let asked = async |etcd: Etcd, token: Option<&str>| {
            let mut request = Request::new(pb::AuthUserListRequest {});
            if let Some(token) = token {
                request.metadata_mut().insert("token", token.parse().unwrap());
            }
            etcd.user_list(request).await.map(|answer| answer.into_inner().users).map_err(|refused| refused.code())
        };
        assert_eq!(asked(etcd.of_client(ROOT), None).await.unwrap(), ["jane", ROOT]);
        for (client, token, refused) in [
            (etcd.clone(), None, tonic::Code::InvalidArgument),
            (etcd.of_client("jane"), None, tonic::Code::PermissionDenied),
            (etcd.of_client("nobody"), None, tonic::Code::PermissionDenied),
            (etcd.of_client(ROOT), Some("wrong"), tonic::Code::Unauthenticated),
        ] {
            assert_eq!(asked(client, token).await, Err(refused));
        }
        store.close().await;
    }
}
