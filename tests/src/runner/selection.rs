//! The flags of `cargo test` that select tests. Any other flag belongs to the harness, or concerns only libtest's output.

/// Flags of libtest whose value may be the next word, which is then no filter.
const FLAGS_WITH_VALUE: [&str; 6] = ["--test-threads", "--color", "--format", "--logfile", "--shuffle-seed", "-Z"];

#[derive(Debug, Default)]
pub(super) struct Selection {
    filters: Vec<String>,
    skipped: Vec<String>,
    exact: bool,
    pub(super) list: bool,
    pub(super) runs_ignored: bool,
    pub(super) only_ignored: bool,
}

impl Selection {
    pub(super) fn parse(mut words: impl Iterator<Item = String>) -> Self {
        let mut selection = Self::default();

        while let Some(word) = words.next() {
            match word.as_str() {
                "--exact" => selection.exact = true,
                "--list" => selection.list = true,
                "--include-ignored" => selection.runs_ignored = true,
                "--ignored" => {
                    selection.runs_ignored = true;
                    selection.only_ignored = true;
                }
                "--skip" => selection.skipped.extend(words.next()),
                flag if FLAGS_WITH_VALUE.contains(&flag) => drop(words.next()),
                flag if flag.starts_with('-') => {
                    selection.skipped.extend(flag.strip_prefix("--skip=").map(str::to_owned));
                }
                _ => selection.filters.push(word),
            }
        }

        selection
    }

    pub(super) fn matches(&self, name: &str) -> bool {
        let matches = |filter: &String| if self.exact { name == filter } else { name.contains(filter) };

        (self.filters.is_empty() || self.filters.iter().any(matches)) && !self.skipped.iter().any(matches)
    }

    pub(super) fn is_filtered(&self) -> bool {
        !self.filters.is_empty() || !self.skipped.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_are_selected_as_libtest_selects_them() {
        for (words, expected) in [
            ("--long --test-threads 1 --color=never", "helm helm-crds gangs"),
            ("helm", "helm helm-crds"),
            ("helm --exact", "helm"),
            ("crds gangs", "helm-crds gangs"),
            ("--skip crds --skip=gangs", "helm"),
            ("--exact --skip helm", "helm-crds gangs"),
        ] {
            let selection = Selection::parse(words.split(' ').map(str::to_owned));
            let mut names = vec!["helm", "helm-crds", "gangs"];
            names.retain(|name| selection.matches(name));

            assert_eq!(names.join(" "), expected, "{words}");
        }
    }
}
