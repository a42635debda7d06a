//! Holds the objects of an undo outside memory, so that their size does not count.
//!
//! [`Stash::stow`] exchanges an object for its outline, and [`Stash::whole`] gives it back. An object's metadata and its
//! contents are separate records, and equal records are stored once: the former object, today's and the request that
//! restores it mostly have the same contents.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, PoisonError};

use anyhow::Context;
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use serde_json::{Value, json};

use super::body::remove;
use super::object::Wanted;
use super::outline::outline;
use super::past::Item;

/// In an outline's metadata: the numbers of its two records, and their size.
const MARK: &str = "stashed";
/// So much stays in memory, so that an ordinary undo needs no disk.
const MEMORY_BYTES: usize = 8 << 20;
/// Smaller records are not worth an entry among the digests.
const SHARED_BYTES: usize = 4 << 10;
/// Of the objects that are read or written together.
const BATCH_BYTES: u64 = 4 << 20;
const BATCH_OBJECTS: usize = 256;

/// Where records go that do not fit in memory. They hold the values of Secrets.
pub trait Overflow: Send {
    fn put(&mut self, record: &[u8]) -> anyhow::Result<u64>;
    fn get(&self, place: u64) -> anyhow::Result<Vec<u8>>;
}

enum Record {
    InMemory(Box<[u8]>),
    Overflowed(u64),
}

#[derive(Default)]
struct Records {
    all: Vec<Record>,
    by_digest: BTreeMap<[u8; SHA256_OUTPUT_LEN], usize>,
    bytes: usize,
    overflow: Option<Box<dyn Overflow>>,
}

/// The default one keeps everything in memory.
#[derive(Default)]
pub struct Stash(Mutex<Records>);

impl fmt::Debug for Stash {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Stash").finish_non_exhaustive()
    }
}

impl Stash {
    pub fn new(overflow: Box<dyn Overflow>) -> Self {
        Self(Mutex::new(Records { overflow: Some(overflow), ..Records::default() }))
    }

    /// `object` must be whole.
    pub(crate) fn stow(&self, mut object: Value) -> anyhow::Result<Value> {
        let Some(mut outline) = outline(&object) else { return Ok(object) };
        remove(&mut object, "/metadata", &[MARK]);
        let metadata = serde_json::to_vec(&object["metadata"].take())?;
        let contents = serde_json::to_vec(&object)?;

        let size = metadata.len() + contents.len();
        let mut records = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        outline["metadata"][MARK] = json!([records.put(metadata)?, records.put(contents)?, size]);
        Ok(outline)
    }

    pub fn stow_item(&self, item: Item) -> anyhow::Result<Item> {
        Ok(Item { object: self.stow(item.object)?, ..item })
    }

    /// A copy of `object` if it is whole already.
    pub fn whole(&self, object: &Value) -> anyhow::Result<Value> {
        let Some(mark) = object["metadata"].get(MARK) else { return Ok(object.clone()) };
        let records = self.0.lock().unwrap_or_else(PoisonError::into_inner);

        let mut whole = records.get(&mark[1])?;
        whole["metadata"] = records.get(&mark[0])?;
        Ok(whole)
    }

    pub(crate) fn whole_wanted(&self, wanted: &Wanted) -> anyhow::Result<Wanted> {
        Ok(Wanted { resource: wanted.resource.clone(), object: self.whole(&wanted.object)? })
    }
}

impl Records {
    fn put(&mut self, record: Vec<u8>) -> anyhow::Result<usize> {
        let hash = (record.len() >= SHARED_BYTES).then(|| digest(&SHA256, &record).as_ref().try_into()).transpose()?;
        if let Some(number) = hash.and_then(|hash: [u8; SHA256_OUTPUT_LEN]| self.by_digest.get(&hash)) {
            return Ok(*number);
        }

        self.bytes += record.len();
        let stored = match self.overflow.as_mut().filter(|_| self.bytes > MEMORY_BYTES) {
            Some(overflow) => Record::Overflowed(overflow.put(&record)?),
            None => Record::InMemory(record.into()),
        };
        let number = self.all.len();
        self.all.push(stored);
        self.by_digest.extend(hash.map(|hash| (hash, number)));
        Ok(number)
    }

    fn get(&self, number: &Value) -> anyhow::Result<Value> {
        let record = number.as_u64().and_then(|number| self.all.get(usize::try_from(number).ok()?));
        Ok(match record.context("an object was not stashed")? {
            Record::InMemory(bytes) => serde_json::from_slice(bytes)?,
            Record::Overflowed(place) => {
                serde_json::from_slice(&self.overflow.as_ref().context("the stash has no file")?.get(*place)?)?
            }
        })
    }
}

/// How many of the first `outlines` may be whole at the same time; at least one, if there is one.
pub(crate) fn batch_len<'a>(outlines: impl Iterator<Item = &'a Value>) -> usize {
    let mut bytes = 0;
    let fits = |outline: &&Value| {
        let has_room = bytes < BATCH_BYTES;
        bytes += outline["metadata"][MARK][2].as_u64().unwrap_or(0);
        has_room
    };
    outlines.take(BATCH_OBJECTS).take_while(fits).count()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    impl Overflow for Arc<Mutex<Vec<Vec<u8>>>> {
        fn put(&mut self, record: &[u8]) -> anyhow::Result<u64> {
            let mut records = self.lock().unwrap();
            records.push(record.to_vec());
            Ok(records.len() as u64 - 1)
        }

        fn get(&self, place: u64) -> anyhow::Result<Vec<u8>> {
            Ok(self.lock().unwrap()[usize::try_from(place)?].clone())
        }
    }

    #[test]
    fn large_objects_leave_memory_and_come_back_whole() {
        let disk = Arc::new(Mutex::new(Vec::<Vec<u8>>::new()));
        let stash = Stash::new(Box::new(Arc::clone(&disk)));
        let object = |uid: &str, letter: &str| json!({"kind": "Secret", "metadata": {"uid": uid, "labels": {"a": "b"}}, "data": letter.repeat(MEMORY_BYTES / 2)});

        let objects = [object("1", "a"), object("2", "b"), object("3", "b")];
        let outlines = objects.clone().map(|object| stash.stow(object).unwrap());
        assert!(outlines.iter().all(|outline| outline.to_string().len() < 100));
        assert!(outlines.iter().zip(&objects).all(|(outline, object)| stash.whole(outline).unwrap() == *object));

        let large = disk.lock().unwrap().iter().filter(|record| record.len() > SHARED_BYTES).count();
        assert_eq!(large, 1, "the first fits in memory, and the third equals the second");
        assert_eq!([batch_len(outlines.iter()), batch_len([Value::Null, Value::Null].iter())], [1, 2]);
    }
}
