//! Which of two clusters with the same origin gives way.

use crate::cluster::peer::proto;

/// Why a cluster gives way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// The other was restored later, and this one has had a break since.
    Replaced,
    /// The other has served without a break since before this one was restored, so the restore was a mistake.
    Outlived,
}

/// Why `own` must give way to `theirs`, if it must. At most one of two members gets a loss.
pub(super) fn loss(own: &proto::Member, theirs: &proto::Member) -> Option<Loss> {
    // A cluster without an id has never had a quorum, and may never get one.
    if theirs.cluster_id.is_empty() || own.cluster_id == theirs.cluster_id {
        return None;
    }
    let none = proto::Lineage::default();
    let (own, theirs) = (Cluster::of(own, &none), Cluster::of(theirs, &none));
    if own.ignores(theirs) || theirs.ignores(own) {
        return None;
    }

    if theirs.is_later_than(own) {
        (!own.has_outlived(theirs)).then_some(Loss::Replaced)
    } else {
        (own.is_later_than(theirs) && theirs.has_outlived(own)).then_some(Loss::Outlived)
    }
}

#[derive(Clone, Copy)]
struct Cluster<'a> {
    id: &'a String,
    lineage: &'a proto::Lineage,
}

impl<'a> Cluster<'a> {
    fn of(member: &'a proto::Member, none: &'a proto::Lineage) -> Self {
        Self { id: &member.cluster_id, lineage: member.lineage.as_ref().unwrap_or(none) }
    }

    fn ignores(self, other: Self) -> bool {
        self.lineage.ignored.contains(other.id)
    }

    fn descends_from(self, other: Self) -> bool {
        self.lineage.predecessors.contains(other.id)
    }

    /// Of two restores of one cluster, the time decides. A member without an id may be of the other's own cluster.
    fn is_later_than(self, other: Self) -> bool {
        let share_origin = self.lineage.predecessors.iter().any(|id| other.lineage.predecessors.contains(id));
        let are_siblings = share_origin && !other.descends_from(self) && !self.id.is_empty() && !other.id.is_empty();

        self.descends_from(other)
            || (are_siblings && (self.lineage.restored_ms, self.id) > (other.lineage.restored_ms, other.id))
    }

    /// Compares two durations, each by its own cluster's clock: after a power loss, a machine's date may be far off.
    fn has_outlived(self, later: Self) -> bool {
        self.lineage.served_ms > later.lineage.age_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: &str, predecessors: &[&str], restored_ms: i64, served_ms: u64) -> proto::Member {
        let predecessors = predecessors.iter().map(|id| (*id).to_owned()).collect();
        let age_ms = 1000 - restored_ms.unsigned_abs();
        let lineage = proto::Lineage { predecessors, restored_ms, age_ms, served_ms, ..Default::default() };
        proto::Member { cluster_id: id.to_owned(), lineage: Some(lineage), ..Default::default() }
    }

    #[test]
    fn one_of_two_related_clusters_gives_way() {
        use Loss::{Outlived, Replaced};
        let mut ignoring = member("x", &[], 0, 0);
        ignoring.lineage.as_mut().unwrap().ignored.push("y".to_owned());
        let successor = || member("y", &["x"], 900, 50);

        let cases = vec![
            ("returned", member("x", &[], 0, 99), successor(), [Some(Replaced), None]),
            ("never stopped", member("x", &[], 0, 101), successor(), [None, Some(Outlived)]),
            ("two restores ago", member("x", &[], 0, 0), member("z", &["x", "y"], 900, 0), [Some(Replaced), None]),
            ("restored twice", member("z", &["x"], 800, 0), successor(), [Some(Replaced), None]),
            ("recovered twice", member("z", &["x"], 800, 150), successor(), [None, Some(Outlived)]),
            ("clock behind", member("x", &["w"], 950, 0), member("y", &["w", "x"], 900, 0), [Some(Replaced), None]),
            ("never formed", member("x", &[], 0, 0), member("", &["x"], 900, 0), [None, None]),
            ("not formed yet", member("x", &[], 0, 101), member("", &["x"], 900, 0), [None, Some(Outlived)]),
            ("own peer", member("y", &["x"], 800, 150), member("", &["x"], 900, 0), [None, None]),
            ("unrelated", member("u", &["v"], 0, 0), successor(), [None, None]),
            ("ignored", ignoring, successor(), [None, None]),
        ];
        for (case, earlier, later, losses) in cases {
            assert_eq!([loss(&earlier, &later), loss(&later, &earlier)], losses, "{case}");
        }
    }
}
