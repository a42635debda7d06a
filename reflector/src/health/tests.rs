use std::convert::Infallible;

use bytes::Bytes;
use futures::StreamExt;
use http_body_util::StreamBody;
use quorate_env::Env;
use serde_json::Value;

use super::*;
use crate::{Retry, Watch};

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// The log of ten minutes of a watch. `status` answers a request by its second and whether it is a watch.
/// A watch that succeeds stays silent for a minute.
async fn logged(configure: fn(Watch) -> Watch, status: fn(u64, bool) -> u16) -> Vec<String> {
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_writer(move || writer.clone()).with_ansi(false);
    let _guard = tracing::subscriber::set_default(subscriber.without_time().with_target(false).finish());

    let env = Env::simulated(jiff::Timestamp::UNIX_EPOCH, 1);
    let clock = env.clock.clone();
    let start = clock.now();
    let server = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        let is_watch = request.uri().to_string().contains("watch=true");
        let code = status((clock.now() - start).as_secs(), is_watch);
        let clock = clock.clone();
        let body = futures::stream::once(async move {
            if code == 200 && is_watch {
                clock.sleep(Duration::from_mins(1)).await;
            }
            let text = if code == 200 { r#"{"metadata": {"resourceVersion": "1"}}"# } else { r#"{"message": "no"}"# };
            Ok::<_, Infallible>(http_body::Frame::data(Bytes::from(text)))
        });
        std::future::ready(http::Response::builder().status(code).body(StreamBody::new(body.boxed())))
    });

    let watch = Watch::at(&kube::Client::new(server, "default"), "/api/v1/pods", &env);
    let events = configure(watch.retry(Retry::every(Duration::from_secs(1)))).events::<Value>();
    env.clock.timeout(Duration::from_mins(10), events.count()).await.unwrap_err();

    String::from_utf8_lossy(&log.0.lock()).lines().map(|line| line.trim().to_owned()).collect()
}

fn levels(log: &[String]) -> Vec<&str> {
    log.iter().map(|line| &line[..4]).collect()
}

/// One test, because the counter and the budget of warnings belong to the process.
#[tokio::test(start_paused = true)]
async fn only_a_watch_that_keeps_failing_is_logged_and_its_failures_are_counted() {
    // With a single subscriber, tracing disables a call site for good if another test's thread reaches it first.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let count = |cause| failure_counter().with_label_values(&[cause]).get();

    let log = logged(|watch| watch, |second, _| if second < 100 { 403 } else { 200 }).await;
    let expected = [
        r#"WARN a watch keeps failing; retrying resource="/api/v1/pods" error=failed to perform initial object list: no seconds=15"#,
        r#"INFO a watch has recovered resource="/api/v1/pods" failures=100 seconds=105"#,
    ];
    assert_eq!(log, expected);
    assert_eq!(count("denied"), 100);

    let blips = logged(|watch| watch, |second, _| if second % 70 < 10 { 503 } else { 200 }).await;
    assert_eq!(blips, [""; 0]);

    let expired = logged(|watch| watch, |_, is_watch| if is_watch { 410 } else { 200 }).await;
    assert_eq!((expired.len(), count("other")), (0, 0));

    assert_eq!(logged(Watch::optional, |_, _| 404).await, [""; 0]);
    assert_eq!(levels(&logged(|watch| watch, |_, _| 404).await), ["WARN"]);

    let only_lists = logged(|watch| watch.relist_if(|_| true), |_, is_watch| if is_watch { 500 } else { 200 }).await;
    assert_eq!(levels(&only_lists), ["WARN"], "a list is no recovery");

    let ended_at_once = logged(|watch| watch, |_, is_watch| if is_watch { 204 } else { 200 }).await;
    assert_eq!(levels(&ended_at_once), ["WARN"]);
    assert!(ended_at_once[0].contains("the server ends the watch at once"), "{ended_at_once:?}");

    let flapping = logged(|watch| watch, |second, _| if second % 90 < 30 { 503 } else { 200 }).await;
    assert_eq!(levels(&flapping), ["WARN", "INFO", "WARN", "INFO"], "of seven outages");
}

#[tokio::test(start_paused = true)]
async fn all_watches_together_warn_ten_times_a_minute() {
    let start = Env::real().clock.now();
    let mut budget = Budget::default();

    let granted = (0..120).filter(|second| budget.take(start + Duration::from_secs(*second)));
    assert_eq!(granted.collect::<Vec<_>>(), (0..10).chain(60..70).collect::<Vec<_>>());
}
