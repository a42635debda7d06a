//! What a request to `all` asks of each member. Pure.
//!
//! An object's name may be qualified with its cluster, as in `web@eu`, because several members can have a `web`.

use std::collections::BTreeMap;
use std::fmt::Write;

use quorate_api::query::Query;
use quorate_api::quorate::federation::CLUSTER_KEY;
use quorate_api::route::RequestInfo;

use crate::client::escape;
use crate::members::MemberCluster;

/// The resource version of a merged list: that of each member.
pub(super) type Revisions = BTreeMap<String, String>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    /// The path of the collection or object, without a subresource.
    pub(super) path: String,
    /// The one member that a qualified name or a selector picks. The names in the answer are then qualified.
    pub(super) cluster: Option<String>,
    /// The query parameters that select and present objects, each ending in `&`. Paging is left out: a server may
    /// answer with the whole list.
    pub(super) selection: String,
}

impl Target {
    pub(super) fn of(info: &RequestInfo, query: &Query, is_member: &dyn Fn(&str) -> bool) -> Self {
        let mut cluster = None;
        let mut plain = |name: &str| match name.rsplit_once('@').filter(|(_, suffix)| is_member(suffix)) {
            Some((name, suffix)) => {
                cluster = Some(suffix.to_owned());
                name.to_owned()
            }
            None => name.to_owned(),
        };
        let mut path = format!("/{}/{}", if info.group.is_empty() { "api" } else { "apis" }, info.group_version());
        let is_namespace = info.group.is_empty() && info.resource == "namespaces";
        let namespace = (!is_namespace && !info.namespace.is_empty()).then(|| escape(&info.namespace));
        let name = (!info.name.is_empty()).then(|| escape(&plain(&info.name)));
        let segments = namespace.into_iter().flat_map(|namespace| ["namespaces".to_owned(), namespace]);
        for segment in segments.chain([info.resource.clone()]).chain(name) {
            path.extend(["/", &segment]);
        }
        // `kubectl describe web@eu` selects events, endpoints and a node's pods by that name.
        let [fields, mut labels] = ["fieldSelector", "labelSelector"].map(|key| -> Vec<String> {
            query
                .get(key)
                .split(',')
                .map(|term| if term.contains("!=") { term.to_owned() } else { plain(term) })
                .collect()
        });
        labels.retain(|term| {
            let named = term.strip_prefix(CLUSTER_KEY).and_then(|rest| rest.strip_prefix('='));
            let Some(name) = named.filter(|name| is_member(name)) else { return true };
            cluster = Some(name.to_owned());
            false
        });
        let parameters = [
            ("fieldSelector", fields.join(",")),
            ("labelSelector", labels.join(",")),
            ("includeObject", query.get("includeObject").to_owned()),
        ];
        let mut selection = String::new();
        for (key, value) in parameters.iter().filter(|(_, value)| !value.is_empty()) {
            let _infallible = write!(selection, "{key}={}&", escape(value));
        }
        Self { path, cluster, selection }
    }

    pub(super) fn includes(&self, member: &MemberCluster) -> bool {
        self.cluster.as_ref().is_none_or(|name| name == member.cluster.name())
    }

    pub(super) fn url(&self, more: &str) -> String {
        format!("{}?{}{more}", self.path, self.selection)
    }
}

pub(super) fn encode_revisions(revisions: &Revisions) -> String {
    revisions.iter().map(|(cluster, revision)| format!("{cluster}:{revision}")).collect::<Vec<_>>().join(",")
}

/// `None` for the resource version of a single object, from which no merged watch can resume.
pub(super) fn decode_revisions(text: &str) -> Option<Revisions> {
    if matches!(text, "" | "0") {
        return Some(Revisions::new());
    }
    text.split(',').map(|pair| pair.split_once(':').map(|(name, at)| (name.to_owned(), at.to_owned()))).collect()
}

/// The media types in an `Accept` header that can be merged.
pub(super) fn json_only(accept: &str) -> String {
    let kept: Vec<&str> =
        accept.split(',').map(str::trim).filter(|kind| kind.starts_with("application/json")).collect();
    if kept.is_empty() { "application/json".to_owned() } else { kept.join(",") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_qualified_name_selects_one_member_and_other_names_stay() {
        for (path, query, url, cluster) in [
            ("/api/v1/pods", "limit=500&labelSelector=a%3Db%26c", "/api/v1/pods?labelSelector=a%3Db%26c&", None),
            ("/api/v1/namespaces/shop/pods/web@eu/log", "", "/api/v1/namespaces/shop/pods/web?", Some("eu")),
            (
                "/api/v1/pods",
                "labelSelector=a,federation.quorate.io/cluster%3Deu",
                "/api/v1/pods?labelSelector=a&",
                Some("eu"),
            ),
            ("/api/v1/namespaces/shop@eu", "", "/api/v1/namespaces/shop?", Some("eu")),
            ("/apis/a.io/v1/roles/ann@example.com", "", "/apis/a.io/v1/roles/ann%40example.com?", None),
            ("/apis/a.io/v1/roles/ann@eu@eu", "", "/apis/a.io/v1/roles/ann%40eu?", Some("eu")),
            (
                "/api/v1/events",
                "fieldSelector=name%3Dweb%40eu,a%3Db",
                "/api/v1/events?fieldSelector=name%3Dweb%2Ca%3Db&",
                Some("eu"),
            ),
        ] {
            let query = Query::parse(query);
            let target = Target::of(&RequestInfo::parse(&"GET", path, &query), &query, &|name| name == "eu");
            assert_eq!((target.url("").as_str(), target.cluster.as_deref()), (url, cluster));
        }
    }

    #[test]
    fn only_the_revision_of_a_merged_list_resumes_a_watch() {
        let revisions = Revisions::from([("eu".to_owned(), "12".to_owned()), ("us".to_owned(), "7".to_owned())]);
        assert_eq!(decode_revisions(&encode_revisions(&revisions)), Some(revisions));
        assert_eq!(["0", "12"].map(decode_revisions), [Some(Revisions::new()), None]);
    }
}
