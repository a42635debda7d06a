//! A client for thousands of requests a second. Over HTTP/1.1 each burst of them would start as many TLS handshakes.

use http::header::CONTENT_TYPE;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use kube::client::{Body, ConfigExt};
use quorate_api::quorate::media_type::RENEWALS;
use tower::{BoxError, ServiceBuilder, ServiceExt};

/// A member allows 1,000.
const STREAMS_PER_CONNECTION: usize = 500;

/// Sends all but long requests over one HTTP/2 connection; those would use up its streams. A kubeconfig that needs more than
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
    let (connector, auth) = (hyper_rustls::HttpsConnector::from((tcp, tls)), config.auth_layer()?);
    let layers =
        ServiceBuilder::new().layer(config.base_uri_layer()).option_layer(auth).layer(config.extra_headers_layer()?);
    let connect = move || {
        let connection = hyper_util::client::legacy::Client::builder(TokioExecutor::new())
            .http2_only(true)
            .build::<_, Body>(connector.clone());
        kube::Client::new(layers.service(connection.map_err(BoxError::from)), "default")
    };
    let (shared, mut lasting, mut streams) = (connect(), connect(), 0);
    let route = tower::service_fn(move |request: http::Request<Body>| {
        let client = if request.uri().query().is_some_and(|query| query.contains("watch=true")) {
            usual.clone()
        } else if request.headers().get(CONTENT_TYPE).is_some_and(|kind| kind == RENEWALS) {
            streams += 1;
            if streams % STREAMS_PER_CONNECTION == 0 {
                lasting = connect();
            }
            lasting.clone()
        } else {
            shared.clone()
        };
        async move { client.send(request).await }
    });
    Ok(kube::Client::new(route, "default"))
}
