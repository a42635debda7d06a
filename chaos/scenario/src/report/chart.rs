//! What the charts share, and the distribution of failover times.
#![expect(clippy::cast_precision_loss, reason = "counts become coordinates")]

use super::{Report, escape};
use crate::verdict::time;

pub(super) const WIDTH: f64 = 1100.0;
/// Labels stand to the left of this.
pub(super) const LEFT: f64 = 170.0;
pub(super) const RIGHT: f64 = WIDTH - 20.0;
const MAX_TICKS: f64 = 12.0;
const MAX_LABEL_CHARS: usize = 22;
const COLOURS: usize = 4;

/// An SVG image under construction. Every text passes through [`escape`] here.
#[derive(Default)]
pub(super) struct Svg(Vec<String>);

impl Svg {
    pub(super) fn rect(&mut self, class: &str, [left, right]: [f64; 2], [top, height]: [f64; 2], tooltip: &str) {
        let (width, tooltip) = ((right - left).max(1.5), escape(tooltip));
        self.0.push(format!(
            r#"<rect class="{class}" x="{left:.1}" y="{top:.1}" width="{width:.1}" height="{height:.1}"><title>{tooltip}</title></rect>"#
        ));
    }

    pub(super) fn dot(&mut self, class: &str, [x, y]: [f64; 2], tooltip: &str) {
        self.0.push(format!(
            r#"<circle class="{class}" cx="{x:.1}" cy="{y:.1}" r="4"><title>{}</title></circle>"#,
            escape(tooltip)
        ));
    }

    pub(super) fn text(&mut self, class: &str, [x, y]: [f64; 2], text: &str) {
        self.0.push(format!(r#"<text class="{class}" x="{x:.1}" y="{y:.1}">{}</text>"#, escape(text)));
    }

    pub(super) fn line(&mut self, class: &str, points: &[[f64; 2]]) {
        let points: Vec<String> = points.iter().map(|[x, y]| format!("{x:.1},{y:.1}")).collect();
        self.0.push(format!(r#"<polyline class="{class}" points="{}"/>"#, points.join(" ")));
    }

    /// Vertical lines at round numbers of seconds, with their labels below `bottom`.
    pub(super) fn time_axis(&mut self, span: f64, [top, bottom]: [f64; 2]) {
        let magnitude = 10_f64.powf((span / MAX_TICKS).log10().floor());
        let step = [1.0, 2.0, 5.0].map(|factor| factor * magnitude).into_iter().find(|step| span / step <= MAX_TICKS);
        let step = step.unwrap_or(10.0 * magnitude);
        for seconds in (0..).map(|index: u32| f64::from(index) * step).take_while(|seconds| *seconds <= span) {
            let x = position(seconds, span);
            self.line("grid", &[[x, top], [x, bottom]]);
            self.text("muted middle", [x, bottom + 16.0], &format!("{} s", (seconds * 1000.0).round() / 1000.0));
        }
    }

    /// Puts `other` in front of what is drawn so far.
    pub(super) fn append(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    pub(super) fn finish(self, height: f64, label: &str) -> String {
        format!(r#"<svg viewBox="0 0 {WIDTH} {height:.0}" role="img" aria-label="{label}">{}</svg>"#, self.0.join("\n"))
    }
}

pub(super) fn position(seconds: f64, span: f64) -> f64 {
    LEFT + (RIGHT - LEFT) * (seconds / span).clamp(0.0, 1.0)
}

pub(super) fn shorten(text: &str, longest: usize) -> String {
    if text.chars().count() <= longest {
        text.to_owned()
    } else {
        text.chars().take(longest.saturating_sub(1)).chain(['…']).collect()
    }
}

pub(super) fn label(text: &str) -> String {
    shorten(text, MAX_LABEL_CHARS)
}

pub(super) fn colour(load: usize) -> String {
    format!("series{}", load % COLOURS)
}

/// For each load, the share of its failovers that took at most a given time.
pub(super) fn distribution(report: &Report) -> String {
    let Some(longest) = report.outages().filter_map(|failover| failover.seconds).reduce(f64::max) else {
        return String::new();
    };
    let (span, top) = (longest.max(0.01) * 1.1, 10.0);
    let bottom = top + (18.0 * report.recording.loads.len() as f64).max(110.0);
    let mut svg = Svg::default();
    svg.time_axis(span, [top, bottom]);
    for (share, y) in [("100%", top), ("50%", f64::midpoint(top, bottom)), ("0%", bottom)] {
        svg.line("grid", &[[LEFT, y], [RIGHT, y]]);
        svg.text("muted end", [LEFT - 8.0, y + 4.0], share);
    }
    for (index, load) in report.recording.loads.iter().enumerate() {
        let own: Vec<_> = report.outages().filter(|failover| failover.load == load.name).collect();
        let mut times: Vec<(f64, &str)> = own.iter().filter_map(|at| Some((at.seconds?, at.event.as_str()))).collect();
        times.sort_by(|one, other| one.0.total_cmp(&other.0));
        let height = |count: usize| bottom - (bottom - top) * count as f64 / own.len().max(1) as f64;
        let (colour, mut steps) = (colour(index), vec![[LEFT, bottom]]);
        for (rank, (seconds, event)) in times.iter().enumerate() {
            let x = position(*seconds, span);
            steps.extend([[x, height(rank)], [x, height(rank + 1)]]);
            svg.dot(
                &format!("failover {colour}"),
                [x, height(rank + 1)],
                &format!("{}: {} after {event}", load.name, time(*seconds)),
            );
        }
        steps.push([RIGHT, height(times.len())]);
        svg.line(&format!("curve {colour}"), &steps);
        svg.text(&colour, [0.0, top + 4.0 + 18.0 * index as f64], &shorten(&load.name, 16));
    }
    svg.finish(bottom + 24.0, "Cumulative distribution of failover times")
}
