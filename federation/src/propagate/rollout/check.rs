//! Repeats the HTTP or PromQL check of a stage.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use quorate_env::{Env, Scope};
use serde_json::Value;
use tokio_util::sync::DropGuard;

use super::credential::Credential;
use crate::client::{Client, escape, items, text};
use crate::fetch::{Fetch, Get};
use crate::placement::rollout::Check;

/// In a URL or query, it makes the check run once for each cluster of the stage.
const CLUSTER: &str = "$(CLUSTER)";
const TIMEOUT: Duration = Duration::from_secs(5);
const REQUESTS_MAX: usize = 8;
/// The longest text of a server that a message repeats, in characters.
const QUOTE_MAX: usize = 200;
/// A shorter value in a URL's query is taken for a setting, not a token.
const TOKEN_BYTES_MIN: usize = 8;

/// Runs until it is dropped.
#[derive(Debug)]
pub(in crate::propagate) struct Running {
    problem: Arc<Mutex<Option<String>>>,
    _stop: DropGuard,
}

impl Running {
    /// `namespace` is the Placement's.
    pub(in crate::propagate) fn start(
        check: &Check,
        namespace: &str,
        clusters: &[String],
        fetch: &Fetch,
        hub: &Client,
        scope: &Scope,
    ) -> Self {
        let problem = Arc::new(Mutex::new(Some("the check has not answered".to_owned())));
        let is_per_cluster = check.url.contains(CLUSTER) || check.query.as_ref().is_some_and(|it| it.contains(CLUSTER));
        let subjects = if is_per_cluster { clusters.to_vec() } else { vec![String::new()] };

        let check = check.clone();
        let namespace = namespace.to_owned();
        let fetch = Arc::clone(fetch);
        let hub = hub.clone();
        let result = Arc::clone(&problem);
        let scope = scope.child("rollout check");
        scope.spawn_until_cancelled("check", async move {
            loop {
                // Each round reads the Secret, which may have been rotated.
                let found = match Credential::read(&hub, check.secret_ref.as_ref(), &namespace).await {
                    Ok(credential) => ask_all(&check, &credential, &subjects, &fetch, hub.env()).await,
                    Err(problem) => Some(format!("the check fails: {problem}")),
                };
                *result.lock() = found;
                hub.env().clock.sleep(check.interval()).await;
            }
        });
        Self { problem, _stop: scope.token().drop_guard() }
    }

    /// What the last round found.
    pub(in crate::propagate) fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }
}

/// Returns the first problem.
async fn ask_all(
    check: &Check,
    credential: &Credential,
    clusters: &[String],
    fetch: &Fetch,
    env: &Env,
) -> Option<String> {
    let asked: Vec<_> = clusters.iter().map(|cluster| ask(check, credential, cluster, fetch, env)).collect();
    let mut answers = stream::iter(asked).buffered(REQUESTS_MAX);
    loop {
        if let Some(problem) = answers.next().await? {
            return Some(problem);
        }
    }
}

/// The message leaves the URL out, which may hold a token.
async fn ask(check: &Check, credential: &Credential, cluster: &str, fetch: &Fetch, env: &Env) -> Option<String> {
    let request = Get {
        url: url(check, cluster),
        ca_pem: STANDARD.decode(&check.ca_bundle).unwrap_or_default(),
        authorization: credential.authorization.clone(),
    };

    let problem = match env.clock.timeout(TIMEOUT, fetch(request)).await {
        Ok(Ok((code, body))) => evaluate(check, &credential.secrets, code, &body).err()?,
        Ok(Err(error)) => format!("{}; see that the hub reaches its url", quote(&error)),
        Err(_) => format!("no answer within {} s; see that the hub reaches its url", TIMEOUT.as_secs()),
    };
    Some(if cluster.is_empty() {
        format!("the check fails: {problem}")
    } else {
        format!("the check of {cluster} fails: {problem}")
    })
}

fn url(check: &Check, cluster: &str) -> String {
    let url = check.url.replace(CLUSTER, cluster);
    let Some(query) = &check.query else { return url };
    let (base, parameters) =
        url.split_once('?').map_or((&*url, String::new()), |(base, own)| (base, format!("&{own}")));
    format!(
        "{}/api/v1/query?query={}{parameters}",
        base.trim_end_matches('/'),
        escape(&query.replace(CLUSTER, cluster))
    )
}

/// A server may repeat the token that it refuses.
fn redact(check: &Check, secrets: &[String], message: &str) -> String {
    let parameters = check.url.split(['?', '&']).skip(1);
    let values = parameters.map(|parameter| parameter.split_once('=').map_or(parameter, |(_, value)| value));
    let tokens = values.filter(|value| value.len() >= TOKEN_BYTES_MIN).chain(secrets.iter().map(String::as_str));
    tokens.fold(message.to_owned(), |message, token| message.replace(token, "[redacted]"))
}

fn quote(text: &str) -> String {
    text.chars().filter(|letter| !letter.is_control()).take(QUOTE_MAX).collect()
}

fn evaluate(check: &Check, secrets: &[String], code: u16, body: &[u8]) -> Result<(), String> {
    let answer: Value = check.query.as_ref().and_then(|_| serde_json::from_slice(body).ok()).unwrap_or_default();
    if (300..400).contains(&code) {
        return Err(format!("HTTP {code}; the hub follows no redirect, so give the final url"));
    }
    if !(200..300).contains(&code) {
        return Err(format!("HTTP {code} {}", quote(&redact(check, secrets, text(&answer, "/error"))))
            .trim_end()
            .to_owned());
    }
    let samples: Vec<_> = match text(&answer, "/data/resultType") {
        _ if check.query.is_none() => return Ok(()),
        "scalar" => vec![text(&answer, "/data/result/1")],
        "vector" => items(&answer, "/data/result").iter().map(|series| text(series, "/value/1")).collect(),
        _ => return Err("the answer is no scalar or instant vector of Prometheus; correct the url or query".to_owned()),
    };
    // Some versions of Prometheus list mere hints among the warnings.
    let warning =
        items(&answer, "/warnings").iter().filter_map(Value::as_str).find(|it| !it.starts_with("PromQL info"));
    if let Some(warning) = warning.or((answer["isPartial"] == true).then_some("isPartial")) {
        return Err(format!(
            "the answer may lack data ({}); check the server's stores",
            quote(&redact(check, secrets, warning))
        ));
    }
    if samples.contains(&"NaN") {
        return Err("the query gives NaN, as 0/0 does; to let an idle cluster pass, write `(QUERY) >= 0 or vector(0)`"
            .to_owned());
    }
    for sample in &samples {
        let value = sample.parse::<f64>().ok().filter(|value| !value.is_nan());
        let value = value.ok_or_else(|| format!("the query gives {:?}, which is no number", quote(sample)))?;
        if let Some(min) = check.min.filter(|min| value < *min) {
            return Err(format!("the query gives {value}, below the minimum {min}"));
        }
        if let Some(max) = check.max.filter(|max| value > *max) {
            return Err(format!("the query gives {value}, above the maximum {max}"));
        }
    }
    if samples.is_empty() {
        Err("the query gives no data; to let that pass, add `or vector(0)`".to_owned())
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    fn promql() -> Check {
        let check = json!({"url": "http://prometheus/p/?timeout=3s", "query": "a{c=\"$(CLUSTER)\"}+1&b", "max": 0.01});
        Check::deserialize(&check).unwrap()
    }

    #[test]
    fn a_query_stays_one_parameter() {
        let expected = format!("http://prometheus/p/api/v1/query?query={}&timeout=3s", escape("a{c=\"eu\"}+1&b"));
        assert_eq!(url(&promql(), "eu"), expected);
        assert!(!escape("+&").contains(['+', '&']));
    }

    #[test]
    fn a_token_that_the_server_repeats_is_not_reported() {
        let mut check = promql();
        check.url = "http://prometheus/?org=1&token=CanaryValue".to_owned();
        let problem = evaluate(&check, &["pw".to_owned()], 401, br#"{"error": "CanaryValue:pw is no token of 1"}"#);
        assert_eq!(problem, Err("HTTP 401 [redacted]:[redacted] is no token of 1".to_owned()));
    }

    #[test]
    fn a_partial_answer_fails() {
        for (field, value, passes) in [
            ("warnings", json!(["remote_read: refused"]), false),
            ("isPartial", json!(true), false),
            ("warnings", json!(["PromQL info: no counter"]), true),
        ] {
            let answer = json!({"data": {"resultType": "scalar", "result": [1, "0"]}, field: value});
            assert_eq!(evaluate(&promql(), &[], 200, answer.to_string().as_bytes()).is_ok(), passes, "{answer}");
        }
    }

    #[test]
    fn every_series_must_be_a_number_within_the_bounds() {
        let passes = |values: &[&str]| {
            let series: Vec<_> = values.iter().map(|value| json!({"value": [1, value]})).collect();
            let answer = json!({"data": {"resultType": "vector", "result": series}});
            evaluate(&promql(), &[], 200, answer.to_string().as_bytes()).is_ok()
        };
        assert!(passes(&["0", "0.01"]));
        for values in [&["0", "0.02"][..], &[], &["NaN"], &["+Inf"]] {
            assert!(!passes(values), "{values:?}");
        }
        assert_eq!(
            evaluate(&promql(), &[], 400, br#"{"error": "parse error"}"#),
            Err("HTTP 400 parse error".to_owned())
        );
        assert!(evaluate(&promql(), &[], 200, b"<html>").is_err());
        assert_eq!([200, 302].map(|code| evaluate(&Check::default(), &[], code, b"").is_ok()), [true, false]);
    }
}
