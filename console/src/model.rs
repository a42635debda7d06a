//! What the page shows, as tables of JSON rows, and the stream that keeps each open page in step with them.
//!
//! A message is `{TABLE: {KEY: ROW or null}}`. The first of a stream holds every row.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use quorate_env::{Env, Scope};
use serde_json::Value;
use tokio::sync::broadcast;

/// Changes are coalesced for this long.
const FLUSH_PERIOD: Duration = Duration::from_millis(50);
/// A page that falls this many messages behind is disconnected, and starts again from a snapshot.
const BACKLOG_MAX: usize = 256;

#[derive(Clone)]
pub(crate) struct Model(Arc<Mutex<Tables>>);

struct Tables {
    /// Rows are kept serialised: that is smaller, and shows whether an update changed anything that is displayed.
    rows: BTreeMap<&'static str, BTreeMap<String, String>>,
    changed: BTreeMap<&'static str, BTreeSet<String>>,
    pages: broadcast::Sender<Bytes>,
}

impl Model {
    fn new() -> Self {
        let pages = broadcast::Sender::new(BACKLOG_MAX);
        Self(Arc::new(Mutex::new(Tables { rows: BTreeMap::new(), changed: BTreeMap::new(), pages })))
    }

    pub(crate) fn start(env: &Env, scope: &Scope) -> Self {
        let model = Self::new();
        let (flushed, clock) = (model.clone(), env.clock.clone());
        scope.spawn_lasting_until_cancelled("flush", async move {
            loop {
                clock.sleep(FLUSH_PERIOD).await;
                flushed.flush();
            }
        });
        model
    }

    pub(crate) fn put(&self, table: &'static str, key: &str, row: &Value) {
        let row = row.to_string();
        let mut tables = self.0.lock();
        let rows = tables.rows.entry(table).or_default();
        if rows.get(key) != Some(&row) {
            rows.insert(key.to_owned(), row);
            tables.changed.entry(table).or_default().insert(key.to_owned());
        }
    }

    pub(crate) fn remove(&self, table: &'static str, key: &str) {
        let mut tables = self.0.lock();
        if tables.rows.entry(table).or_default().remove(key).is_some() {
            tables.changed.entry(table).or_default().insert(key.to_owned());
        }
    }

    fn flush(&self) {
        let mut tables = self.0.lock();
        let changed = std::mem::take(&mut tables.changed);
        if !changed.is_empty() && tables.pages.receiver_count() > 0 {
            let message = tables.message("change", changed.iter().map(|(table, keys)| (*table, keys.iter())));
            drop(tables.pages.send(message));
        }
    }

    /// Server-sent events. The snapshot and the subscription share one lock, so no change falls between them.
    pub(crate) fn subscribe(&self) -> BoxStream<'static, Bytes> {
        let tables = self.0.lock();
        let snapshot = tables.message("snapshot", tables.rows.iter().map(|(table, rows)| (*table, rows.keys())));
        let next = |mut changes: broadcast::Receiver<Bytes>| async { Some((changes.recv().await.ok()?, changes)) };
        stream::iter([snapshot]).chain(stream::unfold(tables.pages.subscribe(), next)).boxed()
    }
}

impl Tables {
    fn message<'a>(
        &self,
        event: &str,
        selection: impl Iterator<Item = (&'static str, impl Iterator<Item = &'a String>)>,
    ) -> Bytes {
        let comma = |place: usize| if place == 0 { "" } else { "," };
        let mut text = format!("event: {event}\ndata: {{");
        for (place, (table, keys)) in selection.enumerate() {
            let _written = write!(text, "{}\"{table}\":{{", comma(place));
            for (place, key) in keys.enumerate() {
                let row = self.rows.get(table).and_then(|rows| rows.get(key)).map_or("null", String::as_str);
                let _written = write!(text, "{}{}:{row}", comma(place), Value::from(key.as_str()));
            }
            text.push('}');
        }
        (text + "}\n\n").into()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_page_gets_a_snapshot_and_then_only_what_changed() {
        let model = Model::new();
        model.put("pods", "a", &json!(1));
        model.put("pods", "b", &json!("line\nbreak"));
        model.flush();
        let mut page = model.subscribe();
        let snapshot = "event: snapshot\ndata: {\"pods\":{\"a\":1,\"b\":\"line\\nbreak\"}}\n\n";
        assert_eq!(page.next().await.unwrap(), snapshot);

        model.put("pods", "a", &json!(1));
        model.flush();
        assert_eq!(page.next().now_or_never(), None);

        model.put("nodes", "n", &json!(1));
        model.put("nodes", "n", &json!(2));
        model.remove("pods", "b");
        model.flush();
        assert_eq!(page.next().await.unwrap(), "event: change\ndata: {\"nodes\":{\"n\":2},\"pods\":{\"b\":null}}\n\n");
    }

    #[tokio::test]
    async fn a_page_that_falls_behind_is_disconnected_and_not_left_with_a_gap() {
        let model = Model::new();
        let page = model.subscribe();
        for value in 0..=BACKLOG_MAX {
            model.put("pods", "a", &json!(value));
            model.flush();
        }
        assert_eq!(page.collect::<Vec<_>>().await, ["event: snapshot\ndata: {}\n\n"]);
    }
}
