//! One range request on one picture of the state.

use super::keys::{bounds, pair, signed};
use crate::disk::{DiskError, View};
use crate::error::ReadError;
use crate::model::{self, Revision};
use crate::proto::etcd::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::proto::etcd::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use crate::proto::etcd::mvccpb::KeyValue;
use crate::proto::etcd::quorate::etcd::v1::Refusal;
use crate::state::apply::Scalars;
use crate::state::mvcc;

/// The revision that a request reads at, if it can be read.
pub(crate) fn revision(request: &RangeRequest, head: i64, floor: i64) -> Result<i64, Refusal> {
    match request.revision {
        ..=0 => Ok(head),
        revision if revision > head => Err(Refusal::FutureRevision),
        revision if revision < floor => Err(Refusal::Compacted),
        revision => Ok(revision),
    }
}

/// Answer a request at `at`, which [`revision`] gave; `scalars` are those of the view.
pub(crate) fn collect(
    view: &dyn View,
    scalars: &Scalars,
    request: &RangeRequest,
    at: i64,
) -> Result<RangeResponse, DiskError> {
    let header = Some(ResponseHeader { revision: signed(scalars.revision).max(1), ..ResponseHeader::default() });
    let bounds = bounds(&request.key, &request.range_end);
    let limit = usize::try_from(request.limit.max(0)).unwrap_or(usize::MAX);
    // As in etcd, what is filtered or has an order of its own is seen as a whole. Without one, the first by their keys are sorted by
    // another target, with one more of them, which tells that there are more.
    let whole = is_filtered(request) || is_sorted(request) && request.sort_order() != SortOrder::None;
    let mut range = model::Range {
        start: bounds.start,
        end: bounds.end,
        limit: if whole || limit == 0 { 0 } else { limit.saturating_add(1) },
        revision: u64::try_from(at).ok().map(Revision).filter(|at| at.0 < scalars.revision),
        keys_only: false,
        count_only: request.count_only,
        count_remaining: !request.count_only,
    };
    let mut kvs = Vec::new();
    let mut count = None;
    loop {
        let page = mvcc::range_of(view, scalars, &range).map_err(disk_error)?;
        let next = page.next_start();
        count.get_or_insert(page.items.len() as u64 + page.remaining.unwrap_or_default());
        let is_full = range.limit > 0 && page.items.len() >= range.limit;
        range.limit = range.limit.saturating_sub(page.items.len());
        for item in page.items {
            kvs.push(pair(item)?);
        }
        // A page has a bound of its own, in bytes.
        let (Some(start), false) = (next, is_full) else { break };
        range = model::Range { start, count_remaining: false, ..range };
    }
    let count = count.unwrap_or_default();
    kvs.retain(|kv| passes(request, kv));
    if is_sorted(request) {
        sort(request, &mut kvs);
    }
    let more = limit > 0 && kvs.len() > limit;
    if more {
        kvs.truncate(limit);
    }
    if request.keys_only {
        for kv in &mut kvs {
            kv.value.clear();
        }
    }
    Ok(RangeResponse { header, kvs, more, count: signed(count) })
}

/// The revision was judged before, so what is left is the disk. One that fails to read is not damaged: damage fences a member.
fn disk_error(error: ReadError) -> DiskError {
    match error {
        ReadError::Disk(detail) => DiskError::Io(detail),
        error => DiskError::Corrupt(format!("a range that was checked: {error}")),
    }
}

fn is_filtered(request: &RangeRequest) -> bool {
    let RangeRequest { min_mod_revision, max_mod_revision, min_create_revision, max_create_revision, .. } = request;
    [min_mod_revision, max_mod_revision, min_create_revision, max_create_revision].iter().any(|bound| **bound != 0)
}

fn passes(request: &RangeRequest, kv: &KeyValue) -> bool {
    let within = |number: i64, min: i64, max: i64| (min == 0 || number >= min) && (max == 0 || number <= max);
    within(kv.mod_revision, request.min_mod_revision, request.max_mod_revision)
        && within(kv.create_revision, request.min_create_revision, request.max_create_revision)
}

/// Keys come in ascending order by themselves. Another target without an order means ascending.
fn is_sorted(request: &RangeRequest) -> bool {
    request.sort_target() != SortTarget::Key || request.sort_order() == SortOrder::Descend
}

fn sort(request: &RangeRequest, kvs: &mut [KeyValue]) {
    let target = request.sort_target();
    let descends = request.sort_order() == SortOrder::Descend;
    // Equal ones stay in the order of their keys, also in descending order.
    kvs.sort_by(|a, b| {
        let order = match target {
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::Create => a.create_revision.cmp(&b.create_revision),
            SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
            SortTarget::Value => a.value.cmp(&b.value),
        };
        if descends { order.reverse() } else { order }
    });
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::disk::{Cursor, Family};

    struct Failing(DiskError);

    impl View for Failing {
        fn get(&self, _family: Family, _key: &[u8]) -> Result<Option<Bytes>, DiskError> {
            Err(self.0.clone())
        }

        fn cursor<'a>(&'a self, _family: Family, _from: &[u8], _to: &[u8]) -> Result<Box<dyn Cursor + 'a>, DiskError> {
            Err(self.0.clone())
        }
    }

    #[test]
    fn a_file_that_cannot_be_opened_is_no_damage() {
        let error = DiskError::Io("Too many open files".to_owned());
        let request = RangeRequest { key: "a".into(), range_end: "z".into(), ..RangeRequest::default() };
        assert_eq!(collect(&Failing(error.clone()), &Scalars::default(), &request, 1), Err(error));
    }
}
