//! The selectors of Services, found by a pod's labels.

use std::collections::{BTreeMap, BTreeSet};

use crate::pod::PodKey;

type Labels = BTreeMap<String, String>;
/// A namespace, a label's name and its value.
type Label = (String, String, String);

#[derive(Clone, Debug, Default)]
pub(super) struct Services {
    /// Each with the label under which it is filed.
    selectors: BTreeMap<PodKey, (Labels, Label)>,
    by_label: BTreeMap<Label, BTreeSet<PodKey>>,
}

impl Services {
    /// An empty selector selects no pods.
    pub(super) fn put(&mut self, key: PodKey, selector: Labels) {
        self.remove(&key);

        // The rarest label, since all Services of a chart often share the others.
        let labels = labels_in(&key.0, &selector);
        let Some(label) = labels.min_by_key(|label| self.by_label.get(label).map_or(0, BTreeSet::len)) else { return };
        self.by_label.entry(label.clone()).or_default().insert(key.clone());
        self.selectors.insert(key, (selector, label));
    }

    pub(super) fn remove(&mut self, key: &PodKey) {
        let Some((_, label)) = self.selectors.remove(key) else { return };
        let keys = self.by_label.entry(label.clone()).or_default();
        keys.remove(key);
        if keys.is_empty() {
            self.by_label.remove(&label);
        }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &PodKey> {
        self.selectors.keys()
    }

    pub(super) fn selecting(&self, namespace: &str, labels: &Labels) -> impl Iterator<Item = &Labels> {
        let candidates = labels_in(namespace, labels).filter_map(|label| self.by_label.get(&label)).flatten();
        let selectors = candidates.map(|key| &self.selectors[key].0);
        selectors.filter(|selector| selector.iter().all(|(name, value)| labels.get(name) == Some(value)))
    }
}

fn labels_in(namespace: &str, labels: &Labels) -> impl Iterator<Item = Label> {
    labels.iter().map(|(name, value)| (namespace.to_owned(), name.clone(), value.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(text: &str) -> Labels {
        let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn finds_the_current_selectors_of_a_pods_namespace() {
        let mut services = Services::default();
        let puts = [
            ("a", "db", "chart=shop,role=db"),
            ("a", "web", "chart=shop,role=web"),
            ("a", "changed", "role=web"),
            ("a", "changed", "role=db"),
            ("a", "emptied", "role=web"),
            ("a", "emptied", ""),
            ("b", "web", "role=web"),
        ];
        for (namespace, name, selector) in puts {
            services.put((namespace.to_owned(), name.to_owned()), labels(selector));
        }

        let pod = labels("chart=shop,hash=1,role=web");
        assert_eq!(Vec::from_iter(services.selecting("a", &pod)), [&labels("chart=shop,role=web")]);

        for (namespace, name, _) in puts {
            services.remove(&(namespace.to_owned(), name.to_owned()));
        }
        assert!(services.by_label.is_empty());
    }
}
