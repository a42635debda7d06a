//! What is asked of a server of etcd's API.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use prost::Message;

use crate::grpc::{Channel, Method, frame};
use crate::load::{Caller, Outcome, drive_all};
use etcdserverpb::{PutRequest, RangeRequest, RangeResponse, StatusRequest, StatusResponse};

/// The generated messages.
#[expect(clippy::pedantic, reason = "generated code")]
pub mod proto {
    pub mod etcdserverpb {
        include!(concat!(env!("OUT_DIR"), "/etcdserverpb.rs"));
    }
    pub mod mvccpb {
        include!(concat!(env!("OUT_DIR"), "/mvccpb.rs"));
    }
    pub mod authpb {
        include!(concat!(env!("OUT_DIR"), "/authpb.rs"));
    }
}
pub use proto::etcdserverpb;

pub const PUT: &str = "/etcdserverpb.KV/Put";
pub(crate) const COMPACT: &str = "/etcdserverpb.KV/Compact";
pub const RANGE: &str = "/etcdserverpb.KV/Range";
pub const WATCH: &str = "/etcdserverpb.Watch/Watch";
const STATUS: &str = "/etcdserverpb.Maintenance/Status";

const FILLING_CLIENTS: usize = 256;
/// For writing what a measurement needs beforehand.
const FILL_DEADLINE: Duration = Duration::from_secs(120);

/// The key of that number under a prefix; keys of one prefix are of one length and in order.
pub fn key(prefix: &str, number: usize) -> Bytes {
    format!("{prefix}{number:012}").into()
}

/// The range that a prefix names, which must end in a byte other than 0xff.
pub fn prefixed(prefix: &str) -> RangeRequest {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    RangeRequest { key: Bytes::copy_from_slice(prefix.as_bytes()), range_end: end.into(), ..RangeRequest::default() }
}

/// A channel to the member that leads: there a write has no further way than it must.
pub(crate) async fn open_leader(endpoints: &[String], connections: usize) -> Result<Channel> {
    for endpoint in endpoints {
        let probe = Channel::open(endpoint, 1).await?;
        let answer = probe.client(0).method(STATUS)?.call(frame(&StatusRequest::default())?).await?;
        let status = StatusResponse::decode(answer)?;
        if status.leader != 0 && status.header.is_some_and(|header| header.member_id == status.leader) {
            return Channel::open(endpoint, connections).await;
        }
    }
    bail!("none of {} leads", endpoints.join(", "))
}

/// Puts one key after another, from `next` in steps of `step`, up to `end`.
#[derive(Debug)]
pub(crate) struct Putter {
    method: Method,
    prefix: String,
    value: Bytes,
    next: usize,
    step: usize,
    end: usize,
}

impl Putter {
    /// As many as `clients`, who share the keys up to `end`.
    pub(crate) fn all(channel: &Channel, clients: usize, prefix: &str, value: &Bytes, end: usize) -> Result<Vec<Self>> {
        let one = |client: usize| {
            let method = channel.client(client).method(PUT)?;
            let (prefix, value) = (prefix.to_owned(), value.clone());
            Ok(Self { method, prefix, value, next: client, step: clients, end })
        };
        (0..clients).map(one).collect()
    }
}

impl Caller for Putter {
    async fn call(&mut self) -> Option<Result<Duration>> {
        if self.next >= self.end {
            return None;
        }
        let request =
            PutRequest { key: key(&self.prefix, self.next), value: self.value.clone(), ..PutRequest::default() };
        self.next += self.step;
        Some(timed(&mut self.method, frame(&request)).await)
    }
}

/// How long one call took, without what it answered.
#[expect(clippy::disallowed_methods, reason = "it measures real time")]
pub async fn timed(method: &mut Method, frame: Result<Bytes>) -> Result<Duration> {
    let frame = frame?;
    let started = Instant::now();
    method.call(frame).await?;
    Ok(started.elapsed())
}

/// Put the keys up to `count` under a prefix.
pub async fn fill(channel: &Channel, prefix: &str, value: &Bytes, count: usize) -> Result<()> {
    let putters = Putter::all(channel, FILLING_CLIENTS, prefix, value, count)?;
    let Outcome { latencies, first_error, .. } = drive_all(putters, FILL_DEADLINE).await?;
    let why = first_error.unwrap_or_else(|| "too slow".to_owned());
    ensure!(latencies.count() == count, "{} of {count} keys were written: {why}", latencies.count());
    Ok(())
}

/// How many keys a range has.
pub async fn count(channel: &Channel, range: RangeRequest) -> Result<usize> {
    let request = RangeRequest { count_only: true, ..range };
    let answer = channel.client(0).method(RANGE)?.call(frame(&request)?).await.context("count keys")?;
    Ok(usize::try_from(RangeResponse::decode(answer)?.count)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_covers_its_keys_in_their_order() {
        let range = prefixed("put/");
        assert_eq!((&range.key[..], &range.range_end[..]), (&b"put/"[..], &b"put0"[..]));
        let (first, second) = (key("put/", 9), key("put/", 10));
        assert!(range.key < first && first < second && second < range.range_end);
    }
}
