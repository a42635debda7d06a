//! Where clients of `quorate store` are served: gRPC, health and metrics on one port, in plain text or TLS.

mod authority;
mod calls;
mod front;
mod gateway;
mod health;
pub(crate) mod tls_files;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use axum::Router;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::{StatusCode, header};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use prometheus::{Encoder, Registry, TextEncoder};
use quorate_apiserver::join;
use quorate_env::{Clock, Scope, blocking};
use quorate_raft_store::Store;
use quorate_raft_store::etcd::{API_VERSION, Etcd};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio_rustls::TlsAcceptor;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::flags::store::{ClientTls, Url};
use authority::Tolerant;
use calls::Calls;
pub(crate) use front::Front;
use health::Opened;
use tls_files::{Followed, Named};

/// More connections wait in the kernel's backlog.
const MAX_CONNECTIONS: usize = 16_384;
/// Streams that a client may have open on one connection; etcd has no bound, and its clients put all on one.
const MAX_STREAMS: u32 = 100_000;
/// A client may give up so many calls at once, and keep its connection.
const RESET_STREAMS: usize = 10_000;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// After accept failed (out of file descriptors), wait before trying again.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
const SEND_BUFFER_BYTES: usize = 1 << 20;
/// A connection whose client answers no ping for so long is closed.
const PING_EVERY: Duration = Duration::from_secs(30);

/// A bound port and how to speak on it.
pub(crate) struct Listening {
    listener: TcpListener,
    tls: Option<Arc<Tls>>,
}

struct Tls {
    config: Followed<ServerConfig>,
    /// Whether certificates name users.
    names_users: bool,
}

impl Listening {
    pub(crate) async fn on(flag: &str, url: &Url, tls: &ClientTls) -> anyhow::Result<Self> {
        let address: SocketAddr = url.resolve(flag)?;
        if !url.is_tls && !address.ip().is_loopback() {
            bail!(
                "{flag}: {address} would be plain text for everyone who reaches it; use https:// with --cert-file and --key-file"
            );
        }
        let secured = if url.is_tls {
            Some(Arc::new(Tls { config: server_config(tls, url)?, names_users: tls.client_cert_auth }))
        } else {
            None
        };
        if !url.is_tls && tls.cert_file.is_some() {
            tracing::warn!(client_url = %url, "scheme is http while key and cert files are present; ignoring key and cert files");
        }
        if !url.is_tls && tls.client_cert_auth {
            tracing::warn!(
                client_url = %url,
                "scheme is http while --client-cert-auth is enabled; ignoring client cert auth for this URL"
            );
        }
        let listener = TcpListener::bind(address).await;
        let listener = listener.with_context(|| format!("{flag}: {address} cannot be listened on"))?;
        Ok(Self { listener, tls: secured })
    }
}

/// What is shown to clients of `url` and wanted of them, as the files say it at the moment.
fn server_config(tls: &ClientTls, url: &Url) -> anyhow::Result<Followed<ServerConfig>> {
    let (Some(cert), Some(key)) = (&tls.cert_file, &tls.key_file) else {
        bail!("https:// needs --cert-file and --key-file");
    };
    let mut files: Vec<Named<'_>> = vec![("--cert-file", cert), ("--key-file", key)];
    match (&tls.trusted_ca_file, tls.client_cert_auth) {
        // As in etcd, whoever names an authority wants certificates of it, whatever the other flag says.
        (Some(ca), _) => files.push(("--trusted-ca-file", ca)),
        (None, true) => bail!("--client-cert-auth needs --trusted-ca-file"),
        (None, false) => {}
    }
    Followed::new(url.to_string(), &files, |texts| match texts {
        [cert, key] => configured(cert, key, None),
        [cert, key, ca] => configured(cert, key, Some(ca)),
        _ => bail!("two or three files are wanted"),
    })
}

/// With an authority only clients with a certificate of it are served.
fn configured(cert: &str, key: &str, ca: Option<&str>) -> anyhow::Result<ServerConfig> {
    let chain =
        CertificateDer::pem_slice_iter(cert.as_bytes()).collect::<Result<Vec<_>, _>>().context("--cert-file")?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).context("--key-file")?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ServerConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions()?;
    let builder = match ca {
        Some(ca) => {
            let mut roots = RootCertStore::empty();
            for ca in CertificateDer::pem_slice_iter(ca.as_bytes()) {
                roots.add(ca.context("--trusted-ca-file")?).context("--trusted-ca-file")?;
            }
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
            builder.with_client_cert_verifier(verifier.context("--trusted-ca-file")?)
        }
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_single_cert(chain, key).context("--cert-file and --key-file")?;
    // A resumed session would go on with the certificate that it began with, also after that one's end.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

/// What metrics are told from.
#[derive(Clone)]
struct Seen {
    opened: Opened,
    process: Option<Registry>,
}

/// Health, version, status and metrics alone, also of a store that is not open yet.
pub(crate) fn plain_front(opened: Opened, process: Option<&Registry>) -> Front {
    Front::plain(plain_routes(opened, process))
}

/// Health, version, status and metrics: the store's, and those of the process where it is nothing but the store. Anybody may read
/// them.
fn plain_routes(opened: Opened, process: Option<&Registry>) -> Router {
    let seen = Seen { opened: opened.clone(), process: process.cloned() };
    Router::new()
        .route("/version", get(version))
        .route("/metrics", get(metrics))
        .route(join::STATUS_PATH, get(status))
        .with_state(seen)
        .merge(health::routes(opened))
}

/// The same beside the gRPC services.
pub(crate) fn full_front(
    etcd: &Etcd,
    store: &Store,
    process: Option<&Registry>,
    clock: &Clock,
) -> anyhow::Result<Front> {
    let gateway = gateway::routes(&etcd.routes().prepare().into_axum_router())?;
    let (_open, opened) = watch::channel(Some(store.clone()));
    let plain = plain_routes(opened, process).merge(gateway);
    Ok(Front::new(etcd.clone(), Arc::new(Calls::new(&store.metrics(), clock.clone())?), plain))
}

async fn version() -> Response {
    let versions = serde_json::json!({"etcdserver": API_VERSION, "etcdcluster": API_VERSION, "storage": API_VERSION});
    gateway::json_response(StatusCode::OK, &versions)
}

/// What `quorate status` shows, as the API server tells it.
async fn status(State(seen): State<Seen>) -> Response {
    match seen.opened.borrow().as_ref() {
        Some(store) => gateway::json_response(StatusCode::OK, &join::store_answer(store)),
        None => (StatusCode::SERVICE_UNAVAILABLE, "the store is not open yet").into_response(),
    }
}

async fn metrics(State(seen): State<Seen>) -> Response {
    let mut families = seen.process.map(|process| process.gather()).unwrap_or_default();
    families.extend(seen.opened.borrow().as_ref().map(|store| store.metrics().gather()).unwrap_or_default());
    let mut text = Vec::new();
    match TextEncoder::new().encode(&families, &mut text) {
        Ok(()) => ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Serve until the scope is cancelled; requests in flight may then finish until the scope is closed. A connection that
/// fails is its client's affair.
pub(crate) async fn serve(listening: Listening, front: Front, clock: Clock, scope: Scope) {
    let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let clients = scope.part("clients");
    loop {
        let next = async {
            let slot = Arc::clone(&slots).acquire_owned().await;
            (slot, listening.listener.accept().await)
        };
        let (Ok(slot), accepted) = (tokio::select! {
            next = next => next,
            () = scope.cancelled() => return,
        }) else {
            return;
        };
        match accepted {
            Ok((stream, address)) => {
                let (front, clock, inner) = (front.clone(), clock.clone(), clients.clone());
                let tls = listening.tls.clone();
                clients.spawn("client", async move {
                    connection(stream, tls, address, front, clock, inner).await;
                    drop(slot);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "accepting a connection failed");
                clock.sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn connection(
    stream: TcpStream,
    tls: Option<Arc<Tls>>,
    address: SocketAddr,
    front: Front,
    clock: Clock,
    scope: Scope,
) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%address, %error, "setting socket options");
    }
    let Some(tls) = tls else { return speak(stream, address, front, scope).await };
    let followed = Arc::clone(&tls);
    let shaken = async { TlsAcceptor::from(blocking(move || followed.config.get()).await).accept(stream).await };
    match clock.timeout(HANDSHAKE_TIMEOUT, shaken).await {
        Ok(Ok(stream)) => {
            let user = if tls.names_users { certified_user(stream.get_ref().1) } else { None };
            let front = match user {
                Some(user) => front.of_client(&user),
                None => front,
            };
            speak(stream, address, front, scope).await;
        }
        Ok(Err(error)) => tracing::debug!(%address, %error, "TLS handshake failed"),
        Err(_elapsed) => tracing::debug!(%address, "TLS handshake took too long"),
    }
}

/// The common name of the certificate that a client has shown, as far as it was asked for one.
fn certified_user(connection: &rustls::ServerConnection) -> Option<String> {
    let (_rest, leaf) = X509Certificate::from_der(connection.peer_certificates()?.first()?).ok()?;
    // The last of several, as etcd reads it, and every signer that is written in Go.
    let name = leaf.subject().iter_common_name().last()?;
    name.as_str().ok().map(str::to_owned)
}

async fn speak(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    address: SocketAddr,
    front: Front,
    scope: Scope,
) {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new());
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_STREAMS)
        .max_pending_accept_reset_streams(RESET_STREAMS)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .keep_alive_interval(PING_EVERY);
    let connection = builder.serve_connection(TokioIo::new(front.counted(Tolerant::new(stream))), front);
    let mut connection = std::pin::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = scope.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%address, %error, "connection ended");
    }
}

#[cfg(test)]
mod tests {
    use http::Request;
    use quorate_apiserver::pki::Pki;
    use quorate_apiserver::pki::tls::unverified_client;
    use quorate_env::Env;
    use quorate_raft_store::Config;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio_rustls::TlsConnector;
    use tower::ServiceExt;

    use super::*;
    use crate::command::status;
    use crate::flags::endpoints::Endpoints;

    async fn broken() -> &'static str {
        panic!("as this test wants")
    }

    /// What came back on a connection of its own.
    async fn asked(address: SocketAddr, path: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn a_connection_that_panics_is_its_clients_affair_and_a_listener_that_does_is_not() {
        let (serving, clock) = (Scope::root("serving"), Clock::real());
        let url = Url { is_tls: false, address: "127.0.0.1:0".to_owned() };
        let tls = ClientTls { cert_file: None, key_file: None, trusted_ca_file: None, client_cert_auth: false };
        let listening = Listening::on("--listen", &url, &tls).await.unwrap();
        let address = listening.listener.local_addr().unwrap();
        let router = Router::new().route("/livez", get(async || "ok")).route("/broken", get(broken));
        serving.spawn_lasting("listener", serve(listening, Front::plain(router), clock, serving.clone()));
        assert_eq!(asked(address, "/broken").await, "");
        assert!(asked(address, "/livez").await.ends_with("ok"));
        serving.spawn("another-listener", async { panic!("as this test wants") });
        assert_eq!(serving.failed().await, "serving/another-listener has panicked: as this test wants");
        assert_eq!(serving.close(Duration::from_secs(5)).await, Vec::<String>::new());
    }

    #[tokio::test]
    async fn a_store_alone_tells_its_status_to_who_names_its_endpoint() {
        let (serving, clock) = (Scope::root("serving"), Clock::real());
        let config = Config { client_urls: vec!["http://a:1".to_owned()], ..Config::in_memory("a") };
        let store = Store::open(config, Env::real(), Scope::root("test")).await.unwrap();
        let url = Url { is_tls: false, address: "127.0.0.1:0".to_owned() };
        let tls = ClientTls { cert_file: None, key_file: None, trusted_ca_file: None, client_cert_auth: false };
        let listening = Listening::on("--listen", &url, &tls).await.unwrap();
        let endpoint = listening.listener.local_addr().unwrap().to_string();
        let serve =
            serve(listening, plain_front(watch::channel(Some(store.clone())).1, None), clock.clone(), serving.clone());
        serving.spawn_lasting("listener", serve);
        let endpoints = Endpoints { named: vec![endpoint], ..Endpoints::default() };
        let told = endpoints.first(async |url| status::ask_member(&endpoints.client(url)?, &clock).await).await;
        let expected = "MEMBER   ZONE   STATE    HEARD OF   API          PEER\n\
                        a               leader   now        http://a:1\n";
        assert_eq!(status::members(&told.unwrap()), expected);
        serving.close(Duration::from_secs(5)).await;
        store.close().await;
    }

    /// The certificate that a client is shown.
    async fn shown(address: SocketAddr) -> CertificateDer<'static> {
        let stream = TcpStream::connect(address).await.unwrap();
        let connector = TlsConnector::from(Arc::new(unverified_client().unwrap()));
        let stream = connector.connect("localhost".try_into().unwrap(), stream).await.unwrap();
        stream.get_ref().1.peer_certificates().unwrap()[0].clone().into_owned()
    }

    #[tokio::test]
    async fn a_changed_certificate_counts_from_the_next_handshake_once_it_is_whole() {
        let (home, serving, env) = (tempfile::tempdir().unwrap(), Scope::root("serving"), Env::real());
        let pki = Pki::create(&home.path().join("pki"), &env).unwrap();
        let [old, new] = [0, 1].map(|_| pki.server(&[], "10.96.0.1".parse().unwrap()).unwrap());
        let (cert, key) = (home.path().join("cert"), home.path().join("key"));
        std::fs::write(&cert, &old.certificate).unwrap();
        std::fs::write(&key, &old.key).unwrap();
        let url = Url { is_tls: true, address: "127.0.0.1:0".to_owned() };
        let (cert_file, key_file) = (Some(cert.clone()), Some(key.clone()));
        let tls = ClientTls { cert_file, key_file, trusted_ca_file: None, client_cert_auth: false };
        let listening = Listening::on("--listen", &url, &tls).await.unwrap();
        let address = listening.listener.local_addr().unwrap();
        let serve = serve(listening, Front::plain(Router::new()), env.clock, serving.clone());
        serving.spawn_lasting("listener", serve);

        let [old_der, new_der] =
            [&old, &new].map(|leaf| CertificateDer::from_pem_slice(leaf.certificate.as_bytes()).unwrap());
        assert_eq!(shown(address).await, old_der);
        std::fs::write(&cert, &new.certificate).unwrap();
        assert_eq!(shown(address).await, old_der, "its key is not there yet");
        std::fs::write(&key, &new.key).unwrap();
        assert_eq!(shown(address).await, new_der);
        assert_eq!(serving.close(Duration::from_secs(5)).await, Vec::<String>::new());
    }

    async fn told(router: Router) -> String {
        let request = Request::get("/metrics").body(axum::body::Body::empty()).unwrap();
        let answer = router.oneshot(request).await.unwrap();
        let text = axum::body::to_bytes(answer.into_body(), usize::MAX).await.unwrap();
        String::from_utf8(text.to_vec()).unwrap()
    }

    #[tokio::test]
    async fn the_metrics_of_a_process_are_told_only_where_it_is_the_store_alone() {
        let store = Store::open(Config::in_memory("a"), Env::real(), Scope::root("test")).await.unwrap();
        let process = Registry::new();
        process.register(Box::new(prometheus::IntCounter::new("of_the_process", "x").unwrap())).unwrap();
        let opened = watch::channel(Some(store.clone())).1;
        let (alone, beside) = (plain_routes(opened.clone(), Some(&process)), plain_routes(opened, None));
        let (alone, beside) = (told(alone).await, told(beside).await);
        assert!(alone.contains("of_the_process") && alone.contains("store_revision"), "{alone}");
        assert!(!beside.contains("of_the_process") && beside.contains("store_revision"), "{beside}");
        store.close().await;
    }

    #[test]
    fn no_session_is_kept_to_be_resumed() {
        let key = rcgen::KeyPair::generate().unwrap();
        let pem = rcgen::CertificateParams::default().self_signed(&key).unwrap().pem();
        let config = configured(&pem, &key.serialize_pem(), Some(&pem)).unwrap();
        assert!(!config.session_storage.can_cache() && !config.ticketer.enabled());
    }
}
