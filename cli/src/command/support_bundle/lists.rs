//! The lists of a support bundle. Each is read to its end, and then cut to the items that say most.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write;

use quorate_reflector::client::{Client, Error, Pages, items, text};
use serde_json::{Value, json};

const PAGE_SIZE: usize = 500;

pub(super) struct List {
    path: &'static str,
    field_selector: &'static str,
    /// What is kept of each item.
    fields: &'static [&'static str],
    limit: usize,
    /// Within a namespace, items with greater values come first.
    priority: fn(&Value) -> String,
}

pub(super) const LISTS: [List; 3] = [
    List {
        path: "/api/v1/nodes",
        field_selector: "",
        fields: &["/metadata/name", "/spec", "/status/conditions", "/status/allocatable", "/status/nodeInfo"],
        limit: 500,
        priority: |node| {
            let is_ready = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
            u8::from(!items(node, "/status/conditions").iter().any(is_ready)).to_string()
        },
    },
    List {
        path: "/api/v1/pods",
        field_selector: "status.phase!=Running,status.phase!=Succeeded",
        fields: &[
            "/metadata/namespace",
            "/metadata/name",
            "/spec/nodeName",
            "/status/phase",
            "/status/reason",
            "/status/conditions",
        ],
        limit: 500,
        priority: |pod| latest(pod, &["/metadata/creationTimestamp"]),
    },
    List {
        path: "/api/v1/events",
        field_selector: "type=Warning",
        fields: &[
            "/lastTimestamp",
            "/involvedObject/kind",
            "/involvedObject/name",
            "/metadata/namespace",
            "/reason",
            "/message",
            "/count",
        ],
        limit: 1000,
        priority: |event| latest(event, &["/lastTimestamp", "/eventTime", "/series/lastObservedTime"]),
    },
];

fn latest(object: &Value, times: &[&str]) -> String {
    times.iter().map(|time| text(object, time)).max().unwrap_or_default().to_owned()
}

/// The lines of a list with their priorities, by namespace.
#[derive(Default)]
struct Lines(BTreeMap<String, Vec<(Reverse<String>, String)>>);

impl List {
    pub(super) fn title(&self) -> String {
        format!("{}: {}", format!("{} {}", self.path, self.field_selector).trim_end(), self.fields.join(" "))
    }

    pub(super) async fn read(&self, client: &Client) -> Result<String, Error> {
        let mut lines = Lines::default();
        let mut pages = Pages::new(self.path, "", PAGE_SIZE);

        while let Some(request) = pages.request() {
            let page = client.request(&request.query("fieldSelector", self.field_selector)).await;
            match page.and_then(|page| pages.advance(page)) {
                Ok(page) => page.iter().for_each(|item| self.add(&mut lines, item)),
                Err(error) if lines.0.is_empty() => return Err(error),
                Err(error) => return Ok(format!("{}the rest is not available: {error}\n", self.render(lines))),
            }
        }
        Ok(self.render(lines))
    }

    fn add(&self, lines: &mut Lines, item: &Value) {
        let line = json!(self.fields.iter().map(|field| item.pointer(field)).collect::<Vec<_>>()).to_string();
        let namespace = text(item, "/metadata/namespace").to_owned();
        lines.0.entry(namespace).or_default().push((Reverse((self.priority)(item)), line));
    }

    /// The namespaces take turns, so that a noisy one does not displace the others.
    fn render(&self, lines: Lines) -> String {
        let mut all = Vec::new();
        for mut own in lines.0.into_values() {
            own.sort();
            all.extend(own.into_iter().enumerate());
        }
        all.sort();

        let mut text: String = all.iter().take(self.limit).flat_map(|(_, (_, line))| [line, "\n"]).collect();
        if all.len() > self.limit {
            let _written = writeln!(text, "{} of {} items are left out", all.len() - self.limit, all.len());
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cut(list: &List, items: &[Value]) -> String {
        let list = List { fields: &["/metadata/name"], limit: 2, ..*list };
        let mut lines = Lines::default();
        for item in items {
            list.add(&mut lines, item);
        }
        list.render(lines)
    }

    #[test]
    fn a_long_list_keeps_what_is_broken_or_new_in_every_namespace() {
        let [nodes, _pods, events] = &LISTS;
        let node = |(name, ready)| json!({"metadata": {"name": name}, "status": {"conditions": [{"type": "Ready", "status": ready}]}});
        let all = [("a", "True"), ("b", "True"), ("c", "Unknown")].map(node);
        assert_eq!(cut(nodes, &all), "[\"c\"]\n[\"a\"]\n1 of 3 items are left out\n");

        let event =
            |(namespace, time)| json!({"metadata": {"namespace": namespace, "name": time}, "lastTimestamp": time});
        let all = [("batch", "2"), ("batch", "3"), ("batch", "4"), ("kube-system", "1")].map(event);
        assert_eq!(cut(events, &all), "[\"4\"]\n[\"1\"]\n2 of 4 items are left out\n");
    }
}
