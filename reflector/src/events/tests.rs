use k8s_openapi::api::{core, events};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};

use super::*;
use crate::client::tests::served;

fn pod() -> ObjectReference {
    reference(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": "n", "name": "web", "uid": "u"}}))
}

fn failed(message: &str) -> Event {
    Event::new(pod(), Severity::Warning, "Failed", message).action("Start")
}

#[tokio::test(start_paused = true)]
async fn a_core_event_is_counted_until_it_expires() {
    let (client, seen) = served(&[(201, "", ""), (200, "", ""), (404, "", "")]);
    let (now, recorder) = (client.env().clock.wall(), Recorder::core(client, "kubelet").host("n1").aggregating(8));
    for message in ["a", "a", "a", "b"] {
        recorder.publish(failed(message)).await;
    }
    let (seen, name) = (seen(), format!("web.{:x}", now.as_nanosecond()));
    let (create, patch) = ("POST /api/v1/namespaces/n/events", format!("PATCH /api/v1/namespaces/n/events/{name}"));
    assert_eq!(seen.iter().map(|seen| &seen.line).collect::<Vec<_>>(), [create, &patch, &patch, create, create]);
    let expected = json!({
        "apiVersion": "v1", "kind": "Event", "metadata": {"name": name, "namespace": "n"}, "involvedObject": pod(),
        "type": "Warning", "reason": "Failed", "message": "a", "source": {"component": "kubelet", "host": "n1"},
        "reportingComponent": "kubelet", "reportingInstance": "n1",
        "firstTimestamp": Time(now), "lastTimestamp": Time(now), "count": 1,
    });
    assert_eq!(seen[0].body, expected);
    assert_eq!(json!(serde_json::from_value::<core::v1::Event>(expected).unwrap()), seen[0].body);
    assert_eq!(seen[1].body, json!({"count": 2, "lastTimestamp": Time(now)}));
    assert_ne!(seen[3].body["metadata"], seen[4].body["metadata"], "the clock has not moved");
}

#[tokio::test(start_paused = true)]
async fn a_series_is_written_as_kubes_recorder_writes_it() {
    let (client, seen) = served(&[(500, "", "")]);
    let (clock, kube) = (client.env().clock.clone(), client.kube().clone());
    let reporter = kube::runtime::events::Reporter { controller: "c".into(), instance: Some("i".into()) };
    let event = kube::runtime::events::Event {
        type_: kube::runtime::events::EventType::Warning,
        reason: "Failed".into(),
        note: Some("a".into()),
        action: "Start".into(),
        secondary: None,
    };
    kube::runtime::events::Recorder::new(kube, reporter).publish(&event, &pod()).await.unwrap_err();
    let (now, recorder) = (clock.wall(), Recorder::series(client, "c", "i").aggregating(8));
    recorder.publish(failed("a")).await;
    recorder.publish(failed("a")).await;
    recorder.publish(failed("a").unique().reported_by("other".into())).await;
    clock.sleep(Duration::from_secs(360)).await;
    recorder.publish(failed("a")).await;
    let seen = seen();
    let mut expected = seen[0].body.clone();
    expected["metadata"]["name"] = json!(format!("web.{:x}", now.as_nanosecond()));
    expected["eventTime"] = json!(MicroTime(now));
    assert_eq!(seen[1].body, expected);
    expected["series"] = json!(events::v1::EventSeries { count: 2, last_observed_time: MicroTime(now) });
    assert_eq!(seen[2].body, expected);
    assert_eq!(seen[3].body["reportingController"], "other");
    for index in [1, 3, 4] {
        assert_eq!(seen[index].line, "POST /apis/events.k8s.io/v1/namespaces/n/events");
    }
}

#[tokio::test]
async fn another_message_or_a_changed_object_starts_a_new_series() {
    let (client, seen) = served(&[]);
    let recorder = Recorder::series(client, "c", "i").aggregating(8);
    for (version, message) in [("1", "a"), ("1", "b"), ("2", "b")] {
        let pod = ObjectReference { resource_version: Some(version.to_owned()), ..pod() };
        recorder.publish(Event::new(pod, Severity::Warning, "Failed", message)).await;
    }
    let written: Vec<_> = seen().iter().map(|seen| format!("{} {}", &seen.line[..4], seen.body["note"])).collect();
    assert_eq!(written, [r#"POST "a""#, r#"POST "b""#, r#"POST "b""#]);
}

#[tokio::test]
async fn names_and_messages_follow_the_recorder() {
    let (client, seen) = served(&[]);
    let role = reference(&json!({"kind": "ClusterRole", "metadata": {"name": ":System:x"}}));
    let random = Recorder::core(client.clone(), "c").naming(Naming::Random).message_max(2);
    random.publish(Event::new(role, Severity::Normal, "R", "äöü")).await;
    let generated = Recorder::core(client, "c").naming(Naming::Generated);
    generated.publish(failed("a")).await;
    generated.publish(failed("a").named("once".into())).await;
    let seen = seen();
    assert_eq!(seen[0].line, "POST /api/v1/namespaces/default/events");
    assert!(text(&seen[0].body, "/metadata/name").starts_with("system-x."));
    assert_eq!((&seen[0].body["message"], &seen[0].body["source"]), (&json!("äö"), &json!({"component": "c"})));
    assert_eq!(seen[1].body["metadata"], json!({"namespace": "n", "generateName": "web-"}));
    assert_eq!(seen[2].body["metadata"], json!({"namespace": "n", "name": "once"}));
}

#[tokio::test(start_paused = true)]
async fn only_a_throttled_event_is_sent_again() {
    let (client, seen) = served(&[(429, "", ""), (429, "", ""), (429, "20", ""), (429, "", ""), (503, "", "")]);
    let recorder = Recorder::core(client, "c").attempts(4);
    recorder.publish(failed("a")).await;
    recorder.publish(failed("b")).await;
    let gaps: Vec<_> = seen().windows(2).map(|pair| pair[1].at.saturating_sub(pair[0].at).as_millis()).collect();
    assert!(matches!(gaps[..], [500..=1001, 1000..=2001, 20_000..=24_001, 4000..=8001]), "{gaps:?}");
}

#[tokio::test(start_paused = true)]
async fn a_queue_limits_the_rate_per_object_and_type() {
    let ((client, seen), scope) = (served(&[]), Scope::root("test"));
    let clock = client.env().clock.clone();
    let queue = Recorder::core(client, "c").spawn("events", &scope).rate_limited();
    for expected in [26, 28] {
        (0..30).for_each(|_| queue.record(Event::new(pod(), Severity::Normal, "Routine", "")));
        queue.record(failed("a"));
        clock.sleep(Duration::from_secs(300)).await;
        assert_eq!(seen().len(), expected);
    }
}

#[tokio::test]
async fn a_long_note_and_an_odd_name_are_made_valid() {
    let (client, seen) = served(&[]);
    let recorder = Recorder::series(client, "c", "i");
    for name in ["a".repeat(236), "a".repeat(237), "system:Node".to_owned()] {
        let object = ObjectReference { name: Some(name), ..pod() };
        recorder.publish(Event::new(object, Severity::Warning, "Failed", "€".repeat(400))).await;
    }
    let seen = seen();
    let prefixes: Vec<_> =
        seen.iter().filter_map(|seen| text(&seen.body, "/metadata/name").split('.').next()).collect();
    assert_eq!(prefixes, ["a".repeat(236), "a".repeat(200), "system-node".to_owned()]);
    assert_eq!(seen[0].body["note"], "€".repeat(341));
}

#[tokio::test(start_paused = true)]
async fn queued_events_are_sent_together_and_a_repetition_after_its_first() {
    let (client, seen) = served(&[]);
    let (clock, scope) = (client.env().clock.clone(), Scope::root("test"));
    let queue = Recorder::core(client, "kubelet").aggregating(8).spawn("events", &scope);
    for reason in ["Pulled", "Created", "Started", "Pulled"] {
        queue.record(Event::new(pod(), Severity::Normal, reason, ""));
        clock.sleep(Duration::from_millis(5)).await;
    }
    clock.sleep(Duration::from_secs(1)).await;
    let sent: Vec<String> = seen().iter().map(|seen| format!("{} {}", &seen.line[..5], seen.at.as_millis())).collect();
    assert_eq!(sent, ["POST  25", "POST  25", "POST  25", "PATCH 50"]);
}
