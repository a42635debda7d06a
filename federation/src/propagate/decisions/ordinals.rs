//! Gives each cluster's part of a divided StatefulSet ordinals of its own.
//!
//! Consecutive ranges would shift whenever a share changes, and a pod would lose its claim. So each copy counts from an
//! offset, a multiple of [`BLOCK`], and keeps that offset for as long as the copy or one of its claims exists.

use crate::client::{items, text};
use crate::propagate::inputs::claims::Holdings;
use crate::propagate::inputs::marks::{Marks, first_ordinal};
use crate::propagate::inputs::template::Template;

pub(crate) const BLOCK: u32 = 1000;

fn offset_at(template: &Template, ordinal: u32) -> u32 {
    ordinal.saturating_sub(first_ordinal(&template.body)) / BLOCK * BLOCK
}

/// The offset that a cluster has already, by its copy or else by the claims that an earlier copy has left.
pub(crate) fn existing(template: &Template, copy: Option<&Marks>, claims: Option<&Holdings>) -> Option<u32> {
    if let Some(copy) = copy {
        return Some(copy.ordinal_offset.unwrap_or_else(|| offset_at(template, copy.first_ordinal)));
    }
    // A claim that a user has prepared on the hub is in every cluster, and says nothing about any.
    let names = claims.map(|claims| claims.names.difference(&claims.copies))?;
    let ordinals = items(&template.body, "/spec/volumeClaimTemplates").iter().flat_map(|claim| {
        let stem = format!("{}-{}-", text(claim, "/metadata/name"), template.key.name);
        names.clone().filter_map(move |name| name.strip_prefix(&stem)?.parse::<u32>().ok())
    });
    ordinals.min().map(|lowest| offset_at(template, lowest))
}
