use std::time::Duration;

use quorate_raft_store::etcd::Options;
use quorate_raft_store::etcd::proto::etcdserverpb::watch_create_request::FilterType;
use quorate_raft_store::etcd::proto::etcdserverpb::watch_request::RequestUnion;
use quorate_raft_store::etcd::proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest,
    WatchResponse,
};
use tokio::sync::mpsc;
use tonic::Streaming;

use super::{Served, put};
use crate::support::{PATIENCE, in_memory};

struct Watching {
    requests: mpsc::Sender<WatchRequest>,
    answers: Streaming<WatchResponse>,
}

impl Watching {
    async fn on(served: &Served) -> Self {
        let (requests, mut asked) = mpsc::channel(16);
        let asked = futures::stream::poll_fn(move |context| asked.poll_recv(context));
        let answers = served.watch().watch(asked).await.unwrap().into_inner();
        Self { requests, answers }
    }

    async fn ask(&self, union: RequestUnion) {
        self.requests.send(WatchRequest { request_union: Some(union) }).await.unwrap();
    }

    async fn next(&mut self) -> WatchResponse {
        let next = quorate_env::Clock::real().timeout(PATIENCE, self.answers.message()).await;
        next.expect("an answer in time").unwrap().expect("the stream goes on")
    }

    async fn create(&mut self, create: WatchCreateRequest) -> WatchResponse {
        self.ask(RequestUnion::CreateRequest(create)).await;
        let made = self.next().await;
        assert!(made.created, "{made:?}");
        made
    }

    async fn progress(&mut self) -> WatchResponse {
        self.ask(RequestUnion::ProgressRequest(WatchProgressRequest {})).await;
        self.next().await
    }
}

fn from(key: &str, start_revision: i64) -> WatchCreateRequest {
    let range_end = "\0".into();
    WatchCreateRequest { key: key.to_owned().into(), range_end, start_revision, ..WatchCreateRequest::default() }
}

/// (kind, key, value, revision) of each event.
fn events(answer: &WatchResponse) -> Vec<(i32, String, String, i64)> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let events = answer.events.iter();
    events
        .map(|event| {
            let kv = event.kv.as_ref().unwrap();
            (event.r#type, text(&kv.key), text(&kv.value), kv.mod_revision)
        })
        .collect()
}

fn event(kind: i32, key: &str, value: &str, revision: i64) -> (i32, String, String, i64) {
    (kind, key.to_owned(), value.to_owned(), revision)
}

#[tokio::test]
async fn many_watches_share_a_stream() {
    let store = in_memory().await;
    let served = Served::on(&store).await;
    served.put("a", "0").await;
    let mut watching = Watching::on(&served).await;
    let first = watching.create(from("a", 2)).await;
    assert_eq!((first.watch_id, first.header.unwrap().revision), (0, 2));
    assert_eq!(events(&watching.next().await), [event(0, "a", "0", 2)]);
    let exact = WatchCreateRequest { key: "b".into(), prev_kv: true, watch_id: 7, ..WatchCreateRequest::default() };
    assert_eq!(watching.create(exact.clone()).await.watch_id, 7);
    let twice = watching.create(exact).await;
    assert!(twice.canceled && twice.watch_id == -1 && !twice.cancel_reason.is_empty());
    served.put("b", "1").await;
    let (one, other) = (watching.next().await, watching.next().await);
    assert_eq!([one.watch_id, other.watch_id].iter().sum::<i64>(), 7);
    assert_eq!((events(&one), events(&other)), (vec![event(0, "b", "1", 3)], vec![event(0, "b", "1", 3)]));
    watching.ask(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 0 })).await;
    let canceled = watching.next().await;
    assert!(canceled.canceled && canceled.watch_id == 0 && canceled.compact_revision == 0);
    let delete = DeleteRangeRequest { key: "b".into(), ..DeleteRangeRequest::default() };
    served.kv().delete_range(delete).await.unwrap();
    let deleted = watching.next().await;
    assert_eq!((deleted.watch_id, events(&deleted)), (7, vec![event(1, "b", "", 4)]));
    assert_eq!(deleted.events[0].prev_kv.as_ref().unwrap().value, "1");
    served.close().await;
    store.close().await;
}

#[tokio::test]
async fn whoever_has_no_more_to_ask_is_still_answered() {
    let store = in_memory().await;
    let served = Served::on(&store).await;
    let asked = [from("a", 0), from("a", -1)]
        .map(|create| WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) });
    let answers = served.watch().watch(futures::stream::iter(asked)).await.unwrap().into_inner();
    let mut watching = Watching { requests: mpsc::channel(1).0, answers };
    assert!(watching.next().await.created);
    let refused = watching.next().await;
    assert!(refused.created && refused.canceled && refused.watch_id == -1);
    assert_eq!(refused.cancel_reason, "etcdserver: mvcc: required revision has been compacted");
    served.put("a", "1").await;
    assert_eq!(events(&watching.next().await), [event(0, "a", "1", 2)]);
    served.close().await;
    store.close().await;
}

#[tokio::test]
async fn filters_leave_out_kinds_of_events() {
    let store = in_memory().await;
    let served = Served::on(&store).await;
    let mut watching = Watching::on(&served).await;
    watching.create(WatchCreateRequest { filters: vec![FilterType::Noput.into()], ..from("a", 0) }).await;
    served.put("a", "0").await;
    let delete = DeleteRangeRequest { key: "a".into(), ..DeleteRangeRequest::default() };
    served.kv().delete_range(delete).await.unwrap();
    assert_eq!(events(&watching.next().await), [event(1, "a", "", 3)]);
    served.close().await;
    store.close().await;
}

#[tokio::test]
async fn a_transaction_is_told_as_one_revision() {
    let store = in_memory().await;
    let served = Served::on(&store).await;
    let mut watching = Watching::on(&served).await;
    watching.create(from("a", 0)).await;
    let success = [put("a", "1"), put("b", "2")].map(|put| super::op(super::Op::RequestPut(put))).to_vec();
    served.kv().txn(super::all_of(success)).await.unwrap();
    assert_eq!(events(&watching.next().await), [event(0, "a", "1", 2), event(0, "b", "2", 2)]);
    served.close().await;
    store.close().await;
}

#[tokio::test]
async fn compacted_history_ends_a_watch_and_its_revision_does_not() {
    let store = in_memory().await;
    let served = Served::on(&store).await;
    for value in ["1", "2", "3"] {
        served.put("a", value).await;
    }
    served.kv().compact(CompactionRequest { revision: 3, physical: false }).await.unwrap();
    let mut watching = Watching::on(&served).await;
    assert_eq!(watching.create(from("a", 2)).await.watch_id, 0);
    let ended = watching.next().await;
    assert!(ended.canceled && !ended.cancel_reason.is_empty());
    assert_eq!((ended.watch_id, ended.compact_revision), (0, 3));
    watching.create(from("a", 3)).await;
    assert_eq!(events(&watching.next().await), [event(0, "a", "2", 3), event(0, "a", "3", 4)]);
    served.close().await;
    store.close().await;
}

#[tokio::test]
async fn progress_is_told_when_asked_and_behind_all_events() {
    let store = in_memory().await;
    let served = Served::on(&store).await;
    let mut watching = Watching::on(&served).await;
    assert_eq!(watching.progress().await.header.unwrap().revision, 1);
    watching.create(from("a", 0)).await;
    watching.create(from("z", 0)).await;
    for number in 2..20 {
        assert_eq!(served.put("b", "x").await, number);
        watching.ask(RequestUnion::ProgressRequest(WatchProgressRequest {})).await;
        assert_eq!(events(&watching.next().await), [event(0, "b", "x", number)]);
        let answer = watching.next().await;
        assert_eq!((answer.watch_id, answer.events.len(), answer.header.unwrap().revision), (-1, 0, number));
    }
    // A watch that begins in the past has its events before.
    watching.ask(RequestUnion::ProgressRequest(WatchProgressRequest {})).await;
    watching.ask(RequestUnion::CreateRequest(from("b", 2))).await;
    let (mut is_told, mut is_created, mut seen) = (false, false, 0);
    while !is_told || seen < 18 {
        let answer = watching.next().await;
        seen += answer.events.len();
        is_created |= answer.created;
        is_told |= answer.watch_id == -1;
        assert!(answer.watch_id != -1 || !is_created || seen == 18, "{seen} events were sent before");
    }
    served.close().await;
    store.close().await;
}

#[tokio::test]
async fn progress_never_sets_back_a_watch_that_is_ahead_of_its_member() {
    let store = in_memory().await;
    let options = Options { watch_progress_notify_interval: Duration::from_millis(1), ..Options::default() };
    let served = Served::with(&store, options).await;
    let mut watching = Watching::on(&served).await;
    watching.create(WatchCreateRequest { progress_notify: true, ..from("z", 21) }).await;

    while served.put("a", "x").await < 20 {
        watching.ask(RequestUnion::ProgressRequest(WatchProgressRequest {})).await;
    }
    assert_eq!(watching.next().await.header.unwrap().revision, 20);

    served.close().await;
    store.close().await;
}

#[tokio::test]
async fn a_quiet_watch_is_told_its_progress_again_and_again() {
    let store = in_memory().await;
    let options = Options { watch_progress_notify_interval: Duration::from_millis(20), ..Options::default() };
    let served = Served::with(&store, options).await;
    let mut watching = Watching::on(&served).await;
    watching.create(WatchCreateRequest { progress_notify: true, ..from("z", 0) }).await;
    served.put("a", "1").await;
    loop {
        let told = watching.next().await;
        assert!(told.events.is_empty() && told.watch_id == 0);
        if told.header.unwrap().revision == 2 {
            break;
        }
    }
    served.close().await;
    store.close().await;
}

#[tokio::test]
async fn a_long_transaction_comes_in_fragments_to_whoever_asked_for_them() {
    let store = in_memory().await;
    let served = Served::with(&store, Options { max_request_bytes: 4 << 20, ..Options::default() }).await;
    let mut watching = Watching::on(&served).await;
    watching.create(WatchCreateRequest { fragment: true, ..from("a", 0) }).await;
    watching.create(from("a", 0)).await;
    let long = "x".repeat(700 << 10);
    let success = ["a", "b", "c"].map(|key| super::op(super::Op::RequestPut(put(key, &long)))).to_vec();
    served.kv().txn(super::all_of(success)).await.unwrap();
    let mut answers = [watching.next().await, watching.next().await, watching.next().await];
    answers.sort_by_key(|answer| answer.watch_id);
    let told = answers.map(|answer| {
        let keys: Vec<String> = events(&answer).into_iter().map(|(_, key, value, _)| key + &value[..1]).collect();
        (answer.watch_id, answer.fragment, answer.header.unwrap().revision, keys.join(" "))
    });
    let line = |id, fragment, keys: &str| (id, fragment, 2, keys.to_owned());
    assert_eq!(told, [line(0, true, "ax bx"), line(0, false, "cx"), line(1, false, "ax bx cx")]);
    served.close().await;
    store.close().await;
}

#[tokio::test]
async fn a_member_that_stops_ends_a_stream_with_a_code_that_clients_retry() {
    let store = in_memory().await;
    let served = Served::on(&store).await;
    let mut answers = served.watch().watch(futures::stream::empty::<WatchRequest>()).await.unwrap().into_inner();

    served.scope.cancel();
    let end = answers.message().await.unwrap_err();
    assert_eq!((end.code(), end.message()), (tonic::Code::Unavailable, "etcdserver: server stopped"));

    drop(answers);
    served.close().await;
    store.close().await;
}
