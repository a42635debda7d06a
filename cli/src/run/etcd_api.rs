//! etcd's API of a control plane's member, on a port of its own: keys apart from all that the API server keeps.

use quorate_api::quorate::routes::STATUS_PATH;
use quorate_apiserver_services::join;
use quorate_env::{Env, Scope};
use quorate_raft_store::Store;
use quorate_raft_store::etcd::{Etcd, Options};
use quorate_raft_store_server::{self as store_server, Listening, StatusRoute};

use crate::process::shutdown;
use crate::run::control_plane::report_unfinished;

pub(crate) const STATUS: StatusRoute = StatusRoute { path: STATUS_PATH, answer: join::store_answer };

/// What is served, while it is.
pub(crate) struct EtcdApi {
    /// Each belongs to a client, and so does its failure.
    streams: Scope,
    serving: Scope,
}

impl EtcdApi {
    pub(crate) fn serve(listening: Vec<Listening>, store: &Store, env: &Env) -> anyhow::Result<Self> {
        let api = Self { streams: Scope::root("etcd"), serving: Scope::root("etcd-serving") };
        if listening.is_empty() {
            return Ok(api);
        }
        let options = Options { shares_history: true, ..Options::default() };
        let etcd = Etcd::new(store.clone(), options, env.random.clone(), api.streams.clone());
        let front = store_server::full_front(&etcd, store, None, STATUS, &env.clock)?;
        for listening in listening {
            let serve = store_server::serve(listening, front.clone(), env.clock.clone(), api.serving.clone());
            api.serving.spawn_lasting("listener", serve);
        }
        Ok(api)
    }

    /// Resolves when a listener has failed.
    pub(crate) async fn failed(&self) -> String {
        self.serving.failed().await
    }

    /// Streams end, requests in flight finish.
    pub(crate) async fn stop(&self) {
        report_unfinished(self.streams.close(shutdown::DRAIN).await);
        report_unfinished(self.serving.close(shutdown::DRAIN).await);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_env::Clock;
    use quorate_operations::status;
    use quorate_raft_store::Config;
    use quorate_raft_store_server::{ClientTls, Url, plain_front, serve};
    use tokio::sync::watch;

    use super::*;
    use crate::flags::endpoints::Endpoints;

    #[tokio::test]
    async fn a_store_alone_serves_its_status_on_its_endpoint() {
        let (serving, clock) = (Scope::root("serving"), Clock::real());
        let config = Config { client_urls: vec!["http://a:1".to_owned()], ..Config::in_memory("a") };
        let store = Store::open(config, Env::real(), Scope::root("test")).await.unwrap();
        let url = Url { is_tls: false, address: "127.0.0.1:0".to_owned() };
        let tls = ClientTls::default();
        let listening = Listening::on("--listen", &url, &tls).await.unwrap();
        let endpoint = listening.local_addr().unwrap().to_string();
        let serve = serve(
            listening,
            plain_front(watch::channel(Some(store.clone())).1, None, STATUS),
            clock.clone(),
            serving.clone(),
        );
        serving.spawn_lasting("listener", serve);
        let endpoints = Endpoints { named: vec![endpoint], ..Endpoints::default() };
        let answer = endpoints.first(async |url| status::ask_member(&endpoints.client(url)?, &clock).await).await;
        let expected = "MEMBER   ZONE   STATE    LAST SEEN   API          PEER\n\
                        a               leader   now         http://a:1\n";
        assert_eq!(status::members(&answer.unwrap()), expected);
        serving.close(Duration::from_secs(5)).await;
        store.close().await;
    }
}
