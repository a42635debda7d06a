//! `shardSelector`: the objects whose uid or namespace hashes into some ranges (upstream's `ShardedListAndWatch`).
//!
//! `shardRange(object.metadata.uid, '0x0000000000000000', '0x8000000000000000') || shardRange(…)`

use std::fmt;
use std::ops::Range;

use thiserror::Error;

/// Each object is compared with every range.
const MAX_RANGES: usize = 1_024;
const DIGITS: usize = 16;
/// Just past the last hash.
const END: u128 = 1 << 64;
/// Of FNV-1a in 64 bits.
const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
const PRIME: u64 = 0x0100_0000_01b3;

/// What is hashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardKey {
    Uid,
    Namespace,
}

impl ShardKey {
    fn path(self) -> &'static str {
        match self {
            Self::Uid => "object.metadata.uid",
            Self::Namespace => "object.metadata.namespace",
        }
    }
}

/// Its `Display` is the normal form, which a list repeats in `metadata.shardInfo`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardSelector {
    pub key: ShardKey,
    ranges: Vec<Range<u128>>,
}

/// In upstream's words, but for faults of syntax, which upstream leaves to its parser of CEL.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("invalid shard selector: {0}")]
pub struct BadShardSelector(String);

impl ShardSelector {
    pub fn parse(text: &str) -> Result<Self, BadShardSelector> {
        Self::read(text).map_err(BadShardSelector)
    }

    fn read(text: &str) -> Result<Self, String> {
        if text.trim().is_empty() {
            return Err("empty shard selector is not allowed; omit the parameter for unfiltered lists".to_owned());
        }
        let mut depth = 0;
        let calls = text.split("||").take(MAX_RANGES + 1).map(|term| call(term, &mut depth));
        let (keys, ranges): (Vec<_>, Vec<_>) = calls.collect::<Result<_, _>>()?;
        if ranges.len() > MAX_RANGES {
            return Err(format!("more than {MAX_RANGES} ranges"));
        }
        let key = *keys.first().filter(|_| depth == 0).ok_or_else(syntax)?;
        match keys.iter().find(|other| **other != key) {
            Some(other) => {
                Err(format!("all shard ranges must use the same field, got {:?} and {:?}", key.path(), other.path()))
            }
            None => Ok(Self { key, ranges }),
        }
    }

    /// `value` is what an object has at [`ShardSelector::key`].
    pub fn matches(&self, value: &[u8]) -> bool {
        let hash = value.iter().fold(OFFSET_BASIS, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(PRIME));
        self.ranges.iter().any(|range| range.contains(&u128::from(hash)))
    }
}

impl fmt::Display for ShardSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, Range { start, end }) in self.ranges.iter().enumerate() {
            let or = if index == 0 { "" } else { " || " };
            write!(f, "{or}shardRange({}, '{start:#018x}', '{end:#018x}')", self.key.path())?;
        }
        Ok(())
    }
}

fn syntax() -> String {
    "expected shardRange() call or || operator".to_owned()
}

/// One call. Parentheses around calls mean nothing where there is one operator: they need only pair up.
fn call(term: &str, depth: &mut usize) -> Result<(ShardKey, Range<u128>), String> {
    let bare = term.trim_start_matches(|letter: char| letter == '(' || letter.is_whitespace());
    let (name, rest) = bare.split_once('(').ok_or_else(syntax)?;
    let (arguments, behind) = rest.split_once(')').ok_or_else(syntax)?;
    let opened = term[..term.len() - bare.len()].matches('(').count();
    *depth = (*depth + opened).checked_sub(behind.matches(')').count()).ok_or_else(syntax)?;
    if !behind.chars().all(|letter| letter == ')' || letter.is_whitespace()) {
        return Err(syntax());
    }
    if name.trim() != "shardRange" {
        return Err(format!("unsupported function {:?}; only shardRange() and || are allowed", name.trim()));
    }
    let arguments: Vec<&str> = arguments.split(',').map(str::trim).collect();
    let [path, start, end] = arguments[..] else {
        let count = arguments.iter().filter(|argument| !argument.is_empty()).count();
        return Err(format!("shardRange() requires exactly 3 arguments, got {count}"));
    };
    let keys = [ShardKey::Uid, ShardKey::Namespace];
    let unsupported = || format!("unsupported field path {path:?}; supported: {}", keys.map(ShardKey::path).join(", "));
    let key = keys.into_iter().find(|key| key.path() == path).ok_or_else(unsupported)?;
    match (bound(start, "hexStart")?, bound(end, "hexEnd")?) {
        (start, end) if start < end => Ok((key, start..end)),
        (start, end) => Err(format!("shard range start {start:#018x} must be less than end {end:#018x}")),
    }
}

fn bound(literal: &str, name: &str) -> Result<u128, String> {
    let text = ['\'', '"'].into_iter().find_map(|quote| literal.strip_prefix(quote)?.strip_suffix(quote));
    let text = text.ok_or_else(|| format!("{name} must be a string literal (e.g. '0xff')"))?;
    let digits = text.strip_prefix("0x").ok_or_else(|| format!("{name} must have '0x' prefix, got {text:?}"))?;
    let stray = digits.chars().find(|digit| !matches!(digit, '0'..='9' | 'a'..='f'));
    Err(match (digits.len(), stray, u128::from_str_radix(digits, 16)) {
        (DIGITS, None, Ok(value)) | (17, None, Ok(value @ END)) => return Ok(value),
        (0, ..) => format!("{name}: hex value is required after '0x'"),
        (length @ 18.., ..) => format!("{name}: hex value too long ({length} chars, max 17): {digits:?}"),
        (_, Some(stray), _) => format!("{name}: invalid hex character \"{stray}\" in {text:?}"),
        (17, ..) => format!("{name}: 17-digit hex value must be '{END:#x}' (2^64), got {text:?}"),
        _ => {
            format!("{name} must be a 0x-prefixed 16-digit hex value, got {text:?} (did you mean \"0x{digits:0>16}\"?)")
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uids(start: &str, end: &str) -> String {
        format!("shardRange(object.metadata.uid, '{start}', '{end}')")
    }

    #[test]
    fn a_range_holds_its_start_and_not_its_end() {
        let hash_of_a = "0xaf63dc4c8601ec8c";
        let (below, from) = (uids("0x0000000000000000", hash_of_a), uids(hash_of_a, "0x10000000000000000"));
        let both = format!(" ( ({})||{from} )", below.replace('\'', "\""));
        let selectors = [&below, &from, &both].map(|text| ShardSelector::parse(text).unwrap());
        assert_eq!(selectors.each_ref().map(|selector| selector.matches(b"a")), [false, true, true]);
        assert_eq!(selectors[2].to_string(), format!("{below} || {from}"));
    }

    #[test]
    fn faults_are_named() {
        let one = "0x0000000000000001";
        let good = uids(one, "0x0000000000000002");
        for (text, why) in [
            (format!("({good}"), "expected shardRange() call or || operator"),
            (format!("{good} && {good}"), "expected shardRange() call or || operator"),
            ("size(x)".to_owned(), "unsupported function \"size\"; only shardRange() and || are allowed"),
            ("shardRange()".to_owned(), "shardRange() requires exactly 3 arguments, got 0"),
            (uids(one, one), "shard range start 0x0000000000000001 must be less than end 0x0000000000000001"),
            (uids(one, "0xF"), "hexEnd: invalid hex character \"F\" in \"0xF\""),
            (
                uids("0x1", one),
                "hexStart must be a 0x-prefixed 16-digit hex value, got \"0x1\" (did you mean \"0x0000000000000001\"?)",
            ),
            (
                format!("{good}||{}", good.replace("uid", "namespace")),
                "all shard ranges must use the same field, got \"object.metadata.uid\" and \"object.metadata.namespace\"",
            ),
            (vec![good; MAX_RANGES + 1].join("||"), "more than 1024 ranges"),
        ] {
            assert_eq!(ShardSelector::parse(&text), Err(BadShardSelector(why.to_owned())));
        }
    }
}
