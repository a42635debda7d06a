//! A read-only walk over a bbolt file, etcd's storage format. Every offset in the file is checked before it is used.

use std::fs::File;
use std::os::unix::fs::FileExt;

use anyhow::{Context, bail, ensure};

const MAGIC: u64 = 0xED0C_DAED;
const VERSION: u64 = 2;
/// The size of a page's header, of each of its elements, and of a bucket's header.
const HEADER: usize = 16;
const META_BYTES: usize = 80;
/// From 1 KiB to 16 MiB.
const PAGE_SIZE_BITS: std::ops::RangeInclusive<u32> = 10..=24;
const ONE_META_PAGE: &str = "warning: one of the file's two meta pages is damaged; as in etcd, the other is used, and the last write may be missing";
const BRANCH: u64 = 1;
const LEAF: u64 = 2;
const MAX_DEPTH: usize = 32;

pub(super) type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> anyhow::Result<()>;

pub(super) struct Bolt {
    file: File,
    page_bytes: u64,
    pages: u64,
    root: u64,
    transaction: u64,
}

/// A little-endian number.
fn number(bytes: &[u8], at: usize, width: usize) -> anyhow::Result<u64> {
    let digits = bytes.get(at..at + width).context("a page is cut short")?;
    Ok(digits.iter().rev().fold(0, |sum, digit| (sum << 8) | u64::from(*digit)))
}

fn size(bytes: &[u8], at: usize) -> anyhow::Result<usize> {
    Ok(usize::try_from(number(bytes, at, 4)?)?)
}

/// FNV-1a.
fn checksum(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

pub(super) fn has_magic(file: &File) -> bool {
    let mut head = [0; HEADER + 4];
    let is_first = file.read_exact_at(&mut head, 0).is_ok() && number(&head, HEADER, 4).is_ok_and(|own| own == MAGIC);
    is_first || Bolt::at_second_meta(file).is_some()
}

impl Bolt {
    /// As of the later of the valid meta pages. bbolt writes them in turn, so a torn one is a transaction that never committed.
    pub(super) fn open(file: &File) -> anyhow::Result<Self> {
        let bolt = match (Self::at_meta(file, 0), Self::at_second_meta(file)) {
            (Ok(first), Some(second)) => std::cmp::max_by_key(second, first, |bolt| bolt.transaction),
            (Ok(only), None) | (Err(_), Some(only)) => {
                quorate_terminal::answer::say(ONE_META_PAGE)?;
                only
            }
            (Err(error), None) => return Err(error),
        };
        let length = file.metadata()?.len();
        ensure!(bolt.pages.checked_mul(bolt.page_bytes).is_some_and(|bytes| bytes <= length), "pages are missing");
        Ok(bolt)
    }

    /// Its offset is the page size, which a torn first page does not tell.
    fn at_second_meta(file: &File) -> Option<Self> {
        let at = |offset: u64| Self::at_meta(file, offset).ok().filter(|bolt| bolt.page_bytes == offset);
        PAGE_SIZE_BITS.into_iter().find_map(|bits| at(1 << bits))
    }

    fn at_meta(file: &File, offset: u64) -> anyhow::Result<Self> {
        let mut meta = [0; META_BYTES];
        file.read_exact_at(&mut meta, offset)?;
        ensure!(checksum(&meta[HEADER..72]) == number(&meta, 72, 8)?, "a meta page fails its checksum");
        ensure!(number(&meta, 20, 4)? == VERSION, "an unknown version of bbolt's format");
        let (page_bytes, root) = (number(&meta, 24, 4)?, number(&meta, 32, 8)?);
        let (pages, transaction) = (number(&meta, 56, 8)?, number(&meta, 64, 8)?);
        Ok(Self { file: file.try_clone()?, page_bytes, pages, root, transaction })
    }

    /// Visits the entries of a top-level bucket in key order; none if it does not exist.
    pub(super) fn bucket(&self, name: &str, visit: Visit<'_>) -> anyhow::Result<()> {
        let (mut found, mut budget) = (None, self.pages);
        self.walk(&self.page(self.root)?, 0, &mut budget, &mut |key, value| {
            if key == name.as_bytes() {
                found = Some(value.to_vec());
            }
            Ok(())
        })?;
        let Some(bucket) = found else { return Ok(()) };
        match number(&bucket, 0, 8)? {
            // A small bucket has its only page behind its header.
            0 => self.walk(bucket.get(HEADER..).unwrap_or_default(), 0, &mut budget, visit),
            root => self.walk(&self.page(root)?, 0, &mut budget, visit),
        }
    }

    fn page(&self, id: u64) -> anyhow::Result<Vec<u8>> {
        ensure!(id < self.pages, "page {id} is beyond the end");
        let mut header = [0; HEADER];
        self.file.read_exact_at(&mut header, id * self.page_bytes)?;
        let pages = number(&header, 12, 4)? + 1;
        ensure!(number(&header, 0, 8)? == id && id + pages <= self.pages, "page {id} has a wrong header");
        let mut page = vec![0; usize::try_from(pages * self.page_bytes)?];
        self.file.read_exact_at(&mut page, id * self.page_bytes)?;
        Ok(page)
    }

    /// `budget` counts the pages left to visit, so that a cycle ends.
    fn walk(&self, page: &[u8], depth: usize, budget: &mut u64, visit: Visit<'_>) -> anyhow::Result<()> {
        ensure!(depth < MAX_DEPTH && *budget > 0, "its pages form a cycle");
        *budget -= 1;
        let kind = number(page, 8, 2)?;
        for index in 1..=usize::try_from(number(page, 10, 2)?)? {
            let at = index * HEADER;
            match kind {
                BRANCH => self.walk(&self.page(number(page, at + 8, 8)?)?, depth + 1, budget, visit)?,
                LEAF => {
                    let (start, key_bytes) = (at + size(page, at + 4)?, size(page, at + 8)?);
                    let end = start + key_bytes + size(page, at + 12)?;
                    let (key, value) = page.get(start..end).context("an entry exceeds its page")?.split_at(key_bytes);
                    visit(key, value)?;
                }
                _ => bail!("a page of kind {kind} in a tree"),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE_BYTES: u64 = 8192;

    fn meta(transaction: u64) -> Vec<u8> {
        let words = [0, 0, MAGIC | VERSION << 32, PAGE_BYTES, 0, 0, 0, 2, transaction];
        let bytes: Vec<u8> = words.into_iter().flat_map(u64::to_le_bytes).collect();
        [&bytes[..], &checksum(&bytes[HEADER..]).to_le_bytes()].concat()
    }

    #[test]
    fn either_meta_page_may_be_torn() {
        let transaction = |torn: &[u64]| {
            let file = tempfile::tempfile().unwrap();
            file.set_len(2 * PAGE_BYTES).unwrap();
            for page in [0, 1].into_iter().filter(|page| !torn.contains(page)) {
                file.write_all_at(&meta(8 + page), page * PAGE_BYTES).unwrap();
            }
            Bolt::open(&file).ok().filter(|_| has_magic(&file)).map(|bolt| bolt.transaction)
        };
        assert_eq!([&[][..], &[0], &[1], &[0, 1]].map(transaction), [Some(9), Some(9), Some(8), None]);
    }
}
