//! Between the DNS protocol and the zone: headers, sizes, and who answers what.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

use hickory_proto::op::{Edns, Message, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use hickory_server::net::NetError;
use hickory_server::net::runtime::Time;
use hickory_server::net::xfer::Protocol;
use hickory_server::server::{Request, RequestHandler, ResponseHandler, ResponseInfo};
use hickory_server::zone_handler::MessageResponseBuilder;
use parking_lot::Mutex;
use quorate_env::Random;

use super::upstream::{Transport, Upstream};
use super::zone::{Answer, Zone};
use crate::catalog::SharedCatalog;

/// Largest answer over UDP to a client that allows large ones: fits unfragmented nearly everywhere.
pub const MAX_UDP_PAYLOAD: u16 = 1232;
/// A client that does not say takes this much.
const MIN_UDP_PAYLOAD: u16 = 512;
/// Names followed from one ExternalName service to the next.
const MAX_ALIASES: usize = 8;
/// One pod must not take all the places for relayed questions.
const MAX_RELAYED_PER_CLIENT: usize = 256;

#[derive(Debug)]
pub struct Handler {
    zone: Zone,
    catalog: SharedCatalog,
    upstream: Upstream,
    /// Each request under way holds a reference to its client's entry.
    clients: Mutex<BTreeMap<IpAddr, Arc<()>>>,
}

/// What is sent, apart from the question.
#[derive(Debug, Default)]
struct Reply {
    code: ResponseCode,
    authoritative: bool,
    truncated: bool,
    answers: Vec<Record>,
    authorities: Vec<Record>,
    additionals: Vec<Record>,
}

impl Reply {
    fn failure(code: ResponseCode) -> Self {
        Self { code, ..Self::default() }
    }
}

impl From<Message> for Reply {
    fn from(message: Message) -> Self {
        Self {
            code: message.metadata.response_code,
            authoritative: message.metadata.authoritative,
            truncated: message.metadata.truncation,
            answers: message.answers,
            authorities: message.authorities,
            additionals: message.additionals,
        }
    }
}

impl Handler {
    pub fn new(zone: Zone, catalog: SharedCatalog, upstream: Upstream) -> Self {
        Self { zone, catalog, upstream, clients: Mutex::default() }
    }

    /// `None` if the client has too many requests under way.
    fn admit(&self, client: IpAddr) -> Option<Arc<()>> {
        let mut clients = self.clients.lock();
        clients.retain(|_, requests| Arc::strong_count(requests) > 1);
        let requests = clients.entry(client).or_default();
        (Arc::strong_count(requests) <= MAX_RELAYED_PER_CLIENT).then(|| Arc::clone(requests))
    }

    async fn reply(&self, request: &Request) -> Reply {
        if request.metadata.op_code != OpCode::Query || request.metadata.message_type != MessageType::Query {
            return Reply::failure(ResponseCode::NotImp);
        }
        let Ok(info) = request.request_info() else { return Reply::failure(ResponseCode::FormErr) };
        let query = info.query.original();
        let transport = match request.protocol() {
            Protocol::Udp => Transport::Udp,
            _ => Transport::Tcp,
        };
        // Only relayed questions stay under way.
        let Some(_counted) = self.admit(request.src().ip()) else { return Reply::failure(ResponseCode::ServFail) };
        match self.own(query.name(), query.query_type()) {
            Answer::NotOurs => self.relayed(request.as_slice(), transport).await,
            Answer::NotKnownYet => Reply::failure(ResponseCode::ServFail),
            Answer::NoSuchName => self.negative(query.name(), ResponseCode::NXDomain),
            Answer::Records { answers, .. } if answers.is_empty() => self.negative(query.name(), ResponseCode::NoError),
            Answer::Records { answers, additionals } => {
                let mut answers = self.follow_aliases(answers, query.query_type(), transport).await;
                shuffle(&mut answers, self.upstream.random());
                Reply { authoritative: true, answers, additionals, ..Reply::default() }
            }
        }
    }

    fn own(&self, name: &Name, kind: RecordType) -> Answer {
        self.zone.lookup(&self.catalog.read(), name, kind)
    }

    fn negative(&self, name: &Name, code: ResponseCode) -> Reply {
        Reply { code, authoritative: true, authorities: vec![self.zone.soa_for(name)], ..Reply::default() }
    }

    async fn relayed(&self, question: &[u8], transport: Transport) -> Reply {
        match self.upstream.relay(question, transport).await {
            Ok(message) => message.into(),
            Err(error) => {
                tracing::debug!(%error, "a question could not be relayed");
                Reply::failure(ResponseCode::ServFail)
            }
        }
    }

    /// Resolver libraries do not follow an alias themselves: the answer must hold the addresses too.
    async fn follow_aliases(&self, mut answers: Vec<Record>, kind: RecordType, transport: Transport) -> Vec<Record> {
        if !matches!(kind, RecordType::A | RecordType::AAAA) {
            return answers;
        }
        for _ in 0..MAX_ALIASES {
            let Some(RData::CNAME(target)) = answers.last().map(|record| &record.data) else { break };
            let target = target.0.clone();
            match self.own(&target, kind) {
                Answer::Records { answers: more, .. } if !more.is_empty() => answers.extend(more),
                Answer::NotOurs => {
                    answers.extend(self.ask_upstream(target, kind, transport).await);
                    break;
                }
                Answer::Records { .. } | Answer::NoSuchName | Answer::NotKnownYet => break,
            }
        }
        answers
    }

    async fn ask_upstream(&self, name: Name, kind: RecordType, transport: Transport) -> Vec<Record> {
        let mut question = Message::query();
        question.metadata.recursion_desired = true;
        question.add_query(Query::query(name, kind));
        match question.to_vec() {
            Ok(bytes) => self.relayed(&bytes, transport).await.answers,
            Err(error) => {
                tracing::debug!(%error, "an alias leads to a name that cannot be asked for");
                Vec::new()
            }
        }
    }

    async fn respond<R: ResponseHandler>(&self, request: &Request, mut client: R) -> Result<ResponseInfo, NetError> {
        let reply = self.reply(request).await;
        let mut metadata = Metadata::response_from_request(&request.metadata);
        metadata.response_code = reply.code;
        metadata.authoritative = reply.authoritative;
        metadata.truncation = reply.truncated;
        metadata.recursion_available = true;
        let edns = request.edns.as_ref().map(|theirs| {
            let mut ours = Edns::new();
            ours.set_max_payload(theirs.max_payload().clamp(MIN_UDP_PAYLOAD, MAX_UDP_PAYLOAD));
            ours
        });
        let response = MessageResponseBuilder::new(&request.queries, edns.as_ref()).build(
            metadata,
            &reply.answers,
            &reply.authorities,
            [],
            &reply.additionals,
        );
        client.send_response(response).await
    }
}

/// Most clients take the first address, so the order spreads them over a headless Service's pods. Aliases stay in front.
fn shuffle(answers: &mut [Record], random: &Random) {
    let aliases = answers.iter().rposition(|record| matches!(record.data, RData::CNAME(_))).map_or(0, |last| last + 1);
    answers[aliases..].sort_by_cached_key(|_| random.u64());
}

impl RequestHandler for Handler {
    fn handle_request<'handler, 'request, 'answer, R, T>(
        &'handler self,
        request: &'request Request,
        client: R,
    ) -> Pin<Box<dyn Future<Output = ResponseInfo> + Send + 'answer>>
    where
        R: ResponseHandler + 'answer,
        T: Time + 'answer,
        'handler: 'answer,
        'request: 'answer,
        Self: 'answer,
    {
        Box::pin(async move {
            self.respond(request, client).await.unwrap_or_else(|error| {
                tracing::debug!(%error, "an answer could not be sent");
                unanswered(request)
            })
        })
    }
}

/// For the server's own log only.
fn unanswered(request: &Request) -> ResponseInfo {
    let mut metadata = Metadata::response_from_request(&request.metadata);
    metadata.response_code = ResponseCode::ServFail;
    hickory_proto::op::Header { metadata, counts: hickory_proto::op::HeaderCounts::default() }.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_comes_first_at_times_but_never_before_an_alias() {
        use hickory_proto::rr::rdata::{A, CNAME};
        let record = |data| Record::from_rdata(Name::root(), 5, data);
        let (alias, random) = (record(RData::CNAME(CNAME(Name::root()))), Random::seeded(1));
        let first = |_| {
            let mut answers = vec![alias.clone()];
            answers.extend((1..=3).map(|last| record(RData::A(A::new(10, 0, 0, last)))));
            shuffle(&mut answers, &random);
            assert_eq!(answers[0], alias);
            answers[1].data.to_string()
        };
        assert_eq!((0..30).map(first).collect::<std::collections::BTreeSet<_>>().len(), 3);
    }

    #[test]
    fn one_client_cannot_crowd_out_another() {
        let zone = Zone::new("cluster.local", [10, 96, 0, 10].into()).unwrap();
        let handler = Handler::new(zone, SharedCatalog::default(), Upstream::new(Vec::new(), quorate_env::Env::real()));
        let (greedy, other) = (IpAddr::from([10, 244, 0, 2]), IpAddr::from([10, 244, 0, 3]));
        let held: Vec<_> = std::iter::from_fn(|| handler.admit(greedy)).collect();
        assert_eq!((held.len(), handler.admit(other).is_some()), (MAX_RELAYED_PER_CLIENT, true));
        drop(held);
        assert!(handler.admit(greedy).is_some());
    }
}
