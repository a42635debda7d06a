//! The Accept header, read as upstream reads it: only the first such header counts, and `q=0` excludes nothing.

use http::HeaderValue;

/// More alternatives are not looked at.
const MAX_ALTERNATIVES: usize = 32;

/// One media range with its parameters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Alternative<'a> {
    range: &'a str,
    parameters: &'a str,
    quality: f32,
}

/// The most wanted first: exact types before wildcards, then by quality. No header accepts anything.
pub(crate) fn alternatives(accept: Option<&HeaderValue>) -> Vec<Alternative<'_>> {
    let text = accept.filter(|value| !value.is_empty()).map_or("*/*", |value| value.to_str().unwrap_or_default());
    let mut all: Vec<Alternative<'_>> = text.split(',').take(MAX_ALTERNATIVES).map(Alternative::parse).collect();
    all.sort_by(|one, other| one.breadth().cmp(&other.breadth()).then(other.quality.total_cmp(&one.quality)));
    all
}

impl<'a> Alternative<'a> {
    fn parse(text: &'a str) -> Self {
        let (range, parameters) = text.split_once(';').unwrap_or((text, ""));
        let plain = Self { range: range.trim(), parameters, quality: 1.0 };
        plain.parameter("q").map_or(plain, |quality| Self { quality: quality.parse().unwrap_or(0.0), ..plain })
    }

    /// 0 for one type. All types of the API are `application/…`.
    fn breadth(&self) -> u8 {
        match self.range {
            "*" | "*/*" => 2,
            "application/*" => 1,
            _ => 0,
        }
    }

    pub(crate) fn covers(&self, media_type: &str) -> bool {
        self.breadth() > 0 || self.range == media_type
    }

    /// As [`Alternative::covers`] for upstream's router, which knows one wildcard only.
    pub(super) fn routes_to(&self, media_type: &str) -> bool {
        self.range == "*/*" || self.range == media_type
    }

    pub(crate) fn parameter(&self, name: &str) -> Option<&'a str> {
        let mut pairs = self.parameters.rsplit(';').filter_map(|pair| pair.split_once('='));
        pairs.find(|(key, value)| key.trim() == name && !value.is_empty()).map(|(_, value)| value.trim())
    }

    /// Group, version and kind as which the answer is wanted; all empty for the object itself.
    pub(crate) fn target(&self) -> [&'a str; 3] {
        ["g", "v", "as"].map(|name| self.parameter(name).unwrap_or_default())
    }
}
