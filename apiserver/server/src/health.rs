//! `/healthz`, `/livez`, `/readyz`: whole or check by check.

use std::collections::BTreeSet;

use http::{Response, StatusCode};
use quorate_api::quote::quote;
use quorate_apiserver_outbound::body::Body;

use crate::call::Call;
use crate::respond;

/// One named check and what is wrong, if anything.
struct Check {
    name: &'static str,
    failure: Option<String>,
}

/// Answers `PATH` or `PATH/CHECK`.
pub(crate) fn handle(call: &Call, probe: &'static str) -> Response<Body> {
    let rest = call.info.path.trim_start_matches('/').strip_prefix(probe).unwrap_or_default().trim_matches('/');
    let checks = checks(call, probe);
    if !rest.is_empty() {
        // A member must not be restarted for the want of a quorum, so this is no part of the whole; it can be asked for.
        let store = (probe == "livez" && rest == "etcd").then(|| Check { name: "etcd", failure: store_failure(call) });
        let Some(check) = checks.iter().chain(&store).find(|check| check.name == rest) else {
            return respond::unknown_path();
        };
        return match &check.failure {
            None => respond::text(StatusCode::OK, "ok"),
            Some(why) => respond::text(StatusCode::INTERNAL_SERVER_ERROR, format!("internal server error: {why}\n")),
        };
    }
    let mut excluded: BTreeSet<&str> = call.query.all("exclude").collect();
    let failed = checks.iter().any(|check| check.failure.is_some() && !excluded.contains(check.name));
    if !failed && !call.query.has("verbose") {
        return respond::text(StatusCode::OK, "ok");
    }
    let mut text: String = checks.iter().map(|check| line(check, excluded.remove(check.name))).collect();
    if !excluded.is_empty() {
        let unknown = excluded.into_iter().map(quote).collect::<Vec<_>>().join(",");
        text.extend(["warn: some health checks cannot be excluded: no matches for ", &unknown, "\n"]);
    }
    text.extend([probe, " check ", if failed { "failed\n" } else { "passed\n" }]);
    let code = if failed { StatusCode::INTERNAL_SERVER_ERROR } else { StatusCode::OK };
    respond::text(code, text)
}

pub fn is_ready(call: &Call) -> bool {
    checks(call, "readyz").iter().all(|check| check.failure.is_none())
}

/// The checks of a probe.
pub(crate) fn names(call: &Call, probe: &str) -> Vec<&'static str> {
    checks(call, probe).into_iter().map(|check| check.name).collect()
}

/// `/metrics/slis`: each check of each probe as a gauge.
pub(crate) fn indicators(call: &Call) -> Vec<u8> {
    const HEAD: &str = "# HELP kubernetes_healthcheck 1 if the check passes.\n# TYPE kubernetes_healthcheck gauge\n";
    let mut text = HEAD.to_owned();
    for probe in ["healthz", "livez", "readyz"] {
        text.extend(checks(call, probe).into_iter().map(|Check { name, failure }| {
            format!("kubernetes_healthcheck{{name={name:?},type={probe:?}}} {}\n", u8::from(failure.is_none()))
        }));
    }
    text.into_bytes()
}

fn line(check: &Check, is_excluded: bool) -> String {
    match &check.failure {
        _ if is_excluded => format!("[+]{} excluded: ok\n", check.name),
        None => format!("[+]{} ok\n", check.name),
        // Reasons may tell outsiders too much; they are in the log.
        Some(_) => format!("[-]{} failed: reason withheld\n", check.name),
    }
}

fn store_failure(call: &Call) -> Option<String> {
    (!call.server.store_ready()).then(|| "the store has no leader, or is not caught up".to_owned())
}

fn checks(call: &Call, probe: &str) -> Vec<Check> {
    let mut checks = vec![Check { name: "ping", failure: None }, Check { name: "log", failure: None }];
    if probe != "livez" {
        // Not for `/healthz`, which restarts a member in some setups: failing writes can be another member's fault.
        let problem = (probe == "readyz").then(|| call.server.storage().store().problem()).flatten();
        let failure = problem.or_else(|| store_failure(call));
        checks.push(Check { name: "etcd", failure: failure.clone() });
        checks.push(Check { name: "etcd-readiness", failure });
        for (name, failure) in call.server.start_checks() {
            checks.push(Check { name, failure });
        }
    }
    // A running member needs no key service, so it stays ready: else balancers would drop all members at once.
    if let Some(health) = call.server.key_services().filter(|_| probe == "healthz") {
        checks.push(Check { name: "kms-providers", failure: health.err() });
    }
    if probe == "readyz" {
        let failure = call.server.is_draining().then(|| "process is shutting down".to_owned());
        checks.push(Check { name: "shutdown", failure });
    }
    for check in checks.iter().filter(|check| check.failure.is_some()) {
        tracing::debug!(check = check.name, failure = check.failure, "health check failed");
    }
    checks
}
