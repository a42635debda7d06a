//! Calls of gRPC and the bytes that they take, counted under the names that dashboards for etcd know.

use std::collections::HashMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use anyhow::Context as _;
use prometheus::core::Collector;
use prometheus::{Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, Opts, Registry};
use prost_reflect::{DescriptorPool, MethodDescriptor};
use quorate_env::Clock;
use quorate_env::clock::Instant;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// As gRPC numbers them.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// See the module.
pub(crate) struct Calls {
    methods: HashMap<String, Arc<Method>>,
    traffic: Traffic,
    clock: Clock,
}

struct Method {
    /// Type, service and name.
    labels: [String; 3],
    started: IntCounter,
    succeeded: IntCounter,
    handled: IntCounterVec,
    seconds: Histogram,
}

/// One call, which has been handled when this is dropped.
pub(crate) struct Call {
    method: Arc<Method>,
    code: usize,
    started: Instant,
    clock: Clock,
}

/// Bytes from and to clients.
#[derive(Clone)]
pub(crate) struct Traffic {
    received: IntCounter,
    sent: IntCounter,
}

impl Calls {
    /// Counters for all methods of the API, registered with the store's metrics.
    pub(crate) fn new(registry: &Registry, clock: Clock) -> anyhow::Result<Self> {
        let pool = DescriptorPool::decode(quorate_raft_store::etcd::DESCRIPTORS).context("the API's descriptors")?;
        let labels = ["grpc_type", "grpc_service", "grpc_method"];
        let all = [&labels[..], &["grpc_code"]].concat();
        let started = Opts::new("grpc_server_started_total", "Calls that were begun.");
        let started = register(registry, IntCounterVec::new(started, &labels))?;
        let handled = Opts::new("grpc_server_handled_total", "Calls completed, successfully or not.");
        let handled = register(registry, IntCounterVec::new(handled, &all))?;
        let seconds = HistogramOpts::new(
            "grpc_server_handling_seconds",
            "Time from the start of a call to the end of its response.",
        );
        let seconds = register(registry, HistogramVec::new(seconds, &labels))?;
        let methods = pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()).map(|descriptor| {
            let path = format!("/{}/{}", descriptor.parent_service().full_name(), descriptor.name());
            let labels = labels_of(&descriptor);
            let values = labels.each_ref().map(String::as_str);
            let method = Method {
                started: started.with_label_values(&values),
                succeeded: handled.with_label_values(&[&values[..], &CODES[..1]].concat()),
                handled: handled.clone(),
                seconds: seconds.with_label_values(&values),
                labels: labels.clone(),
            };
            (path, Arc::new(method))
        });
        let bytes = |name: &str, help: &str| register(registry, IntCounter::new(name, help));
        let traffic = Traffic {
            received: bytes("etcd_network_client_grpc_received_bytes_total", "Bytes that clients sent.")?,
            sent: bytes("etcd_network_client_grpc_sent_bytes_total", "Bytes sent to clients.")?,
        };
        Ok(Self { methods: methods.collect(), traffic, clock })
    }

    /// `None` for what is no method of the API.
    pub(crate) fn begin(&self, path: &str) -> Option<Call> {
        let method = Arc::clone(self.methods.get(path)?);
        method.started.inc();
        Some(Call { method, code: 0, started: self.clock.now(), clock: self.clock.clone() })
    }

    pub(crate) fn traffic(&self) -> Traffic {
        self.traffic.clone()
    }
}

fn register<M: Collector + Clone + 'static>(registry: &Registry, metric: prometheus::Result<M>) -> anyhow::Result<M> {
    let metric = metric?;
    registry.register(Box::new(metric.clone()))?;
    Ok(metric)
}

fn labels_of(method: &MethodDescriptor) -> [String; 3] {
    let kind = match (method.is_client_streaming(), method.is_server_streaming()) {
        (false, false) => "unary",
        (true, false) => "client_stream",
        (false, true) => "server_stream",
        (true, true) => "bidi_stream",
    };
    [kind.to_owned(), method.parent_service().full_name().to_owned(), method.name().to_owned()]
}

impl Call {
    /// 0 is none.
    pub(crate) fn fails(&mut self, code: i32) {
        self.code = usize::try_from(code).unwrap_or(CODES.len());
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let method = &self.method;
        method.seconds.observe(self.clock.now().saturating_duration_since(self.started).as_secs_f64());
        if self.code == 0 {
            method.succeeded.inc();
            return;
        }
        let code = CODES.get(self.code).copied().unwrap_or("Unknown");
        let [kind, service, name] = method.labels.each_ref().map(String::as_str);
        method.handled.with_label_values(&[kind, service, name, code]).inc();
    }
}

/// A connection whose bytes are counted.
pub(crate) struct Counted<T> {
    stream: T,
    traffic: Option<Traffic>,
}

impl<T> Counted<T> {
    pub(crate) fn new(stream: T, traffic: Option<Traffic>) -> Self {
        Self { stream, traffic }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Counted<T> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, into);
        if let Some(traffic) = &self.traffic {
            traffic.received.inc_by((into.filled().len() - before) as u64);
        }
        read
    }
}

impl<T: AsyncWrite + Unpin> Counted<T> {
    fn count(&self, written: &Poll<io::Result<usize>>) {
        if let (Poll::Ready(Ok(bytes)), Some(traffic)) = (written, &self.traffic) {
            traffic.sent.inc_by(*bytes as u64);
        }
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Counted<T> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.count(&written);
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.count(&written);
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_told_as_dashboards_ask_for_them() {
        let registry = Registry::new();
        let calls = Calls::new(&registry, Clock::real()).unwrap();
        assert!(calls.begin("/health").is_none());
        drop(calls.begin("/etcdserverpb.KV/Put"));
        let mut refused = calls.begin("/etcdserverpb.KV/Put").unwrap();
        refused.fails(8);
        drop(refused);
        let watch = calls.begin("/etcdserverpb.Watch/Watch");
        let text = prometheus::TextEncoder::new().encode_to_string(&registry.gather()).unwrap();
        let put = r#"grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"}"#;
        for line in [
            format!("grpc_server_started_total{{{put} 2"),
            format!(r#"grpc_server_handled_total{{grpc_code="OK",{put} 1"#),
            format!(r#"grpc_server_handled_total{{grpc_code="ResourceExhausted",{put} 1"#),
            format!("grpc_server_handling_seconds_count{{{put} 2"),
        ] {
            assert!(text.lines().any(|told| told == line), "{line}\n{text}");
        }
        drop(watch);
    }
}
