//! In which settings members differ, for how long, and whether a new member may serve. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_env::clock::Instant;

/// In place of a digest.
pub(super) const UNREADABLE: &str = "unreadable";
/// A rolling change takes its next step sooner.
const LASTING: Duration = Duration::from_secs(60);

/// What a member reports of its settings, by flag. A flag counts only among the members whose release reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fingerprint {
    /// No flag has a secret as its value.
    pub values: BTreeMap<String, String>,
    /// Of files' contents, and empty without a file. A digest confirms a guess of the content, so only members get it.
    pub digests: BTreeMap<String, String>,
}

/// Members by name.
pub(crate) type Members<'a> = BTreeMap<&'a str, &'a Fingerprint>;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Same,
    /// With the differences from the most similar member.
    Differs(String),
    /// No serving member has reported.
    Unknown,
}

/// Each flag in which the members differ, with a message that holds no digest.
pub(crate) fn differences(members: &Members<'_>) -> Vec<(String, String)> {
    let flags: BTreeSet<&String> =
        members.values().flat_map(|own| own.values.keys().chain(own.digests.keys())).collect();
    let describe = |flag: &String| {
        let each = differing_values(members, flag).or_else(|| differing_files(members, flag))?;
        Some((flag.clone(), format!("--{flag} differs between members: {each}")))
    };

    flags.into_iter().filter_map(describe).collect()
}

fn differing_values(members: &Members<'_>, flag: &str) -> Option<String> {
    let is_same = |one: &str, other: &str| {
        let duration = quorate_api::duration::nanoseconds;
        one == other || duration(one).is_ok_and(|one| duration(other) == Ok(one))
    };
    let groups = groups(members.iter().filter_map(|(name, own)| Some((*name, own.values.get(flag)?))), is_same)?;

    let each: Vec<String> = groups.iter().map(|(value, names)| format!("{value:?} on {}", names.join(", "))).collect();
    Some(each.join("; ") + "; give all the same value")
}

fn differing_files(members: &Members<'_>, flag: &str) -> Option<String> {
    let digests = members.iter().filter_map(|(name, own)| Some((*name, own.digests.get(flag)?)));
    let mut contents = std::iter::once("one content").chain(std::iter::repeat("another"));
    let describe = |(digest, names): (&str, Vec<&str>)| {
        let what = match digest {
            "" => "none",
            UNREADABLE => UNREADABLE,
            _ => contents.next().unwrap_or_default(),
        };
        format!("{what} on {}", names.join(", "))
    };

    let each: Vec<String> = groups(digests, |one, other| one == other)?.into_iter().map(describe).collect();
    Some(each.join("; ") + "; give all the same content")
}

/// The members that have each value, unless all agree.
fn groups<'a>(
    values: impl Iterator<Item = (&'a str, &'a String)>,
    is_same: impl Fn(&str, &str) -> bool,
) -> Option<Vec<(&'a str, Vec<&'a str>)>> {
    let mut groups: Vec<(&str, Vec<&str>)> = Vec::new();
    for (name, value) in values {
        match groups.iter_mut().find(|(known, _)| is_same(known, value)) {
            Some((_, names)) => names.push(name),
            None => groups.push((value.as_str(), vec![name])),
        }
    }

    (groups.len() > 1).then_some(groups)
}

/// A new member must equal one serving member in everything. During a rolling change, either side will do.
pub(crate) fn judge(name: &str, own: &Fingerprint, serving: &Members<'_>) -> Verdict {
    // A member of an older release reports less, and so would vouch for more.
    let compared = |other: &Fingerprint| other.values.len() + other.digests.len();
    let most = serving.values().map(|other| compared(other)).max();

    let candidates = serving.iter().filter(|(_, other)| Some(compared(other)) == most);
    let closest =
        candidates.map(|(other, theirs)| differences(&[(name, own), (*other, *theirs)].into())).min_by_key(Vec::len);
    match closest {
        None => Verdict::Unknown,
        Some(found) if found.is_empty() => Verdict::Same,
        Some(found) => Verdict::Differs(found.into_iter().map(|(_, message)| message).collect::<Vec<_>>().join(". ")),
    }
}

/// Since when each difference has been as it is, by its message. Each step of a rolling change gives a new one.
#[derive(Debug, Default)]
pub(crate) struct Ages(BTreeMap<String, Instant>);

impl Ages {
    /// The flags of those `differences` that last.
    pub(crate) fn lasting(&mut self, differences: &[(String, String)], now: Instant) -> Vec<String> {
        self.0.retain(|known, _| differences.iter().any(|(_, message)| message == known));

        let mut lasting = Vec::new();
        for (flag, message) in differences {
            let since = *self.0.entry(message.clone()).or_insert(now);
            if now.saturating_duration_since(since) >= LASTING {
                lasting.push(flag.clone());
            }
        }
        lasting
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fingerprint(timeout: &str, policy: &str) -> Fingerprint {
        let one = |flag: &str, text: &str| [(flag.to_owned(), text.to_owned())].into();
        Fingerprint { values: one("timeout", timeout), digests: one("policy", policy) }
    }

    fn of(all: &[Fingerprint]) -> Members<'_> {
        ["a", "b", "c", "d"].into_iter().zip(all).collect()
    }

    #[test]
    fn a_difference_names_the_members_and_no_digest() {
        let all = [("1m", "f00d"), ("60s", ""), ("2m", "beef"), ("1m", "f00d")].map(|own| fingerprint(own.0, own.1));
        let messages: Vec<String> = differences(&of(&all)).into_iter().map(|(_, message)| message).collect();

        assert_eq!(
            messages,
            [
                "--policy differs between members: one content on a, d; none on b; another on c; give all the same content",
                r#"--timeout differs between members: "1m" on a, b, d; "2m" on c; give all the same value"#
            ]
        );
    }

    #[test]
    fn a_new_member_must_equal_one_serving_member_in_everything() {
        let rolling = [fingerprint("1m", "old"), fingerprint("2m", "new")];
        let verdict = |timeout, policy| judge("n", &fingerprint(timeout, policy), &of(&rolling));

        assert_eq!([verdict("1m", "old"), verdict("2m", "new")], [Verdict::Same, Verdict::Same]);
        assert!(matches!(verdict("1m", "new"), Verdict::Differs(_)));
        let why = "--policy differs between members: one content on b; none on n; give all the same content";
        assert_eq!(verdict("2m", ""), Verdict::Differs(why.to_owned()));
        assert_eq!(judge("n", &rolling[0], &Members::new()), Verdict::Unknown);
    }

    #[test]
    fn an_older_release_is_compared_in_what_it_reports() {
        let older = Fingerprint { digests: BTreeMap::new(), ..fingerprint("1m", "") };
        let mixed = [older, fingerprint("1m", "strict")];
        let lax = fingerprint("1m", "");

        assert_eq!(differences(&of(&mixed)), []);
        assert_eq!(judge("n", &lax, &of(&mixed[..1])), Verdict::Same);
        assert!(matches!(judge("n", &lax, &of(&mixed)), Verdict::Differs(_)));
    }

    #[test]
    fn a_difference_lasts_once_a_rolling_change_stands_still() {
        let (mut ages, start) = (Ages::default(), quorate_env::Clock::real().now());
        let mut lasts = |seconds, policies: [&str; 3]| {
            let found = differences(&of(&policies.map(|policy| fingerprint("1m", policy))));
            ages.lasting(&found, start + Duration::from_secs(seconds)) == ["policy"]
        };

        assert!(!lasts(0, ["new", "old", "old"]) && !lasts(50, ["new", "new", "old"]));
        assert!(!lasts(100, ["new", "new", "old"]) && lasts(110, ["new", "new", "old"]));
        assert!(!lasts(120, ["new"; 3]) && !lasts(130, ["new", "new", "old"]));
    }
}
