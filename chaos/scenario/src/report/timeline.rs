//! The timeline: faults as bands, a lane for each member and node, ready pods, and each load's latency and errors.
#![expect(clippy::cast_precision_loss, reason = "counts become coordinates")]

use super::Report;
use super::chart::{LEFT, RIGHT, Svg, colour, label, position, shorten};
use crate::recording::{FaultRecord, Lane, LoadRecord, Request, State};
use crate::verdict::{good_latencies, time};

const ROW: f64 = 22.0;
const BAR: f64 = 16.0;
const LOAD_HEIGHT: f64 = 58.0;
const REPLICA_HEIGHT: f64 = 26.0;
const CHARACTER_WIDTH: f64 = 6.6;
/// Requests are drawn in columns of this width, so a long run makes no large page.
const COLUMN: f64 = 3.0;
/// In a large cluster, lanes in which nothing happened are left out first.
const MAX_LANES: usize = 60;
/// With more faults, only their numbers are shown.
const MAX_TITLED_FAULTS: usize = 24;
const STATES: [(State, &str, &str); 8] = [
    (State::Leader, "leader", "leader"),
    (State::Follower, "follower", "follower"),
    (State::NoLeader, "no-leader", "no quorum"),
    (State::Down, "down", "no answer"),
    (State::Ready, "ready", "node Ready"),
    (State::Cordoned, "cordoned", "cordoned"),
    (State::NotReady, "not-ready", "node NotReady"),
    (State::Killed, "killed", "node killed"),
];

struct Timeline<'a> {
    faults: &'a [FaultRecord],
    span: f64,
    svg: Svg,
    /// Where the next row begins.
    y: f64,
}

pub(super) fn legend() -> String {
    let entries =
        STATES.iter().map(|(_, class, word)| (*class, *word)).chain([("fault", "fault"), ("error", "failed requests")]);
    let entries: Vec<String> =
        entries.map(|(class, word)| format!(r#"<li><i class="{class}"></i>{word}</li>"#)).collect();
    format!(r#"<ul class="legend">{}</ul>"#, entries.concat())
}

pub(super) fn render(report: &Report) -> String {
    let recording = &report.recording;
    let span = recording.duration.max(1.0);
    let mut timeline = Timeline { faults: &recording.faults, span, svg: Svg::default(), y: 2.0 };
    timeline.fault_rows();
    let mut lanes: Vec<&Lane> = recording.lanes.iter().collect();
    if lanes.len() > MAX_LANES {
        lanes.sort_by_key(|lane| lane.states.len() < 2);
        timeline.svg.text("muted", [LEFT, timeline.y + 12.0], &format!("{MAX_LANES} of {} lanes", lanes.len()));
        timeline.y += ROW;
    }
    lanes.iter().take(MAX_LANES).for_each(|lane| timeline.lane(lane));
    recording.ready_replicas.iter().for_each(|(selector, series)| timeline.replicas(selector, series));
    recording.loads.iter().enumerate().for_each(|(index, load)| timeline.load(index, load));
    let (bottom, mut svg) = (timeline.y, Svg::default());
    svg.time_axis(span, [0.0, bottom]);
    for fault in &recording.faults {
        svg.rect("band", timeline.between(fault.start, fault.end), [0.0, bottom], &fault.title);
    }
    svg.append(timeline.svg);
    for (verdict, at) in report.verdicts.iter().filter_map(|verdict| Some((verdict, verdict.at?))) {
        let x = position(at, span);
        svg.line("counterexample", &[[x, 0.0], [x, bottom]]);
        svg.dot("error", [x, bottom], &format!("{}: {}", verdict.title, verdict.detail));
    }
    svg.finish(bottom + 22.0, "Timeline of faults, members, nodes and requests")
}

impl Timeline<'_> {
    fn between(&self, start: f64, end: f64) -> [f64; 2] {
        [position(start, self.span), position(end, self.span)]
    }

    /// A label that does not fit into its bar stands beside it. Faults that would overlap get rows of their own.
    fn fault_rows(&mut self) {
        self.svg.text("", [0.0, self.y + 12.0], "faults");
        let mut row_ends: Vec<f64> = Vec::new();
        for (index, fault) in self.faults.iter().enumerate() {
            let [left, right] = self.between(fault.start, fault.end);
            let title = format!("{} {}{}", index + 1, fault.title, if fault.cut_short { " (cut short)" } else { "" });
            let text = if self.faults.len() > MAX_TITLED_FAULTS { (index + 1).to_string() } else { title.clone() };
            let width = text.chars().count() as f64 * CHARACTER_WIDTH + 8.0;

            let text_left =
                [(width <= right - left, left), (right + width <= RIGHT, right), (left - width >= LEFT, left - width)];
            let text_left = text_left.into_iter().find_map(|(fits, x)| fits.then_some(x)).unwrap_or(LEFT);
            let class = if width <= right - left { "on-fault" } else { "" };

            let row = row_ends.iter().position(|end| *end <= left.min(text_left)).unwrap_or(row_ends.len());
            row_ends.resize(row_ends.len().max(row + 1), 0.0);
            row_ends[row] = right.max(text_left + width);

            let top = self.y + ROW * row as f64;
            let tooltip = format!("{title} ({}): {}", fault.targets.join(", "), fault.evidence);
            self.svg.rect("fault", [left, right], [top, BAR], &tooltip);
            self.svg.text(class, [text_left + 4.0, top + 12.0], &text);
        }
        self.y += ROW * row_ends.len().max(1) as f64 + 4.0;
    }

    fn lane(&mut self, lane: &Lane) {
        self.svg.text("lane", [0.0, self.y + 12.0], &shorten(&lane.name, 16));
        self.svg.text("muted end", [LEFT - 8.0, self.y + 12.0], &shorten(&lane.zone, 8));
        for (index, (start, state)) in lane.states.iter().enumerate() {
            let end = lane.states.get(index + 1).map_or(self.span, |(time, _)| *time);
            for (_, class, word) in STATES.iter().filter(|(own, ..)| own == state) {
                let tooltip = format!("{} in zone {}: {word} from {start:.2} s to {end:.2} s", lane.name, lane.zone);
                self.svg.rect(class, self.between(*start, end), [self.y, BAR], &tooltip);
            }
        }
        let name = lane.name.trim_start_matches("member/");
        for fault in self.faults.iter().filter(|fault| fault.targets.iter().any(|target| target == name)) {
            self.svg.rect("hit", self.between(fault.start, fault.end), [self.y - 1.0, BAR + 2.0], &fault.title);
        }
        self.y += ROW;
    }

    fn replicas(&mut self, selector: &str, series: &[(f64, usize)]) {
        let most = series.iter().map(|(_, count)| *count).max().unwrap_or_default().max(1);
        let bottom = self.y + 6.0 + REPLICA_HEIGHT;
        self.svg.text("", [0.0, bottom - 14.0], &label(selector));
        self.svg.text("muted", [0.0, bottom], "ready pods");
        for (index, (start, count)) in series.iter().enumerate() {
            let [left, right] = self.between(*start, series.get(index + 1).map_or(self.span, |(time, _)| *time));
            let height = (REPLICA_HEIGHT * *count as f64 / most as f64).max(1.0);
            self.svg.rect(
                "replicas",
                [left, right],
                [bottom - height, height],
                &format!("{count} ready from {start:.2} s"),
            );
            if right - left > 2.0 * CHARACTER_WIDTH {
                self.svg.text("", [left + 4.0, bottom - 4.0], &count.to_string());
            }
        }
        self.y = bottom + 6.0;
    }

    /// Each column shows its slowest good request on a logarithmic scale, and its share of failed ones from the top.
    fn load(&mut self, index: usize, load: &LoadRecord) {
        const FASTEST: f64 = 0.0005;
        let (top, bottom) = (self.y + 10.0, self.y + 10.0 + LOAD_HEIGHT);
        let slowest = good_latencies(&load.requests).into_iter().fold(0.01, f64::max);
        self.svg.text("", [0.0, top + 26.0], &label(&load.name));
        self.svg.text("muted", [0.0, top + 40.0], "latency (log scale), errors");
        self.svg.text("muted end", [LEFT - 8.0, top + 8.0], &time(slowest));
        self.svg.text("muted end", [LEFT - 8.0, bottom], &time(FASTEST));
        self.svg.line("grid", &[[LEFT, bottom], [RIGHT, bottom]]);
        let span = self.span;
        let column = |request: &Request| (position(request.start, span) / COLUMN).floor() * COLUMN;
        for requests in load.requests.chunk_by(|one, other| column(one).total_cmp(&column(other)).is_eq()) {
            let (left, start, good) = (column(&requests[0]), requests[0].start, good_latencies(requests));
            if let Some(latency) = good.iter().copied().reduce(f64::max) {
                let height = (LOAD_HEIGHT * (latency / FASTEST).ln() / (slowest / FASTEST).ln()).max(1.0);
                let tooltip = format!("{start:.2} s: {}", time(latency));
                self.svg.rect(
                    &format!("latency {}", colour(index)),
                    [left, left + COLUMN],
                    [bottom - height, height],
                    &tooltip,
                );
            }
            if let Some(error) = requests.iter().find_map(|request| request.error.as_ref()) {
                let failed = requests.len() - good.len();
                let height = (LOAD_HEIGHT * failed as f64 / requests.len() as f64).max(6.0);
                let tooltip = format!("{start:.2} s: {failed} of {} failed: {error}", requests.len());
                self.svg.rect("error", [left, left + COLUMN], [top, height], &tooltip);
            }
        }
        self.y = bottom + 4.0;
    }
}
