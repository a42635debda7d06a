//! Counts the requests of the process's own clients of the API, under client-go's names.

use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, Opts, Registry};
use quorate_env::Clock;
use tower::{BoxError, Service, ServiceExt};

const SECONDS: &[f64] = &[0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0, 60.0];

type Request = http::Request<kube::client::Body>;

#[derive(Clone)]
pub(crate) struct ClientMetrics {
    requests: IntCounterVec,
    seconds: HistogramVec,
    clock: Clock,
}

impl ClientMetrics {
    pub(crate) fn register(registry: &Registry, clock: Clock) -> prometheus::Result<Self> {
        let requests = Opts::new("rest_client_requests_total", "Requests to the API, by status code.");
        let requests = IntCounterVec::new(requests, &["component", "method", "code"])?;
        let seconds = HistogramOpts::new("rest_client_request_duration_seconds", "Time to the head of the response.");
        let seconds = HistogramVec::new(seconds.buckets(SECONDS.to_vec()), &["component", "verb"])?;
        registry.register(Box::new(requests.clone()))?;
        registry.register(Box::new(seconds.clone()))?;
        Ok(Self { requests, seconds, clock })
    }

    /// A client over `service` whose requests count for `component`.
    pub(crate) fn client<S, B>(&self, component: &'static str, service: S) -> kube::Client
    where
        S: Service<Request, Response = http::Response<B>, Future: Send, Error: Into<BoxError>> + Clone + Send + 'static,
        B: hyper::body::Body<Data = hyper::body::Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let metrics = self.clone();
        let counted = tower::service_fn(move |request: Request| {
            let (metrics, method, began) = (metrics.clone(), request.method().clone(), metrics.clock.now());
            let response = service.clone().oneshot(request);
            async move {
                let response = response.await;
                let status = response.as_ref().ok().map(http::Response::status);
                let code = status.as_ref().map_or("<error>", http::StatusCode::as_str);
                metrics.requests.with_label_values(&[component, method.as_str(), code]).inc();
                let took = metrics.clock.now() - began;
                metrics.seconds.with_label_values(&[component, method.as_str()]).observe(took.as_secs_f64());
                response
            }
        });
        kube::Client::new(counted, "default")
    }

    pub(crate) fn around(&self, component: &'static str, client: kube::Client) -> kube::Client {
        let send = move |request: Request| {
            let client = client.clone();
            async move { client.send(request).await }
        };
        self.client(component, tower::service_fn(send))
    }
}
