use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};

use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate_env::Env;
use quorate_node_network::network::member_feed;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::connection::balancer::pool::Pool;

/// Answers probes, except on its first connection while it is stalled.
#[derive(Default)]
struct Member {
    pause: Duration,
    is_stalled: watch::Sender<bool>,
    connections: AtomicUsize,
    probes: AtomicUsize,
}

impl Member {
    async fn serve(self: Arc<Self>, listener: TcpListener, acceptor: TlsAcceptor, scope: Scope) {
        while let Ok((stream, _)) = listener.accept().await {
            let is_first = self.connections.fetch_add(1, Ordering::Relaxed) == 0;
            let (member, stream) = (Arc::clone(&self), acceptor.accept(stream).await.unwrap());
            let service = hyper::service::service_fn(move |_probe| Arc::clone(&member).answer(is_first));
            let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            scope
                .spawn_until_cancelled("connection", builder.serve_connection(TokioIo::new(stream), service).map(drop));
        }
    }

    async fn answer(self: Arc<Self>, can_stall: bool) -> Result<http::Response<String>, Infallible> {
        self.probes.fetch_add(1, Ordering::Relaxed);
        self.is_stalled.subscribe().wait_for(|is_stalled| !(can_stall && *is_stalled)).await.unwrap();
        let answer = http::Response::builder()
            .header("quorate-probe-milliseconds", self.pause.as_millis().to_string())
            .header("quorate-probe-tag", "a");
        Ok(answer.body(String::new()).unwrap())
    }
}

/// A keeper that has probed the first of two members.
struct Rig {
    keeper: Keeper,
    members: [Arc<Member>; 2],
    _certificates: watch::Sender<Arc<ClientConfig>>,
}

impl Rig {
    /// The keeper then learns of so many members as are `known`.
    async fn connected(pause: Duration, known: usize) -> Self {
        let own = rcgen::generate_simple_self_signed(["member".to_owned()]).unwrap();
        let (provider, mut roots) = (quorate_net::tls::provider(), RootCertStore::empty());
        roots.add(own.cert.der().clone()).unwrap();
        let client =
            ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions().unwrap();
        let server = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).unwrap();
        let server = server.with_no_client_auth().with_single_cert(vec![own.cert.der().clone()], key).unwrap();

        let members = [(); 2].map(|()| Arc::new(Member { pause, ..Member::default() }));
        let (acceptor, scope, mut addresses) = (TlsAcceptor::from(Arc::new(server)), Scope::root("test"), Vec::new());
        for member in &members {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            addresses.push(listener.local_addr().unwrap().to_string());
            scope.spawn_until_cancelled("member", Arc::clone(member).serve(listener, acceptor.clone(), scope.clone()));
        }
        let pool = Arc::new(Mutex::new(Pool::default()));
        pool.lock().configure(&addresses[..1]);
        let (certificates, tls) = watch::channel(Arc::new(client.with_root_certificates(roots).with_no_client_auth()));
        let config = Config { pool: Arc::clone(&pool), tls, server_name: ServerName::try_from("member").unwrap() };
        let mut keeper = Keeper::new(config, Uplink::new(&Env::real()), scope);
        assert!(keeper.check().await);
        pool.lock().configure(&addresses[..known]);
        Self { keeper, members, _certificates: certificates }
    }

    /// The first member stops answering on its connection, and a probe has been waiting for `waited`.
    fn stall(&mut self, waited: Duration) {
        self.members[0].is_stalled.send_replace(true);
        let sent = self.keeper.uplink.env.clock.now() - waited;
        *self.keeper.unanswered.get_mut() =
            Some(Probe::send(self.keeper.current().unwrap(), self.keeper.lineage(), sent));
    }

    /// As after minutes of overload, which ended `ago`.
    fn restrain(&self, ago: Duration) {
        let env = &self.keeper.uplink.env;
        for restraint in [&self.keeper.own_restraint, &self.keeper.others_restraint].repeat(10) {
            restraint.note_handshake(env.clock.now() - ago, &env.random);
        }
    }

    fn connections_and_probes(&self) -> [[usize; 2]; 2] {
        self.members
            .each_ref()
            .map(|member| [&member.connections, &member.probes].map(|count| count.load(Ordering::Relaxed)))
    }
}

#[tokio::test]
async fn a_restrained_node_keeps_its_one_probe_and_connection() {
    let mut rig = Rig::connected(CROWDED_PAUSE, 1).await;
    rig.restrain(Duration::ZERO);
    rig.stall(RECONNECT_AFTER);
    assert!(!rig.keeper.check().await);
    rig.members[0].is_stalled.send_replace(false);
    assert!(rig.keeper.check().await);
    assert_eq!(rig.connections_and_probes(), [[1, 2], [0, 0]]);
}

#[tokio::test]
async fn a_lost_connection_to_a_crowded_member_is_replaced_as_soon_as_its_probe_is_overdue() {
    let mut rig = Rig::connected(CROWDED_PAUSE, 1).await;
    let (clock, left) = (rig.keeper.uplink.env.clock.clone(), rig.keeper.patience() + Duration::from_millis(500));
    let overdue = clock.now() + left;
    rig.stall(RECONNECT_AFTER.saturating_sub(left));
    assert!(rig.keeper.check().await);
    assert!(clock.now() >= overdue);
    assert_eq!(rig.connections_and_probes(), [[2, 3], [0, 0]]);
}

#[tokio::test]
async fn a_restrained_node_still_leaves_a_silent_member_for_another() {
    let mut rig = Rig::connected(CROWDED_PAUSE, 2).await;
    rig.restrain(Duration::from_secs(15));
    rig.stall(RECONNECT_AFTER);
    assert!(rig.keeper.check().await);
    assert_eq!(rig.connections_and_probes(), [[1, 2], [1, 1]]);
}

#[tokio::test]
async fn probes_are_skipped_while_renewals_confirm_the_last_one() {
    let mut rig = Rig::connected(Duration::from_secs(4), 1).await;
    let keeper = &mut rig.keeper;
    tokio::time::pause();
    let (clock, link) = (keeper.uplink.env.clock.clone(), keeper.current().unwrap());
    for (renewal, seconds) in [("+a", 15..20), ("+b", 3..5)] {
        let start = clock.now();
        link.tag.note_renewal(renewal.as_bytes(), start);
        keeper.rest(true).await;
        let rested = (clock.now() - start).as_secs();
        assert!(seconds.contains(&rested), "{renewal}: {rested} s");
    }
}

#[tokio::test]
async fn after_the_loss_of_a_crowded_member_the_feeds_return_before_the_watches() {
    let mut rig = Rig::connected(PAUSE_MAX, 1).await;
    rig.keeper.current().unwrap().closed.cancel();
    assert!(rig.keeper.check().await);

    let uplink = &rig.keeper.uplink;
    let watch = |path: &str| {
        uplink.send(http::Request::get(format!("{path}?watch=true")).body(kube::client::Body::empty()).unwrap())
    };
    let feeds = [member_feed::NETWORK, "/apis/network.quorate.io/v1/peerfeed"].map(watch);
    let first = tokio::select! {
        biased;
        _ = watch("/api/v1/pods") => "pods",
        answers = futures::future::try_join_all(feeds) => answers.map(|_| "feeds").unwrap(),
    };
    assert_eq!((first, rig.members[0].probes.load(Ordering::Relaxed)), ("feeds", 4));
}

#[tokio::test]
async fn requests_do_not_hurry_the_nodes_of_a_lost_member_into_returning_together() {
    let mut rig = Rig::connected(PAUSE_MAX, 1).await;
    let uplink = Arc::clone(&rig.keeper.uplink);
    let link = rig.keeper.current().unwrap();
    let clock = &uplink.env.clock;
    let hurried = rig.keeper.hurried();
    tokio::time::pause();

    let mut delays = Vec::new();
    for _ in 0..100 {
        uplink.link.send_replace(Some(Arc::clone(&link)));
        let lost_at = clock.now() + 2 * hurried;
        let lose = async {
            clock.sleep_until(lost_at).await;
            uplink.link.send_replace(None);
            uplink.doubt.notify_one();
        };
        tokio::join!(rig.keeper.rest(true), lose);
        delays.push(clock.now() - lost_at);
    }

    let early = delays.iter().filter(|delay| **delay < hurried / 2).count();
    assert!((20..80).contains(&early), "{delays:?}");
}

#[tokio::test]
async fn a_watch_outlasts_an_outage_and_other_requests_fail() {
    let rig = Rig::connected(PROBE_PAUSE, 1).await;
    let uplink = &rig.keeper.uplink;
    let get = |path: &str| uplink.send(http::Request::get(path).body(kube::client::Body::empty()).unwrap());
    let link = uplink.link.send_replace(None);

    tokio::time::pause();
    let mut watch = Box::pin(get("/api/v1/pods?watch=true"));
    assert!(uplink.env.clock.timeout(Duration::from_mins(1), &mut watch).await.is_err());
    assert_eq!(get("/api/v1/pods").await.err().unwrap().to_string(), "no member can be reached");
    tokio::time::resume();

    uplink.link.send_replace(link);
    assert!(watch.await.unwrap().status().is_success());
}
