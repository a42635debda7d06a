//! Records of the API server's own that are no objects: a line of text, each under a key of its own.
//!
//! What stands under a key and cannot be read is an error, never the same as nothing: an absent record may be made anew.

use std::fmt::Display;
use std::str::FromStr;

use bytes::Bytes;
use quorate_raft_store::{KeyValue, Revision};

use super::StoredError;
use super::stored::printable;

/// The format of the records that begin with one, as their first word.
pub const FORMAT: u8 = 1;

/// A record as the store has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    key: Bytes,
    pub text: String,
    pub revision: Revision,
}

impl Record {
    pub fn open(kv: &KeyValue) -> Result<Self, StoredError> {
        let text = std::str::from_utf8(&kv.value)
            .map_err(|error| StoredError::Damaged { key: printable(&kv.key), detail: error.to_string() })?;
        Ok(Self { key: kv.key.clone(), text: text.to_owned(), revision: kv.mod_revision })
    }

    /// The whole text, as what it stands for.
    pub fn parse<T: FromStr<Err: Display>>(&self) -> Result<T, StoredError> {
        self.read(&self.text)
    }

    /// The words after the format, of which there are `N`.
    pub fn words<const N: usize>(&self) -> Result<[&str; N], StoredError> {
        let mut words = self.text.splitn(N + 1, ' ');
        let format: u8 = self.read(words.next().unwrap_or_default())?;
        if format != FORMAT {
            return Err(StoredError::Format { key: printable(&self.key), format });
        }
        let words: Vec<&str> = words.collect();
        let count = words.len();
        words.try_into().map_err(|_| self.damaged(format!("{count} words, not {N}")))
    }

    /// One word, as what it stands for.
    pub fn read<T: FromStr<Err: Display>>(&self, word: &str) -> Result<T, StoredError> {
        word.parse().map_err(|error| self.damaged(format!("{word:?}: {error}")))
    }

    fn damaged(&self, detail: String) -> StoredError {
        StoredError::Damaged { key: printable(&self.key), detail }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(value: &'static [u8]) -> Result<Record, StoredError> {
        let (key, value, revision) = (Bytes::from("k"), Bytes::from_static(value), Revision(3));
        Record::open(&KeyValue { key, value, create_revision: revision, mod_revision: revision, version: 1 })
    }

    #[test]
    fn words_follow_their_format() {
        let words = |value| record(value)?.words::<2>().map(|words| words.map(str::to_owned));
        let failure = |value| words(value).unwrap_err().to_string();
        assert_eq!(words(b"1 7 m a"), Ok(["7".to_owned(), "m a".to_owned()]));
        assert_eq!(failure(b"2 7 m"), "what is stored as k has format 2, this version reads 1");
        assert_eq!(failure(b"1 7"), "what is stored as k is damaged: 1 words, not 2");
        assert_eq!(failure(b""), "what is stored as k is damaged: \"\": cannot parse integer from empty string");
        assert_eq!(failure(b"seven"), "what is stored as k is damaged: \"seven\": invalid digit found in string");
        assert_eq!(
            failure(b"1 7 \xff"),
            "what is stored as k is damaged: invalid utf-8 sequence of 1 bytes from index 4"
        );
    }
}
