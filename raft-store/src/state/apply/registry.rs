//! The members as the group has them on record: what outlasts them, and what their log's configuration cannot say.

use std::collections::BTreeMap;

use prost::Message;

use super::overlay::Overlay;
use crate::disk::{DiskError, Family, View};
use crate::model::prefix_end;
use crate::proto::peer::member_event::Event;
use crate::proto::peer::{MemberAdded, MemberEvent, MemberRecord};
use crate::status::MemberId;

pub(crate) const PREFIX: &[u8] = b"registry/";

/// A member's number → what is known of it; numbers of removed members stay taken.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Registry(BTreeMap<MemberId, MemberRecord>);

fn key(id: MemberId) -> Vec<u8> {
    [PREFIX, &id.to_be_bytes()].concat()
}

impl Registry {
    pub(crate) fn load(view: &dyn View) -> Result<Self, DiskError> {
        let damaged = |_error| DiskError::Corrupt("the record of a member".to_owned());
        let mut records = BTreeMap::new();
        let mut cursor = view.cursor(Family::Meta, PREFIX, &prefix_end(PREFIX))?;
        while let Some((key, record)) = cursor.entry() {
            let id = <[u8; 8]>::try_from(&key[PREFIX.len()..]).map_err(|_length| damaged(()))?;
            let record = MemberRecord::decode(record).map_err(|_error| damaged(()))?;
            records.insert(u64::from_be_bytes(id), record);
            cursor.advance()?;
        }
        Ok(Self(records))
    }

    pub(crate) fn get(&self, id: MemberId) -> Option<&MemberRecord> {
        self.0.get(&id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (MemberId, &MemberRecord)> {
        self.0.iter().map(|(id, record)| (*id, record))
    }

    pub(super) fn apply(&mut self, state: &mut Overlay<'_>, event: MemberEvent) {
        let MemberEvent { id, event: Some(event) } = event else { return };
        let old = self.0.get(&id).cloned();
        let Some(new) = after(old.as_ref(), event) else { return };
        state.put(Family::Meta, key(id), new.encode_to_vec());
        self.0.insert(id, new);
    }
}

/// The record after an event; `None` where it changes nothing.
fn after(old: Option<&MemberRecord>, event: Event) -> Option<MemberRecord> {
    let known = old.cloned().unwrap_or_default();
    if known.removed {
        return None;
    }
    let new = match event {
        Event::Added(_) if old.is_some() => return None,
        Event::Added(MemberAdded { name, learner }) => MemberRecord { name, learner, ..known },
        // The first directory stays the member's: another one has forgotten what that one acknowledged.
        Event::Introduced(told) if known.incarnation != 0 && known.incarnation != told.incarnation => return None,
        Event::Introduced(told) => MemberRecord { learner: known.learner, removed: false, ..told },
        Event::Promoted(_) => MemberRecord { learner: false, ..known },
        Event::Removed(_) => MemberRecord { removed: true, ..known },
    };
    (old != Some(&new)).then_some(new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::peer::{MemberPromoted, MemberRemoved};

    fn told(incarnation: u64, zone: &str) -> Event {
        Event::Introduced(MemberRecord { name: "d".into(), incarnation, zone: zone.into(), ..MemberRecord::default() })
    }

    #[test]
    fn a_member_keeps_its_first_directory_and_a_removed_one_its_number() {
        let mut record = None;
        let mut seen = Vec::new();
        for event in [
            Event::Added(MemberAdded { name: String::new(), learner: true }),
            told(7, "x"),
            told(8, "y"),
            told(7, "z"),
            Event::Added(MemberAdded::default()),
            Event::Promoted(MemberPromoted {}),
            Event::Removed(MemberRemoved {}),
            told(7, "again"),
            Event::Promoted(MemberPromoted {}),
        ] {
            let new = after(record.as_ref(), event);
            seen.push(new.is_some());
            record = new.or(record);
        }
        assert_eq!(seen, [true, true, false, true, false, true, true, false, false]);
        let last =
            MemberRecord { name: "d".into(), incarnation: 7, zone: "z".into(), removed: true, ..Default::default() };
        assert_eq!(record, Some(last));
    }
}
