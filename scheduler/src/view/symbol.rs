//! Interned strings, so that a decision compares and hashes integers.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

/// Stands for one string while any node has it. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Symbol(u64);

impl Symbol {
    /// Any string that no node has.
    pub(crate) const UNKNOWN: Self = Self(0);
}

pub(crate) type SymbolMap<V> = HashMap<Symbol, V, BuildHasherDefault<Fibonacci>>;

/// Symbols are consecutive numbers that no client chooses, so one multiplication spreads them well enough.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Fibonacci(u64);

impl Hasher for Fibonacci {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(26);
    }
}

/// Reference-counted, so that the table does not grow as nodes come and go. Each string can carry a `T`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Symbols<T = ()> {
    entries: HashMap<String, Entry<T>>,
    last: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Entry<T> {
    pub(crate) symbol: Symbol,
    pub(crate) uses: i64,
    pub(crate) data: T,
}

impl<T: Default> Symbols<T> {
    pub(crate) fn get(&self, text: &str) -> Symbol {
        self.entry(text).map_or(Symbol::UNKNOWN, |entry| entry.symbol)
    }

    pub(crate) fn entry(&self, text: &str) -> Option<&Entry<T>> {
        self.entries.get(text)
    }

    pub(crate) fn set(&mut self, text: &str, data: T) {
        if let Some(entry) = self.entries.get_mut(text) {
            entry.data = data;
        }
    }

    /// Adds (1) or drops (-1) a reference.
    pub(crate) fn count(&mut self, text: &str, delta: i64) {
        match self.entries.get_mut(text) {
            Some(entry) if entry.uses + delta > 0 => entry.uses += delta,
            Some(_) => drop(self.entries.remove(text)),
            None => {
                self.last += 1;
                let entry = Entry { symbol: Symbol(self.last), uses: delta, data: T::default() };
                self.entries.insert(text.to_owned(), entry);
            }
        }
    }
}
