//! A client for thousands of requests a second. Over HTTP/1.1 each burst of them would start as many TLS handshakes.

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use kube::client::{Body, ConfigExt};
use tower::{BoxError, ServiceBuilder, ServiceExt};

/// Sends all but watches over one HTTP/2 connection; watches would use up its streams. A kubeconfig that needs more than
/// plain TLS gets the usual client.
pub(crate) fn client(config: kube::Config) -> anyhow::Result<kube::Client> {
    let usual = kube::Client::try_from(config.clone())?;
    if config.cluster_url.scheme_str() != Some("https")
        || config.proxy_url.is_some()
        || config.tls_server_name.is_some()
    {
        return Ok(usual);
    }
    let (mut tcp, mut tls) = (HttpConnector::new(), config.rustls_client_config()?);
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(config.connect_timeout);
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let connection = hyper_util::client::legacy::Client::builder(TokioExecutor::new())
        .http2_only(true)
        .build::<_, Body>(hyper_rustls::HttpsConnector::from((tcp, tls)));
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .service(connection.map_err(BoxError::from));
    let shared = kube::Client::new(service, "default");
    let route = tower::service_fn(move |request: http::Request<Body>| {
        let is_watch = request.uri().query().is_some_and(|query| query.contains("watch=true"));
        let client = if is_watch { usual.clone() } else { shared.clone() };
        async move { client.send(request).await }
    });
    Ok(kube::Client::new(route, "default"))
}
