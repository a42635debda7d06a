//! The relay: questions about other domains go on to other resolvers as they came.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Message, ResponseCode};
use parking_lot::Mutex;
use quorate_env::Env;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::Semaphore;

/// Questions under way to other resolvers; further ones are refused with SERVFAIL.
pub const MAX_RELAYED: usize = 1024;
/// How long one resolver has to answer.
pub const ANSWER_DEADLINE: Duration = Duration::from_secs(2);
/// Times that the list of resolvers is gone through.
const ROUNDS: usize = 2;
/// Resolvers that are asked; a resolver library knows no more either.
const MAX_UPSTREAMS: usize = 3;
const MACHINE_CONFIGURATION: &str = "/etc/resolv.conf";
const REREAD_EVERY: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum UpstreamError {
    #[error("no other resolver is known")]
    None,
    #[error("{MAX_RELAYED} questions are under way already")]
    Busy,
    #[error("resolver {resolver} cannot be asked")]
    Ask { resolver: SocketAddr, source: std::io::Error },
    #[error("resolver {resolver} did not answer")]
    Silent { resolver: SocketAddr, source: quorate_env::clock::Elapsed },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Udp,
    Tcp,
}

#[derive(Debug)]
pub struct Upstream {
    /// One that has answered in the place of a dead one comes first.
    resolvers: Arc<Mutex<Vec<SocketAddr>>>,
    places: Semaphore,
    env: Env,
}

/// The resolvers of the machine, without ourselves.
pub async fn of_machine(own: Ipv4Addr) -> Vec<SocketAddr> {
    of_machine_without(own.into()).await
}

pub(super) async fn of_machine_without(own: IpAddr) -> Vec<SocketAddr> {
    match tokio::fs::read_to_string(MACHINE_CONFIGURATION).await {
        Ok(text) => name_servers(&text, own),
        Err(error) => {
            tracing::warn!(%error, file = MACHINE_CONFIGURATION, "names of other domains cannot be resolved");
            Vec::new()
        }
    }
}

fn name_servers(text: &str, own: IpAddr) -> Vec<SocketAddr> {
    text.lines()
        .filter_map(|line| line.trim().strip_prefix("nameserver"))
        .filter_map(|rest| name_server(rest.split_whitespace().next()?))
        .filter(|address| address.ip() != own)
        .take(MAX_UPSTREAMS)
        .collect()
}

/// A link-local address, as routers advertise them, is followed by `%` and its interface.
fn name_server(word: &str) -> Option<SocketAddr> {
    let Some((address, zone)) = word.split_once('%') else {
        return Some(SocketAddr::new(word.parse().ok()?, super::PORT));
    };
    let index = zone.parse().ok().or_else(|| nix::net::if_::if_nametoindex(zone).ok())?;
    Some(std::net::SocketAddrV6::new(address.parse().ok()?, super::PORT, 0, index).into())
}

impl Upstream {
    pub fn new(resolvers: Vec<SocketAddr>, env: Env) -> Self {
        Self { resolvers: Arc::new(Mutex::new(resolvers)), places: Semaphore::new(MAX_RELAYED), env }
    }

    pub(super) fn random(&self) -> &quorate_env::Random {
        &self.env.random
    }

    /// Follows the machine's resolvers, which DHCP and VPN clients change. Never returns.
    pub(super) fn follow_machine(&self, own: IpAddr) -> impl Future<Output = ()> + use<> {
        let (resolvers, clock) = (Arc::clone(&self.resolvers), self.env.clock.clone());
        let mut known = resolvers.lock().clone();
        async move {
            loop {
                clock.sleep(REREAD_EVERY).await;
                let found =
                    name_servers(&tokio::fs::read_to_string(MACHINE_CONFIGURATION).await.unwrap_or_default(), own);
                if found != known && !found.is_empty() {
                    tracing::info!(resolvers = ?found, "the machine's resolvers have changed");
                    resolvers.lock().clone_from(&found);
                    known = found;
                }
            }
        }
    }

    /// Send on `question` (a whole message), and return the first answer. As with glibc, a resolver that fails or refuses
    /// yields to the next.
    pub async fn relay(&self, question: &[u8], transport: Transport) -> Result<Message, UpstreamError> {
        let _place = self.places.try_acquire().map_err(|_full| UpstreamError::Busy)?;
        let (mut failure, mut refusal, resolvers) = (UpstreamError::None, None, self.resolvers.lock().clone());
        for (turn, resolver) in resolvers.iter().cycle().take(resolvers.len() * ROUNDS).enumerate() {
            if turn == resolvers.len() && refusal.is_some() {
                break;
            }
            let asked = async {
                match transport {
                    Transport::Udp => self.over_udp(*resolver, question).await,
                    Transport::Tcp => over_tcp(*resolver, question).await,
                }
            };
            failure = match self.env.clock.timeout(ANSWER_DEADLINE, asked).await {
                Ok(Ok(answer))
                    if matches!(answer.metadata.response_code, ResponseCode::ServFail | ResponseCode::Refused) =>
                {
                    refusal = Some(answer);
                    continue;
                }
                Ok(Ok(answer)) => {
                    // Only one that is dead loses its place: the order may matter, as with a company's resolver.
                    if !matches!(failure, UpstreamError::None) {
                        self.resolvers.lock().sort_by_key(|other| other != resolver);
                    }
                    return Ok(answer);
                }
                Ok(Err(source)) => UpstreamError::Ask { resolver: *resolver, source },
                Err(source) => UpstreamError::Silent { resolver: *resolver, source },
            };
        }
        refusal.ok_or(failure)
    }

    async fn over_udp(&self, resolver: SocketAddr, question: &[u8]) -> std::io::Result<Message> {
        let any: IpAddr =
            if resolver.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { std::net::Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0)).await?;
        socket.connect(resolver).await?;
        // An id of our own: that of the client is known to whoever sees the client's packets.
        let mut sent = question.to_vec();
        let [high, low, ..] = self.env.random.u64().to_be_bytes();
        if let Some(id) = sent.get_mut(..2) {
            id.copy_from_slice(&[high, low]);
        }
        socket.send(&sent).await?;
        let mut buffer = vec![0; usize::from(u16::MAX)];
        loop {
            let length = socket.recv(&mut buffer).await?;
            // Forged and late answers are passed over; the deadline ends the wait.
            if let Some(answer) = buffer.get(..length).and_then(|bytes| matching(bytes, &sent)) {
                return Ok(answer);
            }
        }
    }
}

fn matching(answer: &[u8], question: &[u8]) -> Option<Message> {
    if answer.get(..2)? != question.get(..2)? {
        return None;
    }
    let answer = Message::from_vec(answer).ok()?;
    let question = Message::from_vec(question).ok()?;
    (answer.queries == question.queries).then_some(answer)
}

async fn over_tcp(resolver: SocketAddr, question: &[u8]) -> std::io::Result<Message> {
    let mut stream = TcpStream::connect(resolver).await?;
    let length = u16::try_from(question.len()).map_err(std::io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), question].concat()).await?;
    let length = stream.read_u16().await?;
    let mut answer = vec![0; usize::from(length)];
    stream.read_exact(&mut answer).await?;
    matching(&answer, question).ok_or_else(|| std::io::Error::other("the answer does not belong to the question"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_local_resolver_keeps_its_interface() {
        assert_eq!(["fe80::1%lo", "fe80::1%1"].map(name_server), ["[fe80::1%1]:53".parse().ok(); 2]);
    }

    /// Answers every question with `code`.
    async fn resolver(code: ResponseCode, scope: &quorate_env::Scope) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        scope.spawn_until_cancelled("resolver", async move {
            let mut buffer = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
                let mut answer = Message::from_vec(&buffer[..length]).unwrap();
                answer.metadata.response_code = code;
                socket.send_to(&answer.to_vec().unwrap(), client).await.unwrap();
            }
        });
        address
    }

    #[tokio::test]
    async fn a_failing_resolver_is_passed_over_and_a_dead_one_loses_its_place() {
        let scope = quorate_env::Scope::root("test");
        let (failing, good) =
            (resolver(ResponseCode::ServFail, &scope).await, resolver(ResponseCode::NXDomain, &scope).await);
        let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let dead = silent.local_addr().unwrap();
        for (resolvers, code, first) in [
            (vec![failing], ResponseCode::ServFail, failing),
            (vec![failing, good], ResponseCode::NXDomain, failing),
            (vec![dead, good], ResponseCode::NXDomain, good),
        ] {
            let upstream = Upstream::new(resolvers, Env::real());
            let answer = upstream.relay(&Message::query().to_vec().unwrap(), Transport::Udp).await.unwrap();
            assert_eq!((answer.metadata.response_code, upstream.resolvers.lock()[0]), (code, first));
        }
    }

    #[test]
    fn resolvers_are_read_without_ourselves() {
        let text = "# made by hand\nsearch example.org\nnameserver 10.96.0.10\n  nameserver 192.0.2.53 # first\nnameserver 2001:db8::53\nnameserver nonsense\n";
        let found: Vec<String> = name_servers(text, [10, 96, 0, 10].into()).iter().map(SocketAddr::to_string).collect();
        assert_eq!(found, ["192.0.2.53:53", "[2001:db8::53]:53"]);
    }
}
