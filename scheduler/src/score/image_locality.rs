//! A node that has the pod's images already is better, by their size. As upstream, an image that few nodes have counts
//! less, so that those nodes do not attract all of its pods.

use super::MAX_SCORE;
use crate::pod::PodInfo;
use crate::view::row::image_name;
use crate::view::{NodeRef, View};

/// Less than this is pulled quickly anyway.
const MIN_BYTES: i128 = 23 << 20;
/// For each image; more does not raise the score.
const MAX_BYTES: i128 = 1000 << 20;

pub(super) fn score(view: &View, pod: &PodInfo, nodes: &[NodeRef<'_>]) -> Vec<i64> {
    let all = view.nodes().len().max(1) as i128;
    let known = pod.images.iter().filter_map(|image| view.names.images.entry(&image_name(image)));
    let weights: Vec<_> =
        known.map(|image| (image.symbol, i128::from(image.data) * i128::from(image.uses) / all)).collect();
    if weights.is_empty() {
        return vec![0; nodes.len()];
    }
    let most = MAX_BYTES * pod.images.len() as i128;
    let score = |state: &NodeRef<'_>| {
        let bytes: i128 = weights.iter().filter(|(image, _)| state.row.has_image(*image)).map(|(_, bytes)| bytes).sum();
        let score = i128::from(MAX_SCORE) * (bytes.clamp(MIN_BYTES, most) - MIN_BYTES) / (most - MIN_BYTES);
        i64::try_from(score).unwrap_or(MAX_SCORE)
    };
    nodes.iter().map(score).collect()
}
