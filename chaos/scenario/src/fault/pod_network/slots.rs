//! Small numbers that parallel faults share. A key keeps its number while any fault holds it.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

pub(super) struct Slots<K, const N: usize>(Mutex<[Weak<K>; N]>);

#[derive(PartialEq, Eq)]
pub(super) struct Slot<K> {
    pub(super) number: u16,
    key: Arc<K>,
}

impl<K: Clone + PartialEq, const N: usize> Slots<K, N> {
    pub(super) const fn new() -> Self {
        Self(Mutex::new([const { Weak::new() }; N]))
    }

    /// None if all are taken.
    pub(super) fn take(&self, key: &K) -> Option<Slot<K>> {
        let mut slots = self.0.lock();
        let mut held = (0..).zip(slots.iter()).filter_map(|(number, slot)| Some(Slot { number, key: slot.upgrade()? }));
        if let Some(slot) = held.find(|slot| *slot.key == *key) {
            return Some(slot);
        }

        let (number, free) = (0..).zip(slots.iter_mut()).find(|(_, slot)| slot.strong_count() == 0)?;
        let key = Arc::new(key.clone());
        *free = Arc::downgrade(&key);
        Some(Slot { number, key })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_free_once_its_last_holder_is_gone() {
        let slots = Slots::<char, 2>::new();
        let [first, again, other] = ['a', 'a', 'b'].map(|key| slots.take(&key).unwrap());
        assert_eq!([first.number, again.number, other.number], [0, 0, 1]);

        drop(first);
        assert!(slots.take(&'c').is_none());

        drop(again);
        assert_eq!(slots.take(&'c').unwrap().number, 0);
    }
}
