//! Finds the data of an adopted workload in the clusters that its policy does not select.
//!
//! As in any move, the workload does not start without that data. The hub writes nothing to such a cluster, since it
//! cannot tell the application from a namesake, such as its staging instance.

use std::collections::BTreeMap;

use super::{Review, Site, Situation, uses};
use crate::placement::decide::Note;
use crate::propagate::inputs::template::Template;
use crate::propagate::link::Lookup;

/// Whether the member has bound a claim of its own that the workload would use.
fn has_own_claim(site: &Site, template: &Template) -> bool {
    site.bound.iter().flatten().any(|(claim, is_copy)| !is_copy && uses(template, claim))
}

impl Situation<'_> {
    /// For a workload that has no home so far.
    pub(super) fn refuse_data_elsewhere(&self, template: &Template, review: &mut Review) -> Result<(), Note> {
        let key = &template.key;
        let is_here = |site: &Site| {
            matches!(site.objects.get(key), Some(Lookup::Copy | Lookup::Data { .. })) || has_own_claim(site, template)
        };
        if self.sites.values().any(|site| site.is_adoptable && is_here(site)) || self.runs_everywhere(template) {
            return Ok(());
        }

        let is_custom = template.kind.definition.is_some();
        let mut found = None;
        let mut unread = None;
        for (cluster, site) in
            self.unselected.iter().filter(|(_, it)| !it.bound.as_ref().is_some_and(BTreeMap::is_empty))
        {
            if is_custom {
                review.lookups.entry(cluster.clone()).or_default().insert(key.clone());
            }
            match site.objects.get(key).filter(|_| is_custom) {
                _ if has_own_claim(site, template) => found = Some(cluster),
                Some(Lookup::Data { is_foreign: true, .. }) => found = Some(cluster),
                Some(Lookup::Pending | Lookup::Failed(_)) => unread = Some(cluster),
                None if is_custom || site.bound.is_none() => unread = Some(cluster),
                _ => {}
            }
        }

        if let Some(cluster) = found {
            let message = format!(
                "{key} stays with its data in {cluster}, which the Placement does not select; select that cluster to \
                 adopt it there, set spec.moveClaims to start without the data, or remove spec.adopt if it is unrelated"
            );
            return Err(Note::new("ClaimsElsewhere", message));
        }
        unread.map_or(Ok(()), |cluster| {
            let message = format!(
                "{key} waits until the hub has looked for its data in {cluster}; if it has none, remove spec.adopt"
            );
            Err(Note::new("ClaimsUnknown", message))
        })
    }
}
