//! From CBOR to the JSON value it stands for. Faults are in the words of upstream's decoder.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Number, Value};

use super::{
    ARRAY, BREAK, BYTES, FALSE, FLOAT16, FLOAT32, FLOAT64, MAP, NEGATIVE, NULL, Place, TAG, TAG_BASE64, TEXT, TRUE,
    UNSIGNED,
};
use crate::codec::extent::ObjectCount;
use crate::codec::{DecodeError, Decoded, MAX_DEPTH, MAX_FINDING_BYTES, unicode};
use crate::quote::{clip, quote};

const TAG_EPOCH: u64 = 1;
const TAGS_BIGNUM: [u64; 2] = [2, 3];
const TAG_BASE64_URL: u64 = 21;
const TAG_BASE16: u64 = 23;

/// One data item and nothing after it; the warning is of the first unknown field.
pub(super) fn document(bytes: &[u8], place: Place) -> Result<Decoded, DecodeError> {
    if bytes.is_empty() {
        return Err(DecodeError::Syntax("EOF".to_owned()));
    }
    let mut reader = Reader { rest: bytes, objects: ObjectCount::default(), unknown: None };
    let value = reader.item(place, MAX_DEPTH)?;
    let left = reader.rest.len();
    if left > 0 {
        return Err(fault(&format!("{left} bytes of extraneous data starting at index {}", bytes.len() - left)));
    }
    let unknown = reader.unknown.map(|index| format!("cbor: found unknown field at map element index {index}"));
    Ok(Decoded { value, warnings: unknown.into_iter().collect() })
}

pub(super) fn type_name(major: u8) -> &'static str {
    match major {
        UNSIGNED => "positive integer",
        NEGATIVE => "negative integer",
        BYTES => "byte string",
        TEXT => "UTF-8 text string",
        ARRAY => "array",
        MAP => "map",
        TAG => "tag",
        _ => "primitives",
    }
}

struct Reader<'a> {
    rest: &'a [u8],
    objects: ObjectCount,
    unknown: Option<usize>,
}

#[derive(Clone, Copy)]
struct Head {
    initial: u8,
    major: u8,
    /// `None`: of indefinite length.
    argument: Option<u64>,
}

impl<'a> Reader<'a> {
    fn take(&mut self, length: u64) -> Result<&'a [u8], DecodeError> {
        let parts = usize::try_from(length).ok().and_then(|length| self.rest.split_at_checked(length));
        let (taken, rest) = parts.ok_or_else(|| DecodeError::Syntax("unexpected EOF".to_owned()))?;
        self.rest = rest;
        Ok(taken)
    }

    fn head(&mut self) -> Result<Head, DecodeError> {
        let initial = self.take(1)?[0];
        let (major, information) = (initial >> 5, initial & 0x1f);
        let argument = match information {
            0..24 => Some(u64::from(information)),
            24..28 => Some(self.take(1 << (information - 24))?.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte))),
            31 if (BYTES..=MAP).contains(&major) => None,
            _ if initial == BREAK => return Err(fault("unexpected \"break\" code")),
            _ => {
                return Err(fault(&format!(
                    "invalid additional information {information} for type {}",
                    type_name(major)
                )));
            }
        };
        Ok(Head { initial, major, argument })
    }

    /// Whether what began with `head` has more than `count` parts. No memory is taken on the word of a length.
    fn has_more(&mut self, head: Head, count: usize) -> bool {
        match (head.argument, self.rest) {
            (Some(length), _) => (count as u64) < length,
            (None, [BREAK, rest @ ..]) => {
                self.rest = rest;
                false
            }
            (None, _) => true,
        }
    }

    fn item(&mut self, place: Place, depth: usize) -> Result<Value, DecodeError> {
        let (mut head, mut tag) = (self.head()?, None);
        while head.major == TAG {
            tag = head.argument;
            if tag.is_some_and(|tag| TAGS_BIGNUM.contains(&tag)) {
                return Err(unaccepted(head, "bignum"));
            }
            head = self.head()?;
        }
        let below = || depth.checked_sub(1).ok_or(DecodeError::TooDeep);
        let value = match head.major {
            UNSIGNED | NEGATIVE => integer(head)?,
            BYTES => Value::String(bytes_as_text(&self.string(head)?, tag)),
            TEXT => Value::String(String::from_utf8(self.string(head)?).map_err(|_| fault("invalid UTF-8 string"))?),
            ARRAY => self.array(head, place, below()?)?,
            MAP => self.map(head, place, below()?)?,
            _ => simple(head)?,
        };
        if tag == Some(TAG_EPOCH) { epoch_time(head, &value) } else { Ok(value) }
    }

    fn string(&mut self, head: Head) -> Result<Vec<u8>, DecodeError> {
        if let Some(length) = head.argument {
            return self.take(length).map(<[u8]>::to_vec);
        }
        let (mut whole, name) = (Vec::new(), type_name(head.major));
        while self.has_more(head, 0) {
            let chunk = self.head()?;
            if chunk.major != head.major {
                return Err(fault(&format!(
                    "wrong element type {} for indefinite-length {name}",
                    type_name(chunk.major)
                )));
            }
            let nested = || fault(&format!("indefinite-length {name} chunk is not definite-length"));
            whole.extend(self.take(chunk.argument.ok_or_else(nested)?)?);
        }
        Ok(whole)
    }

    fn array(&mut self, head: Head, place: Place, depth: usize) -> Result<Value, DecodeError> {
        let mut items = Vec::new();
        while self.has_more(head, items.len()) {
            items.push(self.item(place, depth)?);
        }
        Ok(Value::Array(items))
    }

    fn map(&mut self, head: Head, place: Place, depth: usize) -> Result<Value, DecodeError> {
        let mut entries = Map::new();
        while self.has_more(head, entries.len()) {
            let (index, found) = (entries.len(), self.rest.first().map_or("", |initial| type_name(initial >> 5)));
            let Value::String(name) = self.item(Place::Other, depth)? else {
                return Err(fault(&format!("cannot unmarshal {found} into Go value of type string")));
            };
            if entries.contains_key(&name) {
                let shown = clip(quote(&name), MAX_FINDING_BYTES);
                let text = format!("cbor: found duplicate map key {shown} at map element index {index}");
                return Err(DecodeError::BadScalar(text));
            }
            let below = place.below(&name);
            if below.is_none() {
                self.unknown.get_or_insert(index);
            }
            entries.insert(name, self.item(below.unwrap_or(Place::Other), depth)?);
        }
        self.objects.add(usize::from(!entries.is_empty()))?;
        Ok(Value::Object(entries))
    }
}

fn integer(head: Head) -> Result<Value, DecodeError> {
    let argument = i128::from(head.argument.unwrap_or_default());
    let value = if head.major == NEGATIVE { !argument } else { argument };
    i64::try_from(value).map(Value::from).map_err(|_| {
        let found = type_name(head.major);
        fault(&format!("cannot unmarshal {found} into Go value of type int64 ({value} overflows Go's int64)"))
    })
}

fn bytes_as_text(bytes: &[u8], tag: Option<u64>) -> String {
    match tag {
        Some(TAG_BASE64) => STANDARD.encode(bytes),
        Some(TAG_BASE64_URL) => URL_SAFE_NO_PAD.encode(bytes),
        Some(TAG_BASE16) => {
            let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
            digits.filter_map(|digit| char::from_digit(u32::from(digit), 16)).collect()
        }
        _ => unicode::lossy(bytes),
    }
}

fn simple(head: Head) -> Result<Value, DecodeError> {
    let bits = head.argument.unwrap_or_default();
    #[expect(clippy::cast_possible_truncation, reason = "no more bytes than these were read")]
    let value = match head.initial {
        FALSE | TRUE => return Ok(Value::Bool(head.initial == TRUE)),
        NULL => return Ok(Value::Null),
        FLOAT16 => half_precision(bits as u16),
        FLOAT32 => f64::from(f32::from_bits(bits as u32)),
        FLOAT64 => f64::from_bits(bits),
        _ => return Err(unaccepted(head, &format!("simple value {bits} is not recognized"))),
    };
    let what = if value.is_nan() { "floating-point NaN" } else { "floating-point infinity" };
    Number::from_f64(value).map(Value::Number).ok_or_else(|| unaccepted(head, what))
}

/// IEEE 754: a sign, five bits of exponent, ten of fraction.
fn half_precision(bits: u16) -> f64 {
    let magnitude = match (bits >> 10 & 0x1f, bits & 0x3ff) {
        (0, fraction) => f64::from(fraction) * 2f64.powi(-24),
        (31, 0) => f64::INFINITY,
        (31, _) => f64::NAN,
        (exponent, fraction) => f64::from(fraction | 0x400) * 2f64.powi(i32::from(exponent) - 25),
    };
    if bits >> 15 == 0 { magnitude } else { -magnitude }
}

fn epoch_time(head: Head, seconds: &Value) -> Result<Value, DecodeError> {
    let seconds = seconds.as_f64().ok_or_else(|| {
        let found = type_name(head.major);
        fault(&format!("tag number 1 must be followed by integer or floating-point number, got {found}"))
    })?;
    let time = SignedDuration::try_from_secs_f64(seconds).and_then(Timestamp::from_duration);
    time.map(|time| time.to_string().into()).map_err(|_| fault("decoded time cannot be represented in RFC3339 format"))
}

fn unaccepted(head: Head, what: &str) -> DecodeError {
    fault(&format!("data item of cbor type {} is not accepted by protocol: {what}", type_name(head.major)))
}

fn fault(words: &str) -> DecodeError {
    DecodeError::Syntax(format!("cbor: {words}"))
}
