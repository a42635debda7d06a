//! Cuts lists and watch events into the JSON of their objects without decoding those.
//!
//! `serde_json`'s `RawValue` would do this, but its feature gives a meaning to keys that any user can write.

use std::collections::VecDeque;

use bytes::Bytes;
use serde::Deserialize;
use serde::de::{Error as _, IgnoredAny};
use serde_json::Error;

/// One page of a list.
#[derive(Debug, Default)]
pub(crate) struct Page {
    pub(crate) metadata: Metadata,
    pub(crate) items: VecDeque<Bytes>,
    /// How many pages of the list came before it.
    pub(crate) index: usize,
}

/// What the loop needs of a list's or an object's metadata.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Metadata {
    pub(crate) resource_version: Option<String>,
    #[serde(rename = "continue")]
    pub(crate) next: Option<String>,
}

pub(crate) fn list(body: Bytes) -> Result<Page, Error> {
    let mut page = Page::default();
    Cursor(body).fields(&mut |name, cursor| {
        match name {
            "metadata" => page.metadata = serde_json::from_slice(&cursor.value()?)?,
            "items" if cursor.eat(b'[') => {
                while !cursor.eat(b']') {
                    page.items.push_back(cursor.value()?);
                    cursor.eat(b',');
                }
            }
            _ => drop(cursor.value()?),
        }
        Ok(())
    })?;
    Ok(page)
}

/// The type and the object of a watch event.
pub(crate) fn event(line: Bytes) -> Result<(String, Bytes), Error> {
    // API servers write it so, and then the object need not be scanned for its end.
    if let Some(object) =
        line.strip_prefix(br#"{"type":"MODIFIED","object":"#).and_then(|rest| rest.strip_suffix(b"}}\n"))
    {
        let start = line.len() - object.len() - 3;
        return Ok(("MODIFIED".to_owned(), line.slice(start..=start + object.len())));
    }
    let (mut kind, mut object) = (String::new(), Bytes::new());
    Cursor(line).fields(&mut |name, cursor| {
        let value = cursor.value()?;
        match name {
            "type" => kind = serde_json::from_slice(&value)?,
            "object" => object = value,
            _ => {}
        }
        Ok(())
    })?;
    Ok((kind, object))
}

pub(crate) fn resource_version(object: &Bytes) -> Option<String> {
    let mut version = None;
    // Stops at the metadata, which comes before the large parts.
    let _stopped = Cursor(object.clone()).fields(&mut |name, cursor| {
        if name != "metadata" {
            return cursor.value().map(drop);
        }
        version = Metadata::deserialize(&mut serde_json::Deserializer::from_slice(&cursor.0))?.resource_version;
        Err(Error::custom("found"))
    });
    version.filter(|version| !version.is_empty())
}

/// The JSON text that is still to be read.
struct Cursor(Bytes);

type Visit<'a> = &'a mut dyn FnMut(&str, &mut Cursor) -> Result<(), Error>;

impl Cursor {
    /// Calls `visit` at the value of each field of an object; it must consume that value.
    fn fields(&mut self, visit: Visit<'_>) -> Result<(), Error> {
        if !self.eat(b'{') {
            return Err(Error::custom("expected a JSON object"));
        }
        while !self.eat(b'}') {
            let name: String = serde_json::from_slice(&self.value()?)?;
            self.eat(b':');
            visit(&name, self)?;
            self.eat(b',');
        }
        Ok(())
    }

    fn value(&mut self) -> Result<Bytes, Error> {
        let mut values = serde_json::Deserializer::from_slice(&self.0).into_iter::<IgnoredAny>();
        values.next().ok_or_else(|| Error::custom("unexpected end of JSON"))??;
        let end = values.byte_offset();
        Ok(self.0.split_to(end))
    }

    /// Consumes `byte` if it is the next one that is not white space.
    fn eat(&mut self, byte: u8) -> bool {
        let next = self.0.iter().position(|next| !next.is_ascii_whitespace());
        let Some(at) = next.filter(|at| self.0[*at] == byte) else { return false };
        drop(self.0.split_to(at + 1));
        true
    }
}
