//! The compiled patterns of a process, within one bound. Ten letters can compile to megabytes, and a search leaves tables
//! behind that grow with the texts, so no bound on definitions and policies would do. The oldest make room.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use regex_automata::Input;
use regex_automata::meta::{Cache, Regex};
use regex_automata::util::iter::Searcher;

/// Thousands of the usual patterns.
const SHELF_BYTES_MAX: usize = 128 << 20;
/// What a compiled pattern takes beside what it reports.
const OVERHEAD_BYTES: usize = 8 << 10;
/// Tables that a longer text has filled may have been emptied since, and then report less than they hold.
const KEPT_TEXT_BYTES_MAX: usize = 1024;
/// The place of what was never compiled.
pub(super) const NOWHERE: u64 = 0;

pub(super) static SHELF: Shelf = Shelf::new(SHELF_BYTES_MAX);

#[derive(Debug)]
pub(super) struct Shelf(Mutex<Content>);

#[derive(Debug)]
struct Content {
    by_place: BTreeMap<u64, Kept>,
    last_place: u64,
    bytes: usize,
    room: usize,
}

#[derive(Debug)]
struct Kept {
    regex: Arc<Regex>,
    /// Those that no search uses now.
    tables: Vec<Tables>,
    /// With the tables.
    bytes: usize,
}

#[derive(Debug)]
struct Tables {
    cache: Box<Cache>,
    /// The most that they ever had.
    bytes: usize,
}

impl Content {
    fn grow(&mut self, bytes: usize) {
        self.bytes += bytes;
        while self.bytes > self.room
            && let Some((_, oldest)) = self.by_place.pop_first()
        {
            self.bytes -= oldest.bytes;
        }
    }
}

impl Shelf {
    const fn new(room: usize) -> Self {
        Self(Mutex::new(Content { by_place: BTreeMap::new(), last_place: NOWHERE, bytes: 0, room }))
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives its place and its bytes.
    pub(super) fn put(&self, regex: &Arc<Regex>) -> (u64, usize) {
        let (bytes, mut content) = (regex.memory_usage() + OVERHEAD_BYTES, self.content());
        content.last_place += 1;
        let place = content.last_place;
        content.by_place.insert(place, Kept { regex: Arc::clone(regex), tables: Vec::new(), bytes });
        content.grow(bytes);
        (place, bytes)
    }

    pub(super) fn remove(&self, place: u64) {
        let mut content = self.content();
        if let Some(kept) = content.by_place.remove(&place) {
            content.bytes -= kept.bytes;
        }
    }

    pub(super) fn search<'a>(&'a self, place: u64, text: &'a str) -> Option<Search<'a>> {
        let content = &mut *self.content();
        let kept = content.by_place.get_mut(&place)?;
        let mut search = Search::new(self, place, Arc::clone(&kept.regex), text);
        if let Some(tables) = kept.tables.pop() {
            kept.bytes -= tables.bytes;
            content.bytes -= tables.bytes;
            search.tables = Some(tables);
        }
        Some(search)
    }
}

/// The matches of a pattern in a text.
#[derive(Debug)]
pub struct Search<'a> {
    shelf: &'a Shelf,
    place: u64,
    regex: Arc<Regex>,
    tables: Option<Tables>,
    rest: Searcher<'a>,
}

impl<'a> Search<'a> {
    pub(super) fn new(shelf: &'a Shelf, place: u64, regex: Arc<Regex>, text: &'a str) -> Self {
        Self { shelf, place, regex, tables: None, rest: Searcher::new(Input::new(text)) }
    }

    pub fn finds_any(mut self) -> bool {
        let input = self.rest.input().clone().earliest(true);
        self.regex.search_half_with(cache(&mut self.tables, &self.regex), &input).is_some()
    }
}

fn cache<'a>(tables: &'a mut Option<Tables>, regex: &Regex) -> &'a mut Cache {
    &mut tables.get_or_insert_with(|| Tables { cache: Box::new(regex.create_cache()), bytes: 0 }).cache
}

impl Iterator for Search<'_> {
    type Item = std::ops::Range<usize>;

    fn next(&mut self) -> Option<Self::Item> {
        let cache = cache(&mut self.tables, &self.regex);
        self.rest.advance(|input| Ok(self.regex.search_with(cache, input))).map(|found| found.range())
    }
}

impl Drop for Search<'_> {
    fn drop(&mut self) {
        let is_short = self.rest.input().haystack().len() <= KEPT_TEXT_BYTES_MAX;
        let Some(Tables { cache, bytes }) = self.tables.take().filter(|_| is_short) else { return };
        let (bytes, mut content) = (bytes.max(cache.memory_usage()), self.shelf.content());
        if let Some(kept) = content.by_place.get_mut(&self.place) {
            kept.tables.push(Tables { cache, bytes });
            kept.bytes += bytes;
            content.grow(bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use super::*;
    use crate::Pattern;

    fn compiled(pattern: &str) -> Arc<Regex> {
        Arc::new(Pattern::parse(pattern).unwrap().build().unwrap())
    }

    #[test]
    fn the_oldest_make_room_for_patterns_and_for_their_tables() {
        let regex = compiled("[ab]*a[ab]{20}[cd]");
        let shelf = Shelf::new(3 * (regex.memory_usage() + OVERHEAD_BYTES));
        let places = [(); 4].map(|()| shelf.put(&regex).0);
        let kept = || places.map(|place| shelf.search(place, "").is_some());
        assert_eq!(kept(), [false, true, true, true]);
        assert!(!shelf.search(places[3], &"ab".repeat(12)).unwrap().finds_any());
        assert_eq!(kept(), [false, false, true, true]);
        for place in places {
            shelf.remove(place);
        }
        assert_eq!(shelf.content().bytes, 0);
    }

    #[test]
    fn what_has_made_room_is_compiled_again_at_a_price_and_goes_with_its_owner() {
        let pattern = Pattern::parse("a+").unwrap();
        let billed = || {
            let (search, bytes) = pattern.search("baa a");
            assert_eq!(search.unwrap().collect::<Vec<_>>(), [1..3, 4..5]);
            bytes > 0
        };
        assert_eq!([billed(), billed()], [false, false]);
        SHELF.remove(pattern.place.load(Ordering::Relaxed));
        assert_eq!([billed(), billed()], [true, false]);
        let place = pattern.place.load(Ordering::Relaxed);
        drop(pattern);
        assert!(SHELF.search(place, "").is_none());
    }

    #[test]
    fn groups_take_no_room() {
        assert_eq!(compiled("(a+)(b+)").group_info().all_group_len(), 1);
    }
}
