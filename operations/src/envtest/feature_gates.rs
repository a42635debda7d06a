//! Quorate has no feature gates, so `--feature-gates` may only ask for what it does anyway.

use std::collections::BTreeMap;

use anyhow::{Context, bail};

use super::arguments::parse_bool;

/// The gates of Kubernetes 1.37 with their defaults, but for the few features that Quorate serves in addition.
const GATES: &str = include_str!("feature_gates.txt");

/// `lists` are the values of the flag. Of two settings of a gate, the later one counts.
pub(super) fn check<'a>(lists: impl Iterator<Item = &'a str>) -> anyhow::Result<()> {
    let mut wanted = BTreeMap::new();
    for setting in lists.flat_map(|list| list.split(',')).map(str::trim).filter(|it| !it.is_empty()) {
        let parsed = setting.split_once('=').and_then(|(name, value)| Some((name.trim(), parse_bool(value.trim())?)));
        let (name, is_on) =
            parsed.with_context(|| format!("--feature-gates={setting}: write NAME=true or NAME=false"))?;
        wanted.insert(name.strip_prefix("kube:").unwrap_or(name), is_on);
    }

    for (name, is_on) in wanted {
        let actual = GATES.lines().find_map(|line| parse_bool(line.strip_prefix(name)?.strip_prefix('=')?));
        let cause = match actual {
            Some(actual) if actual == is_on => continue,
            Some(true) => "this feature is always on in Quorate",
            Some(false) => "this feature is always off in Quorate",
            None => "Kubernetes 1.37 has no single gate of this name",
        };
        bail!("--feature-gates={name}={is_on}: {cause}; remove it from the suite");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_gates_that_have_the_requested_value_are_accepted() {
        for (lists, refusal) in [
            (&[""][..], ""),
            (&["InPlacePodVerticalScaling=true, kube:KMSv1 = 0,"], ""),
            (&["WatchList=false", "WatchList=True"], ""),
            (&["CBORServingAndStorage=true"], ""),
            (&["WatchList=false"], "always on"),
            (&["ContainerStopSignals=true"], "always off"),
            (&["Watch=true"], "no single gate"),
            (&["WatchList"], "write NAME=true"),
        ] {
            let message = check(lists.iter().copied()).err().map_or_default(|error| error.to_string());
            assert!(message.contains(refusal) && message.is_empty() == refusal.is_empty(), "{lists:?}: {message}");
        }
    }
}
