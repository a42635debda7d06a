//! The pods of a key, sorted into classes whose members count alike. A large tally is kept between passes and follows each
//! change of a pod, so that a pass reads a few classes instead of all pods.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_api::name::ObjectKey;

use crate::informer::Delta;
use crate::objects::{Pod, Projected};

/// Fewer pods are sorted again in each pass, which costs no memory.
const LARGE: usize = 100;

/// By class and name. No class is empty.
pub(super) type Classes<C> = BTreeMap<C, BTreeMap<String, Arc<Pod>>>;
/// `None` for a pod that does not count.
type Classify<C> = Box<dyn Fn(&Pod) -> Option<C> + Send>;

pub(super) struct Tallies<C>(Mutex<BTreeMap<ObjectKey, Tally<C>>>);

struct Tally<C> {
    version: String,
    classify: Classify<C>,
    classes: Classes<C>,
}

impl<C> Default for Tallies<C> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<C: Ord> Tallies<C> {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<ObjectKey, Tally<C>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Call it for every change of a pod that may count for `key`. A tally that already shows the change stays as it is.
    pub(super) fn note(&self, key: &ObjectKey, delta: &Delta<Pod>) {
        let mut tallies = self.lock();
        // It is out of the map meanwhile, so that a panic leaves none that lacks the change.
        let Some((key, mut tally)) = tallies.remove_entry(key) else { return };

        if let Some(class) = delta.old.as_deref().and_then(&tally.classify)
            && let Some(pods) = tally.classes.get_mut(&class)
            && pods.remove(&delta.key.name).is_some()
            && pods.is_empty()
        {
            tally.classes.remove(&class);
        }
        if let Some(pod) = &delta.new {
            tally.add(Arc::clone(pod));
        }
        tallies.insert(key, tally);
    }

    /// `version` must change whenever `classify` does. `all` reads the pods from the cache, if no such tally is kept.
    pub(super) fn read<T>(
        &self,
        (key, version): (&ObjectKey, &str),
        all: impl FnOnce() -> Vec<Arc<Pod>>,
        classify: impl Fn(&Pod) -> Option<C> + Send + 'static,
        read: impl FnOnce(&Classes<C>) -> T,
    ) -> T {
        // The lock is held while the cache is read, so each change is either in that read or noted afterwards.
        let mut tallies = self.lock();
        let tally = tallies.remove(key).filter(|tally| tally.version == version).unwrap_or_else(|| {
            let mut new = Tally { version: version.to_owned(), classify: Box::new(classify), classes: Classes::new() };
            for pod in all() {
                new.add(pod);
            }
            new
        });

        let result = read(&tally.classes);
        if tally.classes.values().map(BTreeMap::len).sum::<usize>() >= LARGE {
            tallies.insert(key.clone(), tally);
        }
        result
    }

    /// The key's object is gone.
    pub(super) fn forget(&self, key: &ObjectKey) {
        self.lock().remove(key);
    }
}

impl<C: Ord> Tally<C> {
    fn add(&mut self, pod: Arc<Pod>) {
        if let Some(class) = (self.classify)(&pod) {
            self.classes.entry(class).or_default().insert(pod.name().to_owned(), pod);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::informer::Cache;

    fn pod(number: usize, phase: u8) -> Pod {
        let metadata = json!({"name": number.to_string(), "namespace": "a"});
        serde_json::from_value(json!({"metadata": metadata, "status": {"phase": phase.to_string()}})).unwrap()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(8))]

        #[test]
        fn a_kept_tally_equals_a_new_one_and_reads_the_cache_once(
            changes in prop::collection::vec((0..20_usize, prop::option::of(0..3_u8)), 1..30),
        ) {
            let cache = Cache::default();
            let key = ObjectKey::cluster("a");
            let reads = Cell::new(0);
            let read = |tallies: &Tallies<String>| {
                let all = || {
                    reads.update(|count| count + 1);
                    cache.pods.all()
                };
                let classify = |pod: &Pod| Some(pod.status.phase.clone()).filter(|phase| phase != "0");
                tallies.read((&key, "1"), all, classify, Clone::clone)
            };
            for number in 10..LARGE + 20 {
                cache.pods.put(pod(number, 1));
            }

            let kept = Tallies::default();
            for (number, phase) in &changes {
                let delta = match phase {
                    Some(phase) => cache.pods.put(pod(*number, *phase)),
                    None => cache.pods.remove(&pod(*number, 0).key(), 0),
                };
                // A pass can come between a change and its notification.
                read(&kept);
                kept.note(&key, &delta);
                prop_assert_eq!(read(&kept), read(&Tallies::default()));
            }
            prop_assert_eq!(reads.get(), changes.len() + 1);
        }
    }
}
