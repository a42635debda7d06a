//! Warnings gathered while a request is handled, sent as `Warning` headers.

use parking_lot::Mutex;

/// Up to this many characters in all, warnings are sent whole. Beyond it each is cut and later ones are dropped, so that
/// headers stay within what clients accept.
const TOTAL_CHARACTERS: usize = 4096;
const CUT_CHARACTERS: usize = 256;

/// An append-only, deduplicated, bounded list.
#[derive(Debug, Default)]
pub struct Warnings(Mutex<Gathered>);

#[derive(Debug, Default)]
struct Gathered {
    texts: Vec<String>,
    characters: usize,
    characters_if_cut: usize,
}

impl Warnings {
    pub fn add(&self, text: impl Into<String>) {
        let text = text.into();
        let mut all = self.0.lock();
        if text.is_empty() || all.characters_if_cut >= TOTAL_CHARACTERS || all.texts.contains(&text) {
            return;
        }
        let characters = text.chars().count();
        all.characters += characters;
        all.characters_if_cut += characters.min(CUT_CHARACTERS);
        all.texts.push(text);
    }

    pub fn take(&self) -> Vec<String> {
        let Gathered { texts, characters, .. } = std::mem::take(&mut *self.0.lock());
        if characters <= TOTAL_CHARACTERS {
            return texts;
        }
        texts.iter().map(|text| text.chars().take(CUT_CHARACTERS).collect()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_cut_only_when_they_are_too_long_together() {
        let lengths = |count: usize| {
            let warnings = Warnings::default();
            (0..count).for_each(|number| warnings.add(format!("{number:<1000}")));
            warnings.take().iter().map(String::len).collect::<Vec<_>>()
        };
        assert_eq!([4, 5, 40].map(lengths), [vec![1000; 4], vec![256; 5], vec![256; 16]]);
    }
}
