//! What rules ask of lists: their size, their repeats, their strings.

use std::collections::BTreeSet;

use super::rules::{At, Errors};

/// The items of a list that may have `max`. A longer one is refused as a whole, and none of its items is judged.
pub(super) fn bounded<'a>(list: &At<'a>, max: usize, errors: &mut Errors) -> impl Iterator<Item = At<'a>> + use<'a> {
    let fits = list.len() <= max;
    if !fits {
        errors.too_many(list, max);
    }
    list.items().take_while(move |_| fits)
}

/// Each item, and whether an earlier one has its key.
pub(super) fn marked<'a, K: Ord>(list: &At<'a>, key: impl Fn(&At<'a>) -> K) -> impl Iterator<Item = (At<'a>, bool)> {
    let mut seen = BTreeSet::new();
    list.items().map(move |item| {
        let again = !seen.insert(key(&item));
        (item, again)
    })
}

/// The items whose key an earlier one has.
pub(super) fn repeated<'a, K: Ord>(list: &At<'a>, key: impl Fn(&At<'a>) -> K) -> impl Iterator<Item = At<'a>> {
    marked(list, key).filter_map(|(item, again)| again.then_some(item))
}

pub(super) fn name_of<'a>(item: &At<'a>) -> &'a str {
    item.field("name").text()
}

pub(super) fn texts<'a>(list: &At<'a>) -> impl Iterator<Item = &'a str> + use<'a> {
    list.items().map(|item| item.text())
}

pub(super) fn contains(list: &At<'_>, text: &str) -> bool {
    texts(list).any(|item| item == text)
}

/// Bytes in the keys and values of a map of strings.
pub(super) fn map_bytes(map: &At<'_>) -> usize {
    map.entries().map(|(key, value)| key.len() + value.text().len()).sum()
}
