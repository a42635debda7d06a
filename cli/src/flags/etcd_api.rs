//! Where a member of the control plane serves etcd's API.

use std::path::PathBuf;

use clap::Args;
use quorate_raft_store_server::{ClientTls, Listening, Url};

const LISTEN: &str = "--etcd-listen";

#[derive(Debug, Clone, Args)]
#[expect(clippy::struct_field_names, reason = "they stand among the flags of the API server")]
pub(crate) struct EtcdFlags {
    /// Also serve etcd's API, on a separate key space; in plain text only on loopback. A witness serves only health,
    /// metrics and status there.
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub etcd_listen: Vec<String>,
    /// The URL advertised to clients of etcd's API [default: --etcd-listen].
    #[arg(long, value_name = "URL", value_delimiter = ',', requires = "etcd_listen")]
    pub etcd_advertise: Vec<String>,
    /// The serving certificate of etcd's API. TLS files are reloaded for each connection.
    #[arg(long, value_name = "FILE", requires = "etcd_key_file")]
    pub etcd_cert_file: Option<PathBuf>,
    /// The key of --etcd-cert-file.
    #[arg(long, value_name = "FILE", requires = "etcd_cert_file")]
    pub etcd_key_file: Option<PathBuf>,
    /// The CAs for clients of etcd's API; a client certificate is then required.
    #[arg(long, value_name = "FILE", requires = "etcd_cert_file")]
    pub etcd_trusted_ca_file: Option<PathBuf>,
}

impl EtcdFlags {
    pub(crate) fn advertised(&self) -> Vec<String> {
        if self.etcd_advertise.is_empty() { self.etcd_listen.clone() } else { self.etcd_advertise.clone() }
    }

    /// Nothing is served yet.
    pub(crate) async fn bind(&self) -> anyhow::Result<Vec<Listening>> {
        let tls = ClientTls {
            cert_file: self.etcd_cert_file.clone(),
            key_file: self.etcd_key_file.clone(),
            trusted_ca_file: self.etcd_trusted_ca_file.clone(),
            client_cert_auth: self.etcd_trusted_ca_file.is_some(),
        };
        for url in &self.etcd_advertise {
            Url::parse("--etcd-advertise", url)?;
        }
        let mut bound = Vec::new();
        for url in &self.etcd_listen {
            bound.push(Listening::on(LISTEN, &Url::parse(LISTEN, url)?, &tls).await?);
        }
        Ok(bound)
    }
}
