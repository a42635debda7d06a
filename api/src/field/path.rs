//! The path of a field, as messages show it.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};

/// A longer key is cut, for it is copied into the path of everything below it.
const MAX_KEY_BYTES: usize = 4096;
/// Validation makes hundreds of paths for a valid object and shows none, so the usual ones are not allocated. With more
/// room, a `FieldError` would be too large to return by value.
const INLINE_BYTES: usize = 54;

/// A path to a field as messages show it: `spec.containers[0].env[name]`.
#[derive(Clone)]
pub struct FieldPath(Text);

#[derive(Clone)]
enum Text {
    Inline { length: u8, bytes: [u8; INLINE_BYTES] },
    Allocated(String),
}

impl FieldPath {
    /// A path of one field.
    #[inline]
    pub fn new(name: &str) -> Self {
        Self::root().with([name])
    }

    /// The path of the object itself, under which [`FieldPath::child`] gives plain field names.
    #[inline]
    pub fn root() -> Self {
        Self(Text::Inline { length: 0, bytes: [0; INLINE_BYTES] })
    }

    pub fn child(&self, name: &str) -> Self {
        if self.as_bytes().is_empty() { Self::new(name) } else { self.with([".", name]) }
    }

    pub fn index(&self, index: usize) -> Self {
        match "0123456789".get(index..=index) {
            Some(digit) => self.with(["[", digit, "]"]),
            None => self.with(["[", &index.to_string(), "]"]),
        }
    }

    pub fn key(&self, key: &str) -> Self {
        self.with(["[", &key[..key.floor_char_boundary(MAX_KEY_BYTES)], "]"])
    }

    pub fn as_str(&self) -> &str {
        match &self.0 {
            // Only whole strings were appended.
            Text::Inline { .. } => std::str::from_utf8(self.as_bytes()).unwrap_or_default(),
            Text::Allocated(text) => text,
        }
    }

    fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Text::Inline { length, bytes } => &bytes[..usize::from(*length)],
            Text::Allocated(text) => text.as_bytes(),
        }
    }

    #[inline]
    fn with<const N: usize>(&self, parts: [&str; N]) -> Self {
        let total = parts.iter().fold(self.as_bytes().len(), |sum, part| sum + part.len());
        match (&self.0, u8::try_from(total)) {
            (&Text::Inline { length, mut bytes }, Ok(grown)) if total <= INLINE_BYTES => {
                let mut end = usize::from(length);
                for part in parts {
                    bytes[end..end + part.len()].copy_from_slice(part.as_bytes());
                    end += part.len();
                }
                Self(Text::Inline { length: grown, bytes })
            }
            _ => self.allocated(&parts, total),
        }
    }

    fn allocated(&self, parts: &[&str], total: usize) -> Self {
        let mut text = String::with_capacity(total);
        text.push_str(self.as_str());
        text.extend(parts.iter().copied());
        Self(Text::Allocated(text))
    }
}

impl Default for FieldPath {
    fn default() -> Self {
        Self::root()
    }
}

impl PartialEq for FieldPath {
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for FieldPath {}

impl Ord for FieldPath {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }
}

impl PartialOrd for FieldPath {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for FieldPath {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

impl fmt::Debug for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FieldPath").field(&self.as_str()).finish()
    }
}

impl fmt::Display for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_reads_the_same_at_every_length() {
        for length in 1..2 * INLINE_BYTES {
            let name = "n".repeat(length);
            let path = FieldPath::root().child(&name).index(7).child("é").index(10).key("k");

            assert_eq!(path.as_str(), format!("{name}[7].é[10][k]"));
            assert_eq!(path, FieldPath::new(path.as_str()));
        }
    }
}
