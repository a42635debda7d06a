//! A KMS v2 plugin whose key is one byte.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http2::Builder;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use quorate_env::Scope;
use tokio::net::UnixListener;

/// In place of a key: every connection is closed at once.
pub(crate) const DEAD: u8 = 0;
/// gRPC's, before each message.
const HEADER: usize = 5;

/// Every message of the protocol fits.
#[derive(Message)]
struct Fields(#[prost(bytes = "vec")] Vec<u8>, #[prost(bytes = "vec")] Vec<u8>, #[prost(bytes = "vec")] Vec<u8>);

/// Gives its key, to be changed.
pub(crate) fn serve(socket: &Path, scope: &Scope) -> Arc<AtomicU8> {
    let (listener, key) = (UnixListener::bind(socket).unwrap(), Arc::new(AtomicU8::new(DEAD)));
    let (present, connections) = (Arc::clone(&key), scope.clone());
    scope.spawn_until_cancelled("kms", async move {
        while let Ok((stream, _)) = listener.accept().await {
            let key = present.load(Ordering::SeqCst);
            let service = hyper::service::service_fn(move |request| async move {
                let mut trailers = HeaderMap::new();
                trailers.insert("grpc-status", 0_u16.into());
                let body = Full::new(answer(request, key).await).with_trailers(std::future::ready(Some(Ok(trailers))));
                Ok::<_, Infallible>(Response::new(body))
            });
            if key != DEAD {
                let connection = Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service);
                connections.spawn_until_cancelled("call", async { drop(connection.await) });
            }
        }
    });
    key
}

async fn answer(request: Request<Incoming>, key: u8) -> Bytes {
    let (head, body) = request.into_parts();
    let Fields(text, _uid, key_id) = Fields::decode(&body.collect().await.unwrap().to_bytes()[HEADER..]).unwrap();
    let turned = |key: u8| text.iter().map(|byte| byte ^ key).collect();
    let answer = match head.uri.path().trim_start_matches("/v2.KeyManagementService/") {
        "Status" => Fields("v2".into(), "ok".into(), vec![key]),
        "Encrypt" => Fields(turned(key), vec![key], Vec::new()),
        "Decrypt" => Fields(turned(key_id[0]), Vec::new(), Vec::new()),
        other => panic!("{other}"),
    };
    let length = u32::try_from(answer.encoded_len()).unwrap().to_be_bytes();
    [&[0][..], &length, &answer.encode_to_vec()].concat().into()
}
