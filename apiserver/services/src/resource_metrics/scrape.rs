//! Fetches usage from nodes on demand. Requests that need the same node share one scrape, also a failed one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http::header::HOST;
use http_body_util::{BodyExt, Empty, Limited};
use parking_lot::Mutex;
use quorate_apiserver_outbound::nodes::{Endpoint, Transport, Trust};
use quorate_apiserver_pki::identity::API_SERVER;
use quorate_apiserver_registry::display::has_true_condition;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_storage::Home;
use quorate_env::clock::Instant;
use quorate_raft_store::Consistency;

use super::exposition;
use super::usage::{LONGEST_WINDOW, NodeUsage, SHORTEST_WINDOW};

/// For this long, a scrape answers further requests.
const FRESH_FOR: Duration = Duration::from_secs(5);
const SCRAPE_LIMIT: Duration = Duration::from_secs(4);
/// A node with a thousand containers sends less than a tenth of this.
const BODY_BYTES_MAX: usize = 8 << 20;

#[derive(Debug, Default)]
pub(super) struct Scraper(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    /// Each with the time at which a request last needed it.
    nodes: BTreeMap<String, (Instant, Arc<tokio::sync::Mutex<Scraped>>)>,
    next_sweep: Option<Instant>,
}

#[derive(Debug, Default)]
struct Scraped {
    at: Option<Instant>,
    usage: Arc<NodeUsage>,
    error: Option<String>,
}

impl Scraper {
    pub(super) async fn usage(&self, server: &Server, node: &str) -> Result<Arc<NodeUsage>, String> {
        let clock = &server.env().clock;
        let entry = self.entry(node, clock.now());
        let mut scraped = entry.lock().await;
        if scraped.at.is_none_or(|at| at + FRESH_FOR <= clock.now()) {
            scraped.refresh(server, node).await;
            if scraped.error.is_none() && scraped.usage.lacks_rate() {
                clock.sleep(SHORTEST_WINDOW).await;
                scraped.refresh(server, node).await;
            }
            scraped.at = Some(clock.now());
        }
        scraped.error.clone().map_or_else(|| Ok(Arc::clone(&scraped.usage)), Err)
    }

    /// Also forgets the nodes whose samples are too old to be of use.
    fn entry(&self, node: &str, now: Instant) -> Arc<tokio::sync::Mutex<Scraped>> {
        let mut known = self.0.lock();
        if known.next_sweep.is_none_or(|due| due <= now) {
            known.nodes.retain(|_, (needed, _)| *needed + LONGEST_WINDOW > now);
            known.next_sweep = Some(now + LONGEST_WINDOW);
        }
        let (needed, scraped) = known.nodes.entry(node.to_owned()).or_insert_with(|| (now, Arc::default()));
        *needed = now;
        Arc::clone(scraped)
    }
}

impl Scraped {
    async fn refresh(&mut self, server: &Server, node: &str) {
        let clock = &server.env().clock;
        let text = clock.timeout(SCRAPE_LIMIT, fetch(server, node)).await;
        match text.unwrap_or_else(|_elapsed| Err(format!("it did not answer within {} s", SCRAPE_LIMIT.as_secs()))) {
            Ok(text) => {
                let samples =
                    exposition::parse(&String::from_utf8_lossy(&text), clock.wall().as_duration().unsigned_abs());
                (self.usage, self.error) = (Arc::new(self.usage.advanced(samples)), None);
            }
            Err(why) => self.error = Some(why),
        }
    }
}

async fn fetch(server: &Server, name: &str) -> Result<Bytes, String> {
    let stored = server.storage().get(&Home::new("", "nodes"), "", name, Consistency::Local).await;
    let stored = stored.map_err(|status| status.to_string())?.ok_or("it does not exist")?;
    let node = stored.object().map_err(|error| error.to_string())?;
    if !has_true_condition(&node, "/status/conditions", "Ready") {
        return Err("it is not Ready".to_owned());
    }
    let endpoint = Endpoint::of(&node).map_err(|error| error.to_string())?;
    let request = Request::get("/metrics/resource").header(HOST, endpoint.address().to_string());
    let request = request.body(Empty::<Bytes>::new()).map_err(|error| error.to_string())?;
    let answer = server.nodes().send(API_SERVER, &endpoint, request, Transport::Tls(Trust::Verified)).await;
    let answer = answer.map_err(|error| error.to_string())?;
    if !answer.response.status().is_success() {
        return Err(server.nodes().refusal(answer).await.to_string());
    }
    let body = Limited::new(answer.response.into_body(), BODY_BYTES_MAX).collect().await;
    Ok(body.map_err(|error| error.to_string())?.to_bytes())
}
