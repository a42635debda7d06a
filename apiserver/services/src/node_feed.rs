//! The feeds of the nodes' networks (`docs/decisions/0075-one-connection-and-one-feed.md`).
//!
//! `networkfeed` carries what every node needs of Nodes, Services, EndpointSlices and Endpoints, and `peerfeed` the pods
//! that NetworkPolicies select. A [`follower`] projects the objects once for all nodes, and the [`journal`] keeps the
//! encoded frames, so a delivery costs one write to a socket. Like `podpeers`, they are absent from discovery.

mod follower;
mod journal;
mod network;
mod pacer;
mod peers;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::Response;
use parking_lot::Mutex;
use quorate_api::quorate::media_type::FEED;
use quorate_api::resource::Verb;
use quorate_api::route::RequestInfo;
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::{Body, BodySender};
use quorate_apiserver_server::call::Call;
use quorate_apiserver_server::memory::Charged;
use quorate_apiserver_server::present::typed;
use quorate_apiserver_server::request::deadline::STALL_LIMIT;
use quorate_apiserver_server::revocation::Revoked;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_server::verb::not_allowed;
use quorate_apiserver_server::verb::watch::Bookmarks;
use quorate_env::KeyedSemaphore;
use quorate_raft_store::Consistency;

use follower::Feed;
use journal::Cursor;
use pacer::SnapshotPacer;

const NETWORK: &str = "networkfeed";
const PEERS: &str = "peerfeed";
/// A subscription ends after this plus up to as much again, as a watch does, so that it is authorized again.
const MIN_LIFE: Duration = Duration::from_mins(30);
/// Frames are paced by the number of subscribers, so one node could delay them for all. It needs two, and those of its
/// broken connections count until they time out.
const NODE_SUBSCRIPTIONS_MAX: usize = 32;

/// The feeds that are being followed. Each starts with its first subscriber.
#[derive(Debug, Default)]
pub(crate) struct NodeFeeds {
    network: Mutex<Option<Arc<Feed>>>,
    peers: Mutex<Option<Arc<Feed>>>,
    node_shares: KeyedSemaphore<NODE_SUBSCRIPTIONS_MAX>,
    snapshots: SnapshotPacer,
}

pub(crate) fn is_asked(info: &RequestInfo) -> bool {
    info.group == "network.quorate.io" && info.version == "v1" && [NETWORK, PEERS].contains(&info.resource.as_str())
}

pub(crate) fn handle(feeds: &Arc<NodeFeeds>, call: &mut Call) -> Result<Response<Body>, Status> {
    let info = &call.info;
    // A right within one namespace must not open the feed of all.
    if info.action.verb() != Some(Verb::Watch) || !info.namespace.is_empty() || !info.name.is_empty() {
        return Err(not_allowed());
    }
    let cursor = match call.query.get("after") {
        "" => None,
        text => Some(Cursor::parse(text).ok_or_else(|| Status::bad_request("after must be the cursor of a frame"))?),
    };
    let server = call.server.clone();
    let too_many = || Status::too_many_requests("this node has too many open feeds; close one of them", 1);
    let take_share = |node| feeds.node_shares.try_acquire(node).ok_or_else(too_many);
    let share = call.identity.node_name().map(take_share).transpose()?;
    let feed = if info.resource == NETWORK {
        Feed::running::<network::Network>(&feeds.network, &server)
    } else {
        Feed::running::<peers::Peers>(&feeds.peers, &server)
    };
    let revoked: Revoked = call.parts.extensions.remove().unwrap_or_default();
    let bookmarks = Bookmarks::of(&call.identity.user);
    let feeds = Arc::clone(feeds);
    let (sender, body) = Body::channel();
    call.server.requests().spawn_until_cancelled("node-feed", async move {
        let env = server.env();
        // The set polls its member only when that is woken, so a frame takes none of these shared locks.
        let mut interruption = FuturesUnordered::from_iter([async {
            tokio::select! {
                () = env.clock.sleep(env.random.jitter(MIN_LIFE, 1.0)) => {}
                () = server.closing().cancelled() => {}
                () = server.cut_off() => {}
                () = revoked.0.cancelled() => {}
                () = sender.closed() => {}
            }
        }]);
        tokio::select! {
            _ = interruption.next() => {}
            _ = deliver(&server, &feeds, &feed, cursor, bookmarks, &sender) => {}
        }
        drop(interruption);
        sender.end();
    });
    let mut response = typed(body.holding(share), FEED);
    // Frames are shared by all subscribers, and the journal bounds them.
    response.extensions_mut().insert(Charged);
    Ok(response)
}

/// Returns when the follower has ended or the node has stopped reading.
async fn deliver(
    server: &Server,
    feeds: &NodeFeeds,
    feed: &Feed,
    cursor: Option<Cursor>,
    bookmarks: Bookmarks,
    sender: &BodySender,
) -> Option<()> {
    let (clock, mut changes) = (&server.env().clock, feed.subscribe());
    let confirmed = server.storage().store().confirm(Consistency::Linearizable).await.ok()?;
    feed.reach(confirmed).await?;

    let mut sent = cursor.and_then(|cursor| changes.borrow().find(cursor));
    if cursor.is_some() && sent.is_none() {
        let bytes = changes.borrow().after(&mut None).iter().map(Bytes::len).sum();
        feeds.snapshots.admit(clock, bytes).await;
    }

    let mut bookmark_at = clock.now();
    loop {
        let frames: Vec<Bytes> = {
            let journal = changes.borrow_and_update();
            let bookmark = (clock.now() >= bookmark_at).then(|| journal.bookmark());
            journal.after(&mut sent).into_iter().chain(bookmark).collect()
        };
        if !frames.is_empty() {
            clock.timeout(STALL_LIMIT, sender.send_all(frames)).await.ok()?.ok()?;
            bookmark_at = clock.now() + bookmarks.next_in(server);
        }
        tokio::select! {
            changed = changes.changed() => changed.ok()?,
            () = clock.sleep_until(bookmark_at) => {}
        }
    }
}
