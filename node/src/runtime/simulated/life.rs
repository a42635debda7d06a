//! How long a simulated container lives, and what it ends with. The first rule that applies decides:
//!
//! 1. annotations of the pod for the container of one name, `NAME.simulated.quorate.io/run-seconds` and
//!    `NAME.simulated.quorate.io/exit-code`;
//! 2. annotations of the pod for all its main containers, `simulated.quorate.io/run-seconds` and
//!    `simulated.quorate.io/exit-code`;
//! 3. a container that is restarted whatever it ends with (those of most pods, and sidecars) runs until it is stopped;
//! 4. any other, such as an init container or a job's, ends with 0: after N seconds where its command is `sleep N` (also
//!    `sh -c "sleep N"`), else at once.
//!
//! Of an annotated pair either may be absent: without seconds a container ends as in 4, without a code with 0. Seconds
//! may be a fraction, or `forever`. A code other than 0 in a pod that restarts its containers makes a crash loop.
//!
//! `exit-code` may list one code for each attempt (`1,1,0`); the last one repeats. In a pod of an Indexed Job,
//! `simulated.quorate.io/exit-code-by-index` (`2=42,5=1`) comes before it.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::quorate::node::RUN_SECONDS_ANNOTATION;

use crate::pod_spec::{ContainerKind, RestartPolicy};
use crate::proto;
use crate::runtime::{ANNOTATION_KIND, ANNOTATION_RESTART_POLICY};

/// The exit code they then have.
pub(crate) const ANNOTATION_EXIT_CODE: &str = "simulated.quorate.io/exit-code";
const ANNOTATION_EXIT_CODE_BY_INDEX: &str = "simulated.quorate.io/exit-code-by-index";
const ANNOTATION_INDEX: &str = "batch.kubernetes.io/job-completion-index";
const FOREVER: &str = "forever";

/// When and how a container ends by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Life {
    pub span: Duration,
    pub exit_code: i32,
}

/// None for a container that runs until it is stopped. The error says which annotation cannot be understood.
pub(super) fn of(
    name: &str,
    container: &proto::ContainerConfig,
    pod: &BTreeMap<String, String>,
) -> Result<Option<Life>, String> {
    let kind = container.annotations.get(ANNOTATION_KIND).map_or(ContainerKind::Main.as_str(), String::as_str);
    let policy = container.annotations.get(ANNOTATION_RESTART_POLICY).map(String::as_str);
    let is_main = kind == ContainerKind::Main.as_str();
    let annotated = |key: &str| annotation(pod, name, is_main, key);
    let attempt = container.metadata.as_ref().map_or(0, |metadata| metadata.attempt);
    let code = annotated(ANNOTATION_EXIT_CODE);
    let code = code.map(|(key, text)| code_of_attempt(text, attempt).ok_or_else(|| bad(key, text, "an exit code")));
    let mut exit_code = code.transpose()?;
    if let Some((key, text)) = annotated(ANNOTATION_EXIT_CODE_BY_INDEX) {
        let codes = codes_by_index(text).ok_or_else(|| bad(key, text, "a list of INDEX=CODE"))?;
        exit_code = pod.get(ANNOTATION_INDEX).and_then(|index| codes.get(index.as_str()).copied()).or(exit_code);
    }
    if let Some((key, text)) = annotated(RUN_SECONDS_ANNOTATION) {
        if text == FOREVER {
            return Ok(None);
        }
        let span = seconds(text, 1.0).ok_or_else(|| bad(key, text, "a number of seconds"))?;
        return Ok(Some(Life { span, exit_code: exit_code.unwrap_or(0) }));
    }
    let runs_on = policy.is_none_or(|policy| policy == RestartPolicy::Always.as_str());
    if runs_on && exit_code.is_none() {
        return Ok(None);
    }
    let words: Vec<&str> = container.command.iter().chain(&container.args).map(String::as_str).collect();
    let span = match sleep(&words) {
        Some(Sleep::For(span)) => span,
        Some(Sleep::Forever) => return Ok(None),
        None => Duration::ZERO,
    };
    Ok(Some(Life { span, exit_code: exit_code.unwrap_or(0) }))
}

/// Validates an annotation that sets a container's life. `key` has no container's name before it.
pub(super) fn validate(key: &str, text: &str) -> Result<(), String> {
    let expected = match key {
        ANNOTATION_EXIT_CODE if code_of_attempt(text, 0).is_none() => "exit codes, such as 3 or 1,1,0",
        ANNOTATION_EXIT_CODE_BY_INDEX if codes_by_index(text).is_none() => "a list of INDEX=CODE, such as 2=42,5=1",
        RUN_SECONDS_ANNOTATION if text != FOREVER && seconds(text, 1.0).is_none() => "a number of seconds, or forever",
        _ => return Ok(()),
    };
    Err(format!("expected {expected}"))
}

/// The name and value of the annotation that applies to one container.
pub(super) fn annotation<'a>(
    pod: &'a BTreeMap<String, String>,
    container: &str,
    is_main: bool,
    key: &str,
) -> Option<(&'a String, &'a String)> {
    pod.get_key_value(&format!("{container}.{key}")).or_else(|| pod.get_key_value(key).filter(|_| is_main))
}

fn code_of_attempt(list: &str, attempt: u32) -> Option<i32> {
    let codes: Vec<i32> = list.split(',').map(|code| code.trim().parse().ok()).collect::<Option<_>>()?;
    codes.get(attempt as usize).or(codes.last()).copied()
}

fn codes_by_index(list: &str) -> Option<BTreeMap<&str, i32>> {
    list.split(',')
        .map(|pair| pair.split_once('=').and_then(|(index, code)| Some((index.trim(), code.trim().parse().ok()?))))
        .collect()
}

fn bad(key: &str, text: &str, wanted: &str) -> String {
    format!("annotation {key}: {text:?} is not {wanted}")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sleep {
    For(Duration),
    Forever,
}

/// What a command that only sleeps sleeps for.
fn sleep(words: &[&str]) -> Option<Sleep> {
    let name = |path: &str| path.rsplit('/').next().unwrap_or_default().to_owned();
    match words {
        [shell, "-c", script] if matches!(name(shell).as_str(), "sh" | "ash" | "bash" | "dash") => {
            let inner: Vec<&str> = script.split_whitespace().skip_while(|word| *word == "exec").collect();
            if inner.first().is_some_and(|first| name(first) == "sleep") { sleep(&inner) } else { None }
        }
        [program, times @ ..] if name(program) == "sleep" && !times.is_empty() => {
            if times.iter().any(|time| matches!(*time, "inf" | "infinity")) {
                return Some(Sleep::Forever);
            }
            let spans: Option<Vec<Duration>> = times.iter().map(|time| sleep_time(time)).collect();
            let sum = spans?.into_iter().try_fold(Duration::ZERO, Duration::checked_add)?;
            Some(Sleep::For(sum))
        }
        _ => None,
    }
}

fn sleep_time(text: &str) -> Option<Duration> {
    let units = [('s', 1.0), ('m', 60.0), ('h', 3600.0), ('d', 86400.0)];
    let unit = units.iter().find_map(|(unit, factor)| text.strip_suffix(*unit).map(|number| (number, *factor)));
    let (number, factor) = unit.unwrap_or((text, 1.0));
    seconds(number, factor)
}

fn seconds(text: &str, factor: f64) -> Option<Duration> {
    let number: f64 = text.parse().ok()?;
    Duration::try_from_secs_f64(number * factor).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container(kind: ContainerKind, policy: RestartPolicy, words: &[&str]) -> proto::ContainerConfig {
        proto::ContainerConfig {
            args: words.iter().map(|word| (*word).to_owned()).collect(),
            annotations: [(ANNOTATION_KIND, kind.as_str()), (ANNOTATION_RESTART_POLICY, policy.as_str())]
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
            ..Default::default()
        }
    }

    fn life(
        kind: ContainerKind,
        policy: RestartPolicy,
        words: &[&str],
        pod: &[(&str, &str)],
    ) -> Result<Option<(f64, i32)>, String> {
        let pod = pod.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let life = of("c", &container(kind, policy, words), &pod)?;
        Ok(life.map(|life| (life.span.as_secs_f64(), life.exit_code)))
    }

    #[test]
    fn what_is_to_end_ends_and_what_is_to_run_runs() {
        use ContainerKind::{Init, Main, Sidecar};
        use RestartPolicy::{Always, Never, OnFailure};
        let ends = |kind, policy, words: &[&str]| life(kind, policy, words, &[]).unwrap();
        assert_eq!(ends(Main, Always, &["sleep", "5"]), None);
        assert_eq!(ends(Sidecar, Always, &[]), None);
        assert_eq!(ends(Init, OnFailure, &["sh", "-c", "echo one > /page"]), Some((0.0, 0)));
        assert_eq!(ends(Main, Never, &["sleep", "5"]), Some((5.0, 0)));
        assert_eq!(ends(Main, OnFailure, &["/bin/sh", "-c", "exec sleep 1m 0.5"]), Some((60.5, 0)));
        assert_eq!(ends(Main, Never, &["/bin/sleep", "infinity"]), None);
        assert_eq!(ends(Main, Never, &["sleep", "soon"]), Some((0.0, 0)));
        assert_eq!(ends(Main, Never, &["sleep", "1e400"]), Some((0.0, 0)), "longer than any duration");
        assert_eq!(of("c", &proto::ContainerConfig::default(), &BTreeMap::new()), Ok(None), "nobody said that it ends");
    }

    #[test]
    fn annotations_decide_for_one_container_or_for_the_main_ones() {
        use ContainerKind::{Init, Main};
        use RestartPolicy::{Always, Never, OnFailure};
        let all = [(RUN_SECONDS_ANNOTATION, "1.5"), (ANNOTATION_EXIT_CODE, "3")];
        assert_eq!(life(Main, Always, &[], &all), Ok(Some((1.5, 3))));
        assert_eq!(life(Init, OnFailure, &[], &all), Ok(Some((0.0, 0))), "not a main one");
        let own = [("c.simulated.quorate.io/exit-code", "4"), (RUN_SECONDS_ANNOTATION, FOREVER)];
        assert_eq!(life(Init, OnFailure, &[], &own), Ok(Some((0.0, 4))));
        assert_eq!(life(Main, Never, &[], &own), Ok(None));
        assert_eq!(life(Main, Always, &["sleep", "2"], &own[..1]), Ok(Some((2.0, 4))), "a crash loop");
        let error = life(Main, Never, &[], &[(RUN_SECONDS_ANNOTATION, "-1")]).unwrap_err();
        assert_eq!(error, "annotation simulated.quorate.io/run-seconds: \"-1\" is not a number of seconds");
        assert!(life(Main, Never, &[], &[(ANNOTATION_EXIT_CODE, "x")]).is_err());
        assert_eq!([0, 1, 2, 9].map(|attempt| code_of_attempt("1, 2,0", attempt)), [1, 2, 0, 0].map(Some));
        let indexed =
            |index| life(Main, Never, &[], &[(ANNOTATION_EXIT_CODE_BY_INDEX, "2=42,5=1"), (ANNOTATION_INDEX, index)]);
        assert_eq!(["2", "3"].map(indexed), [Ok(Some((0.0, 42))), Ok(Some((0.0, 0)))]);
    }
}
