//! Sets of completion indexes, in the API's text form: `1,3-5,7`.

use std::fmt;

/// Sorted ranges, first and last index of each, that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Indexes(Vec<(usize, usize)>);

impl Indexes {
    /// Leaves out indexes from `completions` on, which an elastic Job has after it was scaled down.
    pub(super) fn parse(text: &str, completions: usize) -> Self {
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let (first, last): (usize, usize) = (first.parse().ok()?, last.parse().ok()?);
            (first <= last && first < completions).then(|| (first, last.min(completions - 1)))
        };
        Self::merged(text.split(',').filter_map(range).collect())
    }

    fn merged(mut ranges: Vec<(usize, usize)>) -> Self {
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let joins = next.0 <= kept.1 + 1;
            if joins {
                kept.1 = kept.1.max(next.1);
            }
            joins
        });
        Self(ranges)
    }

    pub(super) fn with(&self, more: Vec<usize>) -> Self {
        self.union(&Self(more.into_iter().map(|index| (index, index)).collect()))
    }

    pub(super) fn union(&self, other: &Self) -> Self {
        Self::merged([self.0.as_slice(), other.0.as_slice()].concat())
    }

    pub(super) fn count(&self) -> usize {
        self.0.iter().map(|(first, last)| last - first + 1).sum()
    }

    pub(super) fn contains(&self, index: usize) -> bool {
        self.0.get(self.0.partition_point(|(_, last)| *last < index)).is_some_and(|(first, _)| *first <= index)
    }

    /// The indexes below `completions` that are not in the set, in order.
    pub(super) fn missing(&self, completions: usize) -> impl Iterator<Item = usize> {
        let starts = [0].into_iter().chain(self.0.iter().map(|(_, last)| last + 1));
        let ends = self.0.iter().map(|(first, _)| *first).chain([completions]);
        starts.zip(ends).flat_map(move |(start, end)| start..end.min(completions))
    }
}

impl fmt::Display for Indexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, (first, last)) in self.0.iter().enumerate() {
            let comma = if position == 0 { "" } else { "," };
            match last - first {
                0 => write!(f, "{comma}{first}")?,
                1 => write!(f, "{comma}{first},{last}")?,
                _ => write!(f, "{comma}{first}-{last}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Indexes;

    #[test]
    fn ranges_are_joined_and_clipped() {
        let indexes = Indexes::parse("1,3-5,8-20,x,30", 10).with(vec![0, 6, 4]);
        assert_eq!((indexes.to_string().as_str(), indexes.count()), ("0,1,3-6,8,9", 8));
        assert_eq!(indexes.missing(12).collect::<Vec<_>>(), [2, 7, 10, 11]);
        assert!(indexes.contains(6) && !indexes.contains(7) && !indexes.contains(10));
        assert_eq!(Indexes::parse("0", 0), Indexes::default());
    }
}
