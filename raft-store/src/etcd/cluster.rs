//! Who the members are, and their changes.

use tonic::codegen::http::uri::Authority;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use super::proto::etcdserverpb::cluster_server::Cluster;
use super::proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest, MemberUpdateResponse,
};
use super::{Etcd, status};
use crate::model::Consistency;
use crate::status::{MemberStatus, Role};

/// A member that is alone for good has no address for others.
fn peer_urls(scheme: &str, address: &str) -> Vec<String> {
    if address.is_empty() { Vec::new() } else { vec![format!("{scheme}://{address}")] }
}

impl Etcd {
    /// Only root's may change who the members are and who leads. Nobody may here where they hold more than this API's keys:
    /// its clients are not those who run the rest.
    pub(super) async fn may_change_members(&self, metadata: &MetadataMap) -> Result<(), Status> {
        self.admin(metadata).await?;
        if self.0.options.shares_history {
            return Err(status::NOT_ITS_MEMBERS.into());
        }
        Ok(())
    }

    fn peer_scheme(&self) -> &'static str {
        if self.store().0.config.peer_tls.is_some() { "https" } else { "http" }
    }

    fn members(&self) -> Vec<Member> {
        let scheme = self.peer_scheme();
        let member = |member: MemberStatus| Member {
            id: member.id,
            // Without a name etcd's clients take a member for one that has not been started yet. With one they count on its
            // vote, which it gets once it has caught up.
            name: if member.joined && member.role != Role::Joining { member.name } else { String::new() },
            peer_ur_ls: peer_urls(scheme, &member.peer_address),
            client_ur_ls: member.client_urls,
            is_learner: member.role == Role::Learner,
        };
        self.store().status().members.into_iter().map(member).collect()
    }

    /// `host:port` of the first URL of a member. It is reached under that one only, as the answer shows.
    fn address_of(&self, urls: &[String]) -> Result<String, Status> {
        let addresses: Vec<String> = urls.iter().map(|url| self.address(url)).collect::<Result<_, _>>()?;
        addresses.into_iter().next().ok_or_else(|| status::MEMBER_BAD_URLS.into())
    }

    fn address(&self, url: &str) -> Result<String, Status> {
        let address = url.strip_prefix(self.peer_scheme()).and_then(|rest| rest.strip_prefix("://"));
        let is_address = |address: &&str| {
            let port = address.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port);
            port.is_some_and(|port| port.parse::<u16>().is_ok()) && address.parse::<Authority>().is_ok()
        };
        address.filter(is_address).map(str::to_owned).ok_or_else(|| status::MEMBER_BAD_URLS.into())
    }
}

#[tonic::async_trait]
impl Cluster for Etcd {
    async fn member_list(&self, request: Request<MemberListRequest>) -> Result<Response<MemberListResponse>, Status> {
        let consistency = if request.get_ref().linearizable { Consistency::Linearizable } else { Consistency::Local };
        self.store().confirm(consistency).await.map_err(status::of_read)?;
        Ok(Response::new(MemberListResponse { header: self.header(0), members: self.members() }))
    }

    async fn member_add(&self, request: Request<MemberAddRequest>) -> Result<Response<MemberAddResponse>, Status> {
        self.may_change_members(request.metadata()).await?;
        let MemberAddRequest { peer_ur_ls, is_learner } = request.into_inner();
        let address = self.address_of(&peer_ur_ls)?;
        let id = self.store().add_member("", &address, is_learner).await.map_err(status::of_member)?;
        let members = self.members();
        let member = members.iter().find(|member| member.id == id).cloned();
        Ok(Response::new(MemberAddResponse { header: self.header(0), member, members }))
    }

    async fn member_remove(
        &self,
        request: Request<MemberRemoveRequest>,
    ) -> Result<Response<MemberRemoveResponse>, Status> {
        self.may_change_members(request.metadata()).await?;
        let force = !self.0.options.strict_reconfig_check;
        let id = request.into_inner().id;
        self.store().remove_member(id, force).await.map_err(status::of_member)?;
        // The one that is removed itself does not hear of it in time.
        let members = self.members().into_iter().filter(|member| member.id != id).collect();
        Ok(Response::new(MemberRemoveResponse { header: self.header(0), members }))
    }

    async fn member_update(
        &self,
        request: Request<MemberUpdateRequest>,
    ) -> Result<Response<MemberUpdateResponse>, Status> {
        self.may_change_members(request.metadata()).await?;
        let MemberUpdateRequest { id, peer_ur_ls } = request.into_inner();
        let address = self.address_of(&peer_ur_ls)?;
        self.store().move_member(id, &address).await.map_err(status::of_member)?;
        Ok(Response::new(MemberUpdateResponse { header: self.header(0), members: self.members() }))
    }

    async fn member_promote(
        &self,
        request: Request<MemberPromoteRequest>,
    ) -> Result<Response<MemberPromoteResponse>, Status> {
        self.may_change_members(request.metadata()).await?;
        self.store().promote_member(request.into_inner().id).await.map_err(status::of_member)?;
        Ok(Response::new(MemberPromoteResponse { header: self.header(0), members: self.members() }))
    }
}
