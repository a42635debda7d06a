//! A list in pieces, for one that is sent as it is read: head, items, tail.

use serde_json::{Value, json};

use super::wire::Writer;
use super::{EncodeError, begin, encode, end, envelope};
use crate::name::Gvk;
use crate::schema::Type;

/// One item as a field of a list of type `list`.
pub fn item(list: &'static Type, item: &Value) -> Result<Vec<u8>, EncodeError> {
    let items = list.field("items").and_then(|items| Some((items.number, items.message()?)));
    let (number, of) =
        items.ok_or_else(|| EncodeError { message: list.name, field: "items", problem: "not a list".to_owned() })?;
    let mut out = Writer::new(Vec::new());
    out.try_nested(number, |out| encode::message(of, item, out))?;
    Ok(out.into_bytes())
}

/// What stands before and behind items that are `item_bytes` long together.
pub fn around(
    gvk: &Gvk,
    list: &'static Type,
    metadata: &Value,
    item_bytes: usize,
) -> Result<(Vec<u8>, Vec<u8>), EncodeError> {
    let mut empty = Writer::new(Vec::new());
    encode::message(list, &json!({"metadata": metadata}), &mut empty)?;
    let empty = empty.into_bytes();
    let mut head = begin(gvk);
    head.announce(envelope::RAW, empty.len() + item_bytes);
    Ok(([head.into_bytes(), empty].concat(), end(Writer::new(Vec::new()))))
}
