//! Whole outputs with gaps: `…` within a line stands for any text of that line, and alone for any number of lines.
//! Empty lines and the width of white space do not count, since columns are as wide as the ages and names in them.

pub fn matches(pattern: &str, output: &str) -> bool {
    let line_fits = |wanted: &Vec<char>, found: &Vec<char>| fits(wanted, found, &'…', char::eq);
    fits(&lines(pattern), &lines(output), &vec!['…'], line_fits)
}

fn lines(text: &str) -> Vec<Vec<char>> {
    let lines = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    lines.filter(|line| !line.is_empty()).map(|line| line.chars().collect()).collect()
}

fn fits<T: PartialEq>(pattern: &[T], found: &[T], gap: &T, same: fn(&T, &T) -> bool) -> bool {
    match pattern.split_first() {
        None => found.is_empty(),
        Some((first, rest)) if first == gap => (0..=found.len()).any(|taken| fits(rest, &found[taken..], gap, same)),
        Some((first, rest)) => {
            found.first().is_some_and(|item| same(first, item)) && fits(rest, &found[1..], gap, same)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_gaps_and_white_space_may_differ() {
        for (pattern, output, wanted) in [
            ("", "\n", true),
            ("", "a", false),
            ("a", "", false),
            ("a b", " a \t b\n\n", true),
            ("a b", "ab", false),
            ("a", "a\nb", false),
            ("a…c", "abcbc", true),
            ("a…c", "abcb", false),
            ("a…c", "a\nc", false),
            ("a\n…\nc", "a\nc", true),
            ("…\nb\n…\nd", "a\nb\nc\nc\nd", true),
            ("…\nb\n…\na\n…", "a\nb", false),
        ] {
            assert_eq!(matches(pattern, output), wanted, "{pattern:?} against {output:?}");
        }
    }
}
