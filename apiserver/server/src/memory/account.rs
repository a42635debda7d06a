//! What one request holds of the budget.

use std::sync::Arc;
use std::time::Duration;

use http::header::CONTENT_LENGTH;
use http::request::Parts;
use http::{HeaderMap, Method, Uri, Version};
use parking_lot::Mutex;
use quorate_api::route::RequestInfo;
use quorate_api::status::Status;
use quorate_apiserver_pki::identity::{ANONYMOUS, Identity};
use quorate_apiserver_storage::Stored;

use super::footprint::Arrival;
use super::offload::HEAVY_BYTES;
use super::weight::{self, COPIES};
use super::{Budget, Charge, Limit, Payer, Rank, Tier, is_system};

/// What is taken of a request's body before it is read, as upstream.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 256 << 10;

/// How long a request waits for memory: less than nodes wait for an answer.
pub(crate) const WAIT: Duration = Duration::from_secs(4);
/// The tasks and the state of a request, with room for a body, an object and a response of [`SMALL_BYTES`].
const REQUEST_BYTES: usize = 16 << 10;
const SMALL_BYTES: usize = 4 << 10;
/// An entry of a header map, beside its text.
const HEADER_BYTES: usize = 96;
/// A URI is copied a few times, and its selectors are parsed.
const URI_RATIO: usize = 16;

/// What a request's head takes, and what HTTP/2 accepts of its body before anybody reads it.
pub(crate) fn head_bytes(method: &Method, uri: &Uri, version: Version, headers: &HeaderMap) -> usize {
    let fields: usize = headers.iter().map(|(name, value)| HEADER_BYTES + name.as_str().len() + value.len()).sum();
    let window = STREAM_WINDOW_BYTES as usize;
    let unread = match announced(headers) {
        _ if version != Version::HTTP_2 => 0,
        Some(length) => length.min(window),
        None if matches!(*method, Method::GET | Method::HEAD | Method::DELETE) => 0,
        None => window,
    };
    fields + unread + URI_RATIO * uri.path_and_query().map_or(0, |target| target.as_str().len())
}

fn announced(headers: &HeaderMap) -> Option<usize> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Clones are the same account. Its buffers are released with the last clone, which the last frame of the response holds.
#[derive(Clone, Debug)]
pub(crate) struct Account(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    budget: Arc<Budget>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The connection pays for the request until its user does.
    arrival: Option<Arc<Arrival>>,
    rank: Rank,
    is_system: bool,
    /// Of `buffers`, what is kept to the end.
    base: usize,
    buffers: Charge,
    work: Charge,
    /// Of `work`, what the request's body needs.
    body_work: usize,
}

impl Account {
    /// Holds nothing until it is opened.
    pub(crate) fn new(budget: &Arc<Budget>, arrival: Option<Arc<Arrival>>) -> Self {
        let payer = Payer { tenant: 0, tier: Tier::Shared };
        let (buffers, work) = (budget.buffers.empty(payer), budget.work.empty(payer));
        let state = State { arrival, rank: Rank::Ordinary, is_system: false, base: 0, buffers, work, body_work: 0 };
        Self(Arc::new(Shared { budget: Arc::clone(budget), state: Mutex::new(state) }))
    }

    /// Charges the request to its user. It does not wait, since to wait is to hold its head.
    pub(crate) fn open(&self, identity: &Identity, info: &RequestInfo, parts: &Parts) -> Result<(), Status> {
        let (budget, rank) = (&self.0.budget, Rank::of(identity, info));
        let payer = budget.payer(identity, rank);
        // Load balancers share the anonymous user with every other client. Their connections pay, and can be closed.
        let base = match rank {
            Rank::Probe if identity.user == ANONYMOUS => 0,
            _ => REQUEST_BYTES + head_bytes(&parts.method, &parts.uri, parts.version, &parts.headers),
        };
        let mut buffers = budget.buffers.empty(payer);
        if !buffers.try_resize(base, Tier::Shared) {
            return Err(budget.refuse(Limit::Buffers));
        }
        let mut state = self.0.state.lock();
        let arrival = state.arrival.take().filter(|_| identity.user == ANONYMOUS);
        let (is_system, work) = (is_system(identity), budget.work.empty(payer));
        *state = State { arrival, rank, is_system, base, buffers, work, body_work: 0 };
        Ok(())
    }

    fn payer(&self) -> Payer {
        self.0.state.lock().buffers.payer()
    }

    // === buffers ===

    /// Waits for a charge of its own, for bytes that are about to be made.
    pub(crate) async fn buffer(&self, bytes: usize, limit: Duration) -> Result<Charge, Status> {
        let budget = &self.0.budget;
        budget.buffers.wait(self.payer(), bytes, 0, limit).await.ok_or_else(|| budget.refuse(Limit::Buffers))
    }

    /// The same if it fits at once.
    pub(crate) fn try_buffer(&self, bytes: usize) -> Option<Charge> {
        let mut charge = self.force_buffer(0);
        charge.try_resize(bytes, Tier::Shared).then_some(charge)
    }

    /// The same for what a request can do without: it gets nothing of the last two fifths of the pool.
    pub(crate) fn try_spare_buffer(&self, bytes: usize) -> Option<Charge> {
        let pool = &self.0.budget.buffers;
        if pool.used() + bytes <= pool.largest { self.try_buffer(bytes) } else { None }
    }

    /// The same for bytes that exist and must be sent. They count against the user's next requests.
    pub(crate) fn force_buffer(&self, bytes: usize) -> Charge {
        let mut charge = self.0.budget.buffers.empty(self.payer());
        charge.resize(bytes);
        charge
    }

    /// Waits until the account covers a body of the length that it announces, or of `received` bytes.
    pub(crate) async fn cover_body(&self, headers: &HeaderMap, received: usize) -> Result<(), Status> {
        let bytes = announced(headers).unwrap_or(0).clamp(received, received.max(quorate_api::codec::MAX_BODY_BYTES));
        let missing = {
            let state = self.0.state.lock();
            (state.base + bytes).saturating_sub(state.buffers.bytes())
        };
        if bytes > SMALL_BYTES && missing > 0 {
            let charge = self.buffer(missing, WAIT).await?;
            self.0.state.lock().buffers.absorb(charge);
        }
        Ok(())
    }

    /// Covers bytes that were just read or made, or refuses so that they are dropped.
    pub(crate) fn cover(&self, bytes: usize) -> Result<(), Status> {
        let mut state = self.0.state.lock();
        let wanted = (state.base + bytes).min(self.0.budget.buffers.largest);
        if bytes <= SMALL_BYTES || wanted <= state.buffers.bytes() || state.buffers.try_resize(wanted, Tier::Shared) {
            return Ok(());
        }
        Err(self.0.budget.refuse(Limit::Buffers))
    }

    /// The request's work is over: from now on it holds a response of `bytes`.
    pub(crate) fn settle(&self, bytes: usize) {
        let mut state = self.0.state.lock();
        let held = state.base + if bytes > SMALL_BYTES { bytes } else { 0 };
        state.buffers.resize(held);
        state.work.resize(0);
    }

    // === work ===

    /// Waits for a charge of its own, for one step of a list or a watch.
    pub(crate) async fn work(&self, bytes: usize, limit: Duration) -> Result<Charge, Status> {
        let budget = &self.0.budget;
        budget.work.wait(self.payer(), bytes, 0, limit).await.ok_or_else(|| budget.refuse(Limit::Work))
    }

    pub(crate) fn work_bytes(&self) -> usize {
        self.0.state.lock().work.bytes()
    }

    async fn raise_work(&self, level: usize) -> Result<(), Status> {
        let (budget, held) = (&self.0.budget, self.work_bytes());
        if level > held {
            let charge = budget.work.wait(self.payer(), level - held, held, WAIT).await;
            let charge = charge.ok_or_else(|| budget.refuse(Limit::Work))?;
            self.0.state.lock().work.absorb(charge);
            if level >= HEAVY_BYTES {
                // The next poll is offloaded.
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// Waits until the body may be decoded.
    pub(crate) async fn will_decode(&self, headers: &HeaderMap, body: &[u8]) -> Result<(), Status> {
        if body.is_empty() {
            return Ok(());
        }
        let level = match weight::worst_case(headers, body) {
            Some(level) => level,
            None => COPIES * self.decodable(weight::of_json(body))?,
        };
        self.raise_work(level).await
    }

    /// The body was decoded to a tree of this weight.
    pub(crate) fn decoded(&self, tree: usize) -> Result<(), Status> {
        let level = COPIES * self.decodable(tree)?;
        let mut state = self.0.state.lock();
        state.body_work = level;
        let fits = state.work.try_resize(level.min(self.0.budget.work.largest), Tier::Shared);
        if fits { Ok(()) } else { Err(self.0.budget.refuse(Limit::Work)) }
    }

    /// Nodes, controllers and administrators must be able to write back whatever is stored.
    fn decodable(&self, tree: usize) -> Result<usize, Status> {
        let state = self.0.state.lock();
        let is_trusted = state.is_system || state.rank == Rank::Administrator;
        if is_trusted || tree <= 2 * self.largest_tree() { Ok(tree) } else { Err(self.too_heavy(tree)) }
    }

    /// Waits until a stored object may be decoded, `copies` times. However large it is, its turn can come.
    pub(crate) async fn will_open(&self, stored: &Stored, copies: usize) -> Result<(), Status> {
        if stored.value().len() <= SMALL_BYTES {
            return Ok(());
        }
        self.cover(2 * stored.value().len())?;
        let level = self.0.state.lock().body_work + copies * weight::of_json(stored.body());
        self.raise_work(level).await
    }

    /// Defaulting, a patch or admission has made a tree of this weight. It exists, so it cannot wait.
    pub(crate) fn grown(&self, tree: usize) -> Result<(), Status> {
        let (level, mut state) = ((COPIES * tree).min(self.0.budget.work.largest), self.0.state.lock());
        if level <= state.work.bytes() || state.work.try_resize(level, Tier::Shared) {
            return Ok(());
        }
        Err(self.0.budget.refuse(Limit::Work))
    }

    /// The heaviest object whose writes the budget covers.
    pub(crate) fn largest_tree(&self) -> usize {
        self.0.budget.work.largest / COPIES
    }

    pub(crate) fn is_system(&self) -> bool {
        self.0.state.lock().is_system
    }

    pub(crate) fn is_administrator(&self) -> bool {
        self.0.state.lock().rank == Rank::Administrator
    }

    pub(crate) fn too_heavy(&self, tree: usize) -> Status {
        Status::too_large(&format!(
            "the object has too many parts: decoded it takes {} MiB, and this member's memory allows {} MiB; split the \
             object, or give the members more memory",
            tree.div_ceil(1 << 20),
            self.largest_tree() >> 20,
        ))
    }

    pub(crate) fn refuse(&self) -> Status {
        self.0.budget.refuse(Limit::Buffers)
    }
}
