//! Changes of the members by etcd's clients, who tell errors by their words.

use quorate_raft_store::etcd::Options;
use quorate_raft_store::etcd::proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_raft_store::etcd::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_raft_store::etcd::proto::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest,
    MoveLeaderRequest,
};
use tonic::Code;
use tonic::transport::Channel;

use super::Served;
use crate::support::{Group, eventually};

fn add(url: &str, is_learner: bool) -> MemberAddRequest {
    MemberAddRequest { peer_ur_ls: vec![url.to_owned()], is_learner }
}

async fn list(client: &mut ClusterClient<Channel>) -> Vec<Member> {
    client.member_list(MemberListRequest { linearizable: true }).await.unwrap().into_inner().members
}

#[tokio::test]
async fn a_learner_is_added_started_promoted_and_removed() {
    let mut group = Group::of(&["a"]).await;
    let served = Served::on(&group.stores["a"]).await;
    let mut client = ClusterClient::new(served.channel.clone());
    served.put("k", "v").await;
    let added = client.member_add(add("http://b:2380", true)).await.unwrap().into_inner();
    let member = added.member.unwrap();
    let awaited = Member {
        id: member.id,
        name: String::new(),
        peer_ur_ls: vec!["http://b:2380".to_owned()],
        client_ur_ls: Vec::new(),
        is_learner: true,
    };
    assert_eq!(member, awaited);
    assert!(added.members.len() == 2 && added.members.contains(&awaited));

    let (invalid, failed) = (Code::InvalidArgument, Code::FailedPrecondition);
    let bad_urls = "etcdserver: given member URLs are invalid";
    for (request, code, text) in [
        (add("b:2380", false), invalid, bad_urls),
        (add("http://b", false), invalid, bad_urls),
        (add("http://a b:2380", false), invalid, bad_urls),
        (MemberAddRequest::default(), invalid, bad_urls),
        (
            MemberAddRequest { peer_ur_ls: vec!["http://c:1".to_owned(), "c:1".to_owned()], is_learner: false },
            invalid,
            bad_urls,
        ),
        (add("http://b:2380", false), failed, "etcdserver: Peer URLs already exists"),
        (add("http://c:2380", true), failed, "etcdserver: too many learner members in cluster"),
    ] {
        let refused = client.member_add(request).await.unwrap_err();
        assert_eq!((refused.code(), refused.message()), (code, text));
    }
    let id = member.id;
    let refused = client.member_promote(MemberPromoteRequest { id }).await.unwrap_err();
    let text = "etcdserver: can only promote a learner member which is in sync with leader";
    assert_eq!((refused.code(), refused.message()), (failed, text));

    for url in ["http://elsewhere:2380", "http://b:2380"] {
        let moved = MemberUpdateRequest { id, peer_ur_ls: vec![url.to_owned(), "http://unused:1".to_owned()] };
        let members = client.member_update(moved).await.unwrap().into_inner().members;
        assert!(members.iter().any(|member| member.peer_ur_ls == [url]), "{members:?}");
    }
    group.join("b").await;
    let promoted = async || client.clone().member_promote(MemberPromoteRequest { id }).await.is_ok();
    eventually("it has caught up", promoted).await;
    let names: Vec<(String, bool)> =
        list(&mut client).await.into_iter().map(|member| (member.name, member.is_learner)).collect();
    assert!(names.contains(&("a".to_owned(), false)) && names.contains(&("b".to_owned(), false)), "{names:?}");
    let refused = client.member_promote(MemberPromoteRequest { id }).await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: can only promote a learner member");

    client.member_remove(MemberRemoveRequest { id }).await.unwrap();
    assert_eq!(list(&mut client).await.len(), 1);
    let refused = client.member_remove(MemberRemoveRequest { id }).await.unwrap_err();
    assert_eq!((refused.code(), refused.message()), (Code::NotFound, "etcdserver: member not found"));
    let own = group.stores["a"].status().member;
    let refused = client.member_remove(MemberRemoveRequest { id: own }).await.unwrap_err();
    let text = "etcdserver: re-configuration failed due to not enough started members";
    assert_eq!((refused.code(), refused.message()), (failed, text));
    served.put("k", "again").await;
    served.close().await;
    group.close().await;
}

#[tokio::test]
async fn members_that_serve_more_than_this_api_are_not_changed_by_it() {
    let group = Group::of(&["a"]).await;
    let options = Options { shares_history: true, ..Options::default() };
    let served = Served::with(&group.stores["a"], options).await;
    let mut client = ClusterClient::new(served.channel.clone());
    let id = group.stores["a"].status().member;
    let moved = MemberUpdateRequest { id, peer_ur_ls: vec!["http://c:2380".to_owned()] };
    let refusals = [
        client.member_add(add("http://b:2380", true)).await.map(drop),
        client.member_update(moved).await.map(drop),
        client.member_promote(MemberPromoteRequest { id }).await.map(drop),
        client.member_remove(MemberRemoveRequest { id }).await.map(drop),
        MaintenanceClient::new(served.channel.clone()).move_leader(MoveLeaderRequest { target_id: id }).await.map(drop),
    ];
    for refused in refusals.map(Result::unwrap_err) {
        assert_eq!(refused.code(), Code::FailedPrecondition);
        let text = "quorate: these members are a control plane's, which clients of its etcd API cannot change; use \
                    `quorate member`";
        assert_eq!(refused.message(), text);
    }
    assert_eq!(list(&mut client).await.len(), 1);
    served.close().await;
    group.close().await;
}
