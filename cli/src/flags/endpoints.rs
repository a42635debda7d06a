//! The way to the members of a `quorate store`, by etcdctl's flags.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Args;
use quorate_raft_store_server::Url;
use quorate_raft_store_server::tls_files::read;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct Endpoints {
    /// Ask a `quorate store` in place of the cluster: the first of these members that answers.
    #[arg(
        id = "endpoints",
        long = "endpoints",
        value_name = "URL",
        value_delimiter = ',',
        conflicts_with = "kubeconfig"
    )]
    pub named: Vec<String>,
    /// The CAs of --endpoints.
    #[arg(long, value_name = "FILE", requires = "endpoints")]
    pub cacert: Option<PathBuf>,
    /// This client's certificate for --endpoints.
    #[arg(long, value_name = "FILE", requires_all = ["endpoints", "key"])]
    pub cert: Option<PathBuf>,
    /// The key of --cert.
    #[arg(long, value_name = "FILE", requires = "cert")]
    pub key: Option<PathBuf>,
}

impl Endpoints {
    /// None are named: the cluster of the kubeconfig is meant.
    pub(crate) fn is_empty(&self) -> bool {
        self.named.is_empty()
    }

    /// What the first one answers that does.
    pub(crate) async fn first<T>(&self, ask: impl AsyncFn(&Url) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let mut refusal = None;
        for url in self.urls()? {
            match ask(&url).await {
                Ok(answer) => return Ok(answer),
                Err(error) => refusal = Some(error.context(format!("{url} does not answer"))),
            }
        }
        Err(refusal.unwrap_or_else(|| anyhow::anyhow!("--endpoints: expected a URL")))
    }

    /// As etcdctl takes them: without a scheme, too.
    fn urls(&self) -> anyhow::Result<Vec<Url>> {
        let scheme = if self.cacert.is_some() || self.cert.is_some() { "https" } else { "http" };
        let whole = |text: &String| if text.contains("://") { text.clone() } else { format!("{scheme}://{text}") };
        let urls = self.named.iter().map(|text| Url::parse("--endpoints", &whole(text)));
        let urls: Vec<Url> = urls.collect::<anyhow::Result<_>>()?;
        if self.cacert.is_none() && urls.iter().any(|url| url.is_tls) {
            bail!("--endpoints: https:// needs --cacert");
        }
        Ok(urls)
    }

    /// For the API of etcd.
    pub(crate) async fn channel(&self) -> anyhow::Result<Channel> {
        let tls = self.tls()?;
        self.first(async |url| {
            let mut endpoint = Endpoint::from_shared(url.to_string())?;
            if url.is_tls {
                endpoint = endpoint.tls_config(tls.clone())?;
            }
            Ok(endpoint.connect().await?)
        })
        .await
    }

    fn tls(&self) -> anyhow::Result<ClientTlsConfig> {
        let mut tls = ClientTlsConfig::new();
        if let Some(authority) = &self.cacert {
            tls = tls.ca_certificate(Certificate::from_pem(read("--cacert", authority)?));
        }
        let (Some(cert), Some(key)) = (&self.cert, &self.key) else { return Ok(tls) };
        Ok(tls.identity(Identity::from_pem(read("--cert", cert)?, read("--key", key)?)))
    }

    /// For what is told beside it.
    pub(crate) fn client(&self, url: &Url) -> anyhow::Result<kube::Client> {
        let mut config = kube::Config::new(url.to_string().parse()?);
        // Else those of the machine are wanted, which may have none.
        config.root_cert = Some(Vec::new());
        if let Some(authority) = &self.cacert {
            let authorities = read("--cacert", authority)?;
            let authorities = CertificateDer::pem_slice_iter(authorities.as_bytes());
            let authorities = authorities.map(|authority| Ok(authority?.to_vec())).collect::<anyhow::Result<_>>();
            config.root_cert = Some(authorities.context("--cacert")?);
        }
        let text = |path: &Path| path.display().to_string();
        config.auth_info.client_certificate = self.cert.as_deref().map(text);
        config.auth_info.client_key = self.key.as_deref().map(text);
        Ok(kube::Client::try_from(config)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_that_answers_is_taken_and_the_last_refusal_told() {
        let named = |texts: &[&str]| Endpoints {
            named: texts.iter().map(|text| (*text).to_owned()).collect(),
            ..Endpoints::default()
        };
        let asked = async |texts: &[&str]| {
            let ask = async |url: &Url| match url.address.as_str() {
                "b:1" => Ok(url.to_string()),
                _ => bail!("nobody is there"),
            };
            named(texts).first(ask).await.map_err(|error| format!("{error:#}"))
        };
        assert_eq!(asked(&["a:1", "http://b:1/", "c:1"]).await.unwrap(), "http://b:1");
        assert_eq!(asked(&["a:1", "c:1"]).await.unwrap_err(), "http://c:1 does not answer: nobody is there");
        assert_eq!(asked(&["https://b:1"]).await.unwrap_err(), "--endpoints: https:// needs --cacert");
        let safe = Endpoints { cacert: Some("ca".into()), ..named(&["b:1"]) };
        assert_eq!(safe.urls().unwrap()[0].to_string(), "https://b:1");
    }
}
