//! What a transaction may be, checked where it arrives.

use std::collections::BTreeSet;

use crate::disk::envelope::MAX_BODY_BYTES;
use crate::error::CommitError;
use crate::model::{Op, Transaction};

/// Keys, values and names of one transaction, together. It leaves a quarter of a log entry's body for the encoding and for the
/// proposals that share the entry.
pub const MAX_TRANSACTION_BYTES: usize = 12 << 20;
/// Compares and operations of one transaction, together.
pub const MAX_TRANSACTION_PARTS: usize = 16_384;

/// Operations in a branch of a transaction of the etcd API.
pub const MAX_TXN_OPS: usize = 4096;
/// The largest request of the etcd API: an entry of the log holds the request and what is around it.
pub const MAX_REQUEST_BYTES: usize = MAX_BODY_BYTES - (1 << 20);

pub(crate) fn check(transaction: &Transaction) -> Result<(), CommitError> {
    let deltas = transaction.then.iter().map(|op| match op {
        Op::Add { deltas, .. } => deltas.len(),
        Op::Put { .. } | Op::Delete { .. } => 0,
    });
    let count = transaction.compares.len() + transaction.then.len() + deltas.sum::<usize>();
    if count > MAX_TRANSACTION_PARTS {
        return Err(CommitError::TooMany { count, limit: MAX_TRANSACTION_PARTS });
    }
    let size = transaction.compares.iter().map(compare_size).sum::<usize>()
        + transaction.then.iter().map(op_size).sum::<usize>();
    if size > MAX_TRANSACTION_BYTES {
        return Err(CommitError::TooLarge { size, limit: MAX_TRANSACTION_BYTES });
    }
    let mut changed = BTreeSet::new();
    for op in &transaction.then {
        if !matches!(op, Op::Add { .. }) && !changed.insert(op.key()) {
            return Err(CommitError::DuplicateKey(op.key().escape_ascii().to_string()));
        }
    }
    Ok(())
}

fn compare_size(compare: &crate::model::Compare) -> usize {
    let value = match compare {
        crate::model::Compare::Value { value, .. } => value.len(),
        _ => 0,
    };
    compare.key().len() + value
}

fn op_size(op: &Op) -> usize {
    op.key().len()
        + match op {
            Op::Put { value, .. } => value.len(),
            Op::Delete { .. } => 0,
            Op::Add { deltas, .. } => deltas.iter().map(|delta| delta.name.len() + 24).sum(),
        }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Compare;

    #[test]
    fn the_limits_are_exact() {
        let sized = |size: usize| {
            let put = Op::Put { key: "k".into(), value: vec![0; size - 1].into(), ttl: None };
            Transaction { then: vec![put], ..Transaction::default() }
        };
        let counted = |count: usize| Transaction {
            compares: vec![Compare::Absent { key: "k".into() }; count],
            ..Transaction::default()
        };
        let (bytes, parts) = (12 << 20, 16_384);

        assert_eq!((check(&sized(bytes)), check(&counted(parts))), (Ok(()), Ok(())));
        assert_eq!(check(&sized(bytes + 1)), Err(CommitError::TooLarge { size: bytes + 1, limit: bytes }));
        assert_eq!(check(&counted(parts + 1)), Err(CommitError::TooMany { count: parts + 1, limit: parts }));
    }
}
