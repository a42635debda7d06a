//! A range shown record by record where it lies: nothing is copied for a reader that filters or writes its own output.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::{Olds, readable, scalars};
use crate::disk::record::Current;
use crate::disk::{DiskError, Family, View};
use crate::error::ReadError;
use crate::model::Revision;

/// The keys `[start, end)` at a revision, or at the head; an empty `end` means to the end of the key space.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scan {
    pub start: Bytes,
    pub end: Bytes,
    pub revision: Option<Revision>,
}

/// Is shown the records of a [`Scan`] in key order. It runs on a thread that all reads share, so it must break off after a
/// few milliseconds and go on with another scan.
pub trait Visitor: Send + 'static {
    /// `Break` declines this record: it is the first of [`Scanned::rest`].
    fn visit(&mut self, key: &[u8], value: &[u8], modified: Revision) -> ControlFlow<()>;
}

/// How far a scan came.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scanned {
    pub revision: Revision,
    /// What the visitor declined, at the same revision.
    pub rest: Option<Scan>,
}

pub(crate) fn scan(view: &dyn View, scan: &Scan, visitor: &mut dyn Visitor) -> Result<Scanned, ReadError> {
    let scalars = scalars(view)?;
    let revision = readable(&scalars, scan.revision)?;
    let olds = (revision.0 < scalars.revision).then(|| Olds::open(view, &scan.start, &scan.end, revision));
    let declined = show(view, scan, revision, olds.transpose()?, visitor)?;
    Ok(Scanned {
        revision,
        rest: declined.map(|start| Scan { start, end: scan.end.clone(), revision: Some(revision) }),
    })
}

/// History is walked no further than the heads: looking ahead for its next visible record would make each short scan of a
/// long range cost the whole range.
fn show(
    view: &dyn View,
    scan: &Scan,
    at: Revision,
    mut olds: Option<Olds<'_>>,
    visitor: &mut dyn Visitor,
) -> Result<Option<Bytes>, DiskError> {
    let mut heads = view.sweep(Family::Current, &scan.start, &scan.end)?;
    loop {
        let head = heads.entry();
        if let Some(olds) = &mut olds {
            while let Some(old) = olds.next_before(head.map(|(key, _)| key), true)? {
                if visitor.visit(&old.key, &old.value, old.mod_revision).is_break() {
                    return Ok(Some(old.key));
                }
            }
        }
        let Some((key, record)) = head else { return Ok(None) };
        let (modified, value) = Current::peek(record)?;
        if modified <= at && visitor.visit(key, value, modified).is_break() {
            return Ok(Some(Bytes::copy_from_slice(key)));
        }
        heads.advance()?;
    }
}
