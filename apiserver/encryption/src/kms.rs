//! A client of Kubernetes' KMS v2: a plugin on a unix socket that wraps and unwraps data keys.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use prometheus::HistogramVec;
use prost::Message;
use quorate_env::Env;
use tokio::net::UnixStream;
use tonic::Status;
use tonic::transport::Endpoint;

/// The protocol allows a kilobyte each for ciphertext and key id, and 32 for annotations.
const MAX_ANSWER_BYTES: usize = 40 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Service {
    pub(crate) name: String,
    /// An abstract one begins with a zero byte.
    pub(crate) socket: String,
    pub(crate) timeout: Duration,
}

#[derive(Message)]
struct StatusResponse {
    #[prost(string, tag = 1)]
    version: String,
    #[prost(string, tag = 2)]
    healthz: String,
    #[prost(string, tag = 3)]
    key_id: String,
}

/// `DecryptRequest`; its first two fields are `EncryptRequest`.
#[derive(Message)]
struct Question {
    #[prost(bytes = "vec", tag = 1)]
    text: Vec<u8>,
    #[prost(string, tag = 2)]
    uid: String,
    #[prost(string, tag = 3)]
    key_id: String,
    #[prost(btree_map = "string, bytes", tag = 4)]
    annotations: BTreeMap<String, Vec<u8>>,
}

/// `EncryptResponse`.
#[derive(Clone, Message)]
pub(crate) struct Wrapped {
    #[prost(bytes = "vec", tag = 1)]
    ciphertext: Vec<u8>,
    #[prost(string, tag = 2)]
    pub(crate) key_id: String,
    #[prost(btree_map = "string, bytes", tag = 3)]
    annotations: BTreeMap<String, Vec<u8>>,
}

/// Calls are seconds apart, so each has a connection of its own.
pub(crate) struct Client {
    pub(crate) env: Env,
    pub(crate) latency: HistogramVec,
}

impl Client {
    /// Of the key that a healthy service wraps with now.
    pub(crate) async fn key_id(&self, service: &Service) -> anyhow::Result<String> {
        let StatusResponse { version, healthz, key_id } =
            self.call(service, "/v2.KeyManagementService/Status", Question::default()).await?;
        ensure!(matches!(version.as_str(), "v2" | "v2beta1"), "it speaks {version:?}, not v2");
        ensure!(healthz == "ok", "it is not healthy: {healthz:?}");
        ensure!(!key_id.is_empty(), "it names no key");
        Ok(key_id)
    }

    pub(crate) async fn encrypt(&self, service: &Service, text: Vec<u8>) -> anyhow::Result<Wrapped> {
        let question = Question { text, uid: self.env.random.uuid().to_string(), ..Question::default() };
        self.call(service, "/v2.KeyManagementService/Encrypt", question).await
    }

    pub(crate) async fn decrypt(&self, service: &Service, wrapped: Wrapped) -> anyhow::Result<Vec<u8>> {
        let Wrapped { ciphertext: text, key_id, annotations } = wrapped;
        let question = Question { text, uid: self.env.random.uuid().to_string(), key_id, annotations };
        // For prost, bytes are the message whose first field they are.
        self.call(service, "/v2.KeyManagementService/Decrypt", question).await
    }

    async fn call<A: Message + Default + 'static>(
        &self,
        service: &Service,
        method: &'static str,
        question: Question,
    ) -> anyhow::Result<A> {
        let (clock, socket) = (&self.env.clock, service.socket.clone());
        let began = clock.now();
        let asked = clock.timeout(
            service.timeout,
            Box::pin(async {
                let mut grpc =
                    connect(socket).await.map_err(|error| Status::unavailable(error.root_cause().to_string()))?;
                let (path, codec) =
                    (PathAndQuery::from_static(method), tonic_prost::ProstCodec::<Question, A>::default());
                grpc.unary(tonic::Request::new(question), path, codec).await
            }),
        );
        let answer = asked.await.unwrap_or_else(|_late| Err(Status::deadline_exceeded("no answer in time")));
        let code = answer.as_ref().map_or_else(|status| format!("{:?}", status.code()), |_| "OK".to_owned());
        let labels = [service.name.as_str(), method, code.as_str()];
        self.latency.with_label_values(&labels).observe((clock.now() - began).as_secs_f64());
        let answer = answer.map(tonic::Response::into_inner).map_err(|status| anyhow!("{}", status.message()));
        answer.with_context(|| service.socket.replace('\0', "@"))
    }
}

async fn connect(socket: String) -> anyhow::Result<tonic::client::Grpc<tonic::transport::Channel>> {
    let connector = tower::service_fn(move |_: http::Uri| {
        let socket = socket.clone();
        async move { UnixStream::connect(socket).await.map(TokioIo::new) }
    });
    let channel = Endpoint::from_static("http://localhost").connect_with_connector(connector).await?;
    let mut grpc = tonic::client::Grpc::new(channel).max_decoding_message_size(MAX_ANSWER_BYTES);
    grpc.ready().await?;
    Ok(grpc)
}
