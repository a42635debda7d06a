//! Finds the free volumes for a claim, and the waiting claims for a volume, by the cache's ordered index of both.

use std::ops::RangeInclusive;
use std::sync::Arc;

use quorate_api::selector::LabelSelector;

use crate::builtin::selector_of;
use crate::informer::{Cache, Fit, Link, Shelf, Store, position_of};
use crate::objects::Projected;
use crate::objects::persistent::{PersistentVolume, PersistentVolumeClaim};

/// How many equal partners are found, so that those who choose at the same time seldom choose the same.
const CHOICE: usize = 32;

/// Includes the smallest that fit, for each set of access modes.
pub(super) fn volumes_for(cache: &Cache, claim: &PersistentVolumeClaim) -> Vec<Arc<PersistentVolume>> {
    let selector = selector(claim);
    let is_selected = |volume: &PersistentVolume| selector.as_ref().is_none_or(|own| own.matches(volume.labels()));

    let shelves = Shelf::of_claim(claim).with_more_modes();
    let search = Search { link: Link::Free, sizes: claim.bytes()..=i64::MAX, from: claim.uid(), limit: CHOICE };
    shelves.flat_map(|shelf| search.find(&cache.volumes, &shelf, is_selected)).collect()
}

/// All that the volume could serve, or the largest of them, more than `count`.
pub(super) fn claims_for(cache: &Cache, volume: &PersistentVolume, count: usize) -> Vec<Arc<PersistentVolumeClaim>> {
    let selects = |claim: &PersistentVolumeClaim| selector(claim).is_none_or(|own| own.matches(volume.labels()));

    let shelves = Shelf::of_volume(volume).flat_map(Shelf::with_fewer_modes);
    let limit = CHOICE.max(count.saturating_add(1));
    let search = Search { link: Link::Waiting, sizes: -volume.bytes()..=0, from: volume.name(), limit };
    shelves.flat_map(|shelf| search.find(&cache.claims, &shelf, selects)).collect()
}

fn selector(claim: &PersistentVolumeClaim) -> Option<LabelSelector> {
    claim.spec.selector.as_ref().map(selector_of)
}

struct Search<'a> {
    link: fn(Box<Fit>) -> Link,
    sizes: RangeInclusive<i64>,
    /// Decides where among those of the first size the search begins.
    from: &'a str,
    limit: usize,
}

impl Search<'_> {
    /// The closest in size first.
    fn find<K: Projected>(&self, store: &Store<K>, shelf: &Shelf, wanted: impl Fn(&K) -> bool) -> Vec<Arc<K>> {
        let at = |bytes, position| (self.link)(Box::new(Fit { shelf: shelf.clone(), bytes, position }));
        let end = at(*self.sizes.end(), u64::MAX);

        let first = store.linked_between(at(*self.sizes.start(), 0)..=end.clone(), 1, &wanted).pop();
        let Some((Link::Free(fit) | Link::Waiting(fit), _)) = first else { return Vec::new() };

        let pivot = position_of(self.from).max(1);
        let mut ranges =
            vec![at(fit.bytes, pivot)..=at(fit.bytes, u64::MAX), at(fit.bytes, 0)..=at(fit.bytes, pivot - 1)];
        ranges.extend((fit.bytes < *self.sizes.end()).then(|| at(fit.bytes + 1, 0)..=end));

        let mut found = Vec::new();
        for range in ranges {
            let more = store.linked_between(range, self.limit - found.len(), &wanted);
            found.extend(more.into_iter().map(|(_, object)| object));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    /// A size, a set of access modes, and a label, of which 0 stands for none.
    type Shape = (u8, usize, u8);

    const MODES: [&[&str]; 3] = [&["ReadWriteOnce"], &["ReadOnlyMany"], &["ReadWriteOnce", "ReadOnlyMany"]];

    fn labels((.., label): Shape) -> Value {
        if label == 0 { json!({}) } else { json!({"rack": label.to_string()}) }
    }

    fn volume(name: usize, shape: Shape) -> PersistentVolume {
        let spec = json!({"capacity": {"storage": shape.0.to_string()}, "accessModes": MODES[shape.1]});
        let metadata = json!({"name": name.to_string(), "labels": labels(shape)});
        serde_json::from_value(json!({"metadata": metadata, "spec": spec, "status": {"phase": "Available"}})).unwrap()
    }

    fn claim(name: usize, shape: Shape) -> PersistentVolumeClaim {
        let resources = json!({"requests": {"storage": shape.0.to_string()}});
        let spec =
            json!({"resources": resources, "accessModes": MODES[shape.1], "selector": {"matchLabels": labels(shape)}});
        let metadata = json!({"name": name.to_string(), "namespace": "a", "uid": name.to_string()});
        serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
    }

    fn serves(volume: Shape, claim: Shape) -> bool {
        volume.0 >= claim.0 && [claim.1, 2].contains(&volume.1) && [0, volume.2].contains(&claim.2)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn the_index_finds_what_a_scan_would(shapes in prop::collection::vec((1..5_u8, 0..3_usize, 0..3_u8), 1..25)) {
            let cache = Cache::default();
            for (name, shape) in shapes.iter().enumerate() {
                cache.volumes.put(volume(name, *shape));
                cache.claims.put(claim(name, *shape));
            }

            for own in &shapes {
                let volumes = shapes.iter().filter(|other| serves(**other, *own)).count();
                prop_assert_eq!(volumes_for(&cache, &claim(0, *own)).len(), volumes);

                let claims = shapes.iter().filter(|other| serves(*own, **other)).count();
                prop_assert_eq!(claims_for(&cache, &volume(0, *own), 1).len(), claims);
            }
        }
    }

    #[test]
    fn of_many_partners_only_a_few_are_read_and_the_smallest_is_among_them() {
        let cache = Cache::default();
        for name in 0..200 {
            cache.volumes.put(volume(name, (if name == 150 { 2 } else { 3 }, 0, 0)));
            cache.claims.put(claim(name, (1, 0, 0)));
        }

        let volumes = volumes_for(&cache, &claim(0, (1, 0, 0)));
        assert_eq!((volumes.len(), volumes[0].name()), (CHOICE, "150"));
        assert_eq!([1, 64, 999].map(|count| claims_for(&cache, &volumes[0], count).len()), [CHOICE, 65, 200]);
    }
}
