//! The pods and metrics of a workload that a hub has divided over its members, as those of one cluster.
//!
//! The pods of a cluster that cannot be read count as idle, so the rest may scale the workload up, but never down.

use std::sync::Arc;

use futures::future::join_all;

use super::decision::Obstacle;
use super::source::{Sample, Source};
use crate::objects::autoscaling::MetricSpec;
use crate::objects::{Pod, Projected};

/// Each with a client, if it is reachable.
pub(super) type Clusters = Vec<(String, Option<kube::Client>)>;

pub(super) struct Members {
    read: Vec<Member>,
    /// Why the pods of a cluster are unknown.
    pub(super) missing: Option<Obstacle>,
}

struct Member {
    name: String,
    source: Source,
    /// Named as by [`qualified`].
    pods: Vec<Arc<Pod>>,
}

/// Pods in several clusters can have the same name.
fn qualified(pod: &str, cluster: &str) -> String {
    format!("{pod}@{cluster}")
}

impl Members {
    pub(super) async fn read(
        clusters: Clusters,
        hub: &Source,
        namespace: &str,
        selector: &str,
    ) -> Result<Self, Obstacle> {
        let reads = clusters.into_iter().map(|(name, client)| async move {
            let missing = |why: &str| Obstacle {
                reason: "FailedGetMemberPods",
                message: format!("the scale is held while the pods in cluster {name} are unknown: {why}"),
            };
            let source = hub.through(client.ok_or_else(|| missing("it is unreachable"))?);
            let rename = |mut pod: Pod| {
                pod.metadata.name = Some(qualified(pod.name(), &name));
                Arc::new(pod)
            };
            let pods =
                source.pods(namespace, selector).await.map_err(|why| missing(&why))?.into_iter().map(rename).collect();
            Ok(Member { name, source, pods })
        });

        let mut members = Self { read: Vec::new(), missing: None };
        for result in join_all(reads).await {
            match result {
                Ok(member) => members.read.push(member),
                Err(obstacle) => members.missing = Some(obstacle),
            }
        }
        members.missing.take_if(|_| members.read.is_empty()).map_or(Ok(members), Err)
    }

    pub(super) fn pods(&self) -> Vec<Arc<Pod>> {
        self.read.iter().flat_map(|member| member.pods.iter().cloned()).collect()
    }

    pub(super) async fn samples(
        &self,
        namespace: &str,
        metric: &MetricSpec,
        selector: &str,
    ) -> Result<Vec<Sample>, String> {
        let runs = |member: &&Member| member.pods.iter().any(|pod| pod.status.phase == "Running" && !pod.is_deleting());
        let is_at_zero = !self.read.iter().any(|member| runs(&member));
        let reads = self.read.iter().filter(|member| is_at_zero || runs(member)).map(|member| async move {
            let samples = member.source.samples(namespace, metric, selector).await;
            let samples = samples.map_err(|why| format!("cluster {}: {why}", member.name))?;
            Ok(samples.into_iter().map(|it| Sample { name: qualified(&it.name, &member.name), ..it }).collect())
        });
        let all = join_all(reads).await.into_iter().collect::<Result<Vec<Vec<Sample>>, String>>()?;
        // Every cluster sees the same queue or load balancer outside.
        let total = |samples: &Vec<Sample>| samples.iter().map(|sample| i128::from(sample.value)).sum::<i128>();
        let samples = match metric.kind.as_str() {
            "External" => all.into_iter().max_by_key(total).unwrap_or_default(),
            _ => all.into_iter().flatten().collect(),
        };
        if samples.is_empty() { Err("no cluster has returned metrics".to_owned()) } else { Ok(samples) }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http::{Request, Response};
    use kube::client::Body;
    use quorate_env::Clock;
    use serde_json::{Value, json};

    use super::*;

    /// A cluster with the running pod `web-0`, for which every metrics API reports this value, or fails.
    fn cluster(name: &str, value: Option<&'static str>) -> (String, Option<kube::Client>) {
        let service = tower::service_fn(move |request: Request<Body>| async move {
            let is_pods = request.uri().path().starts_with("/api/");
            let item = json!({
                "metadata": {"name": "web-0"}, "status": {"phase": "Running"}, "describedObject": {"name": "web-0"},
                "value": value,
            });
            let body = Body::from(json!({"items": [item]}).to_string().into_bytes());
            Ok::<_, Infallible>(
                Response::builder().status(if is_pods || value.is_some() { 200 } else { 503 }).body(body).unwrap(),
            )
        });
        (name.to_owned(), Some(kube::Client::new(service, "a")))
    }

    async fn samples(clusters: Clusters, metric: Value) -> Result<Vec<(String, i64)>, String> {
        let hub = Source::new(cluster("hub", None).1.unwrap(), Clock::real());
        let members = Members::read(clusters, &hub, "a", "app=web").await.map_err(|obstacle| obstacle.message)?;
        if let Some(obstacle) = members.missing {
            return Err(obstacle.message);
        }
        let samples = members.samples("a", &serde_json::from_value(metric).unwrap(), "app=web").await?;
        Ok(samples.into_iter().map(|sample| (sample.name, sample.value / 1000)).collect())
    }

    #[tokio::test]
    async fn pods_count_once_each_an_external_metric_once_in_all_and_a_missing_part_is_named() {
        let both = || vec![cluster("eu", Some("3")), cluster("us", Some("5"))];
        let pods = json!({"type": "Pods", "pods": {"metric": {"name": "requests"}}});
        let external = json!({"type": "External", "external": {"metric": {"name": "queue"}}});
        assert_eq!(
            samples(both(), pods.clone()).await.unwrap(),
            [("web-0@eu".to_owned(), 3), ("web-0@us".to_owned(), 5)]
        );
        assert_eq!(samples(both(), external).await.unwrap(), [("web-0@us".to_owned(), 5)]);
        for missing in [cluster("us", None), ("us".to_owned(), None)] {
            let why = samples(vec![cluster("eu", Some("3")), missing], pods.clone()).await.unwrap_err();
            assert!(why.contains("cluster us"), "{why}");
        }
    }
}
