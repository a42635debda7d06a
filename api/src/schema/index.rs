//! Finds a type's field by its name. Every pass over an object does this for each of its fields.

use super::Field;

/// A set of a type's fields, one bit for each position.
pub(crate) type FieldMask = u64;

const VACANT: u8 = u8::MAX;
/// Slots for each field, at least: most searches end at the first one.
const SPREAD: usize = 3;

/// An open-addressed table of positions. Clients choose only the names that are looked up, so a weak hash is safe.
pub(super) struct Index(Box<[u8]>);

impl Index {
    pub(super) fn of(fields: &[Field]) -> Self {
        assert!(fields.len() <= FieldMask::BITS as usize, "a type has more fields than a FieldMask has bits");
        let mut slots = vec![VACANT; (SPREAD * fields.len()).next_power_of_two()];
        let mask = slots.len() - 1;

        for (position, field) in (0..).zip(fields) {
            let mut slot = hash(field.name) & mask;
            while slots[slot] != VACANT {
                slot = (slot + 1) & mask;
            }
            slots[slot] = position;
        }

        Self(slots.into())
    }

    #[inline]
    pub(super) fn find<'a>(&self, fields: &'a [Field], name: &str) -> Option<(FieldMask, &'a Field)> {
        let mask = self.0.len() - 1;
        let mut slot = hash(name) & mask;
        loop {
            let position = self.0[slot];
            let field = fields.get(usize::from(position))?;
            if field.name == name {
                return Some((1 << position, field));
            }
            slot = (slot + 1) & mask;
        }
    }
}

#[inline]
fn hash(name: &str) -> usize {
    let byte = |found: Option<&u8>| usize::from(found.copied().unwrap_or_default());
    name.len() * 7 + byte(name.as_bytes().first()) * 3 + byte(name.as_bytes().last())
}

#[cfg(test)]
mod tests {
    use crate::schema::types;

    #[test]
    fn every_field_of_every_type_is_found_and_no_other() {
        for of in types().iter() {
            for field in &of.fields {
                assert_eq!(of.field(field.name).map(|found| found.name), Some(field.name), "{of:?}");
            }
            assert!(of.field("").is_none() && of.field("noSuchField").is_none(), "{of:?}");
        }
    }
}
