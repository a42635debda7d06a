//! Whether the checker's findings make a pass. Upstream takes a skipped check for a success, and an empty history is
//! linearizable, so the absence of a failure is not enough.

use serde_json::Value;

pub(super) const CHECKS: [&str; 4] = ["assumptions", "linearization", "watch", "serializable"];
/// Counts and not rates, since a run lasts longer on a busy machine.
const MIN_TRAFFIC: [(&str, u64); 4] = [("writes", 200), ("reads", 20), ("historical reads", 1), ("watch events", 200)];

/// The checker's `verdict.json`.
pub(super) struct Verdict(pub(super) Value);

impl Verdict {
    /// Why the run fails; empty if it passes.
    pub(super) fn problems(&self, faults_hit: usize, expect_failure: Option<&str>) -> Vec<String> {
        let mut problems = Vec::new();
        match expect_failure {
            Some(check) if self.result(check).starts_with("Failure") => {}
            Some(check) => problems.push(format!("{check}: {}, but it should have failed", self.result(check))),
            None => {
                let failed = CHECKS.into_iter().filter(|check| self.result(check) != "Success");
                problems.extend(failed.map(|check| format!("{check}: {}", self.result(check))));
            }
        }

        for (name, minimum) in MIN_TRAFFIC {
            if self.count(name) < minimum {
                problems.push(format!("too little traffic: {} {name}, expected at least {minimum}", self.count(name)));
            }
        }
        if faults_hit == 0 {
            problems.push("no fault took effect".to_owned());
        }

        problems
    }

    pub(super) fn result(&self, check: &str) -> &str {
        self.0["checks"][check].as_str().filter(|result| !result.is_empty()).unwrap_or("skipped")
    }

    pub(super) fn traffic(&self) -> String {
        MIN_TRAFFIC.map(|(name, _minimum)| format!("{} {name}", self.count(name))).join(", ")
    }

    fn count(&self, name: &str) -> u64 {
        self.0["traffic"][name].as_u64().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn verdict(check: &str, result: &str) -> Verdict {
        let mut verdict = json!({"traffic": {"writes": 200, "reads": 20, "historical reads": 1, "watch events": 200}});
        for name in CHECKS {
            verdict["checks"][name] = json!(if name == check { result } else { "Success" });
        }
        Verdict(verdict)
    }

    #[test]
    fn every_check_must_run_and_succeed() {
        for check in CHECKS {
            assert!(verdict(check, "Success").problems(1, None).is_empty());
            assert_eq!(verdict(check, "").problems(1, None), [format!("{check}: skipped")]);
            for result in ["Timeout", "DeadlineExceeded: deadline exceeded", "Failure: illegal"] {
                assert_eq!(verdict(check, result).problems(1, None), [format!("{check}: {result}")]);
            }
        }
    }

    #[test]
    fn a_run_needs_traffic_and_a_fault() {
        let mut verdict = verdict("watch", "Success");
        assert_eq!(verdict.problems(0, None), ["no fault took effect"]);

        verdict.0["traffic"]["watch events"].take();
        assert_eq!(verdict.problems(1, None), ["too little traffic: 0 watch events, expected at least 200"]);
    }

    #[test]
    fn only_a_failure_of_the_expected_check_rejects_a_seeded_bug() {
        assert!(verdict("watch", "Failure: broke Reliable").problems(1, Some("watch")).is_empty());
        for (check, result) in [("watch", ""), ("watch", "Timeout"), ("linearization", "Failure: illegal")] {
            assert_eq!(verdict(check, result).problems(1, Some("watch")).len(), 1, "{check}: {result}");
        }
    }
}
