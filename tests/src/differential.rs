//! The same requests to kube-apiserver and to Quorate: what differs must be explained, and what is explained must differ.
//!
//! Flow: `kinds` (the peer's discovery) and `seed` (our sample objects) → `generate` and `mutation` → scripts of `case`s,
//! beside the hand-written ones (`cases`, `written`) → `side` plays a script on one server, through `exchange`; the peer's
//! answers may come from the `cache` → `normal` masks what no two servers share → `difference` → `known` → `report`,
//! `document`. `tests/seeds/README.md` describes the data files.

mod cache;
mod case;
mod cases;
mod custom;
mod difference;
mod document;
mod exchange;
mod generate;
mod kinds;
mod known;
mod mutation;
mod normal;
mod report;
mod seed;
mod side;
mod written;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Parser;
use regex::Regex;
use serde::de::DeserializeOwned;

use cache::Cache;
use case::{Case, Effect, Script};
use difference::Difference;
use kinds::Kind;
use quorate_demo::tools;
use quorate_env::answer;
use quorate_lab::interrupt;
use report::Report;
use side::{Peer, Side};

/// Starts kube-apiserver and Quorate on loopback, sends both the same requests, and reports how the answers differ.
#[derive(Debug, Parser)]
#[command(name = "quorate-diff")]
pub struct Options {
    /// What to compare: `pods`, `apps`, `events/events`, `scripts`, `scripts/apply`. Default: everything.
    subjects: Vec<String>,
    /// The folder of the seeds and of known.yaml; hand-written scripts are in ../scripts. Default: tests/seeds.
    #[arg(long, value_name = "DIR")]
    seeds: Option<PathBuf>,
    /// The binary under test. Default: the one beside this program.
    #[arg(long, value_name = "BINARY")]
    quorate: Option<PathBuf>,
    /// Ask kube-apiserver even where its answer is cached.
    #[arg(long)]
    fresh: bool,
    /// Only the requests whose name matches, and the writes that they depend on.
    #[arg(long, value_name = "REGEX")]
    only: Option<Regex>,
    /// Skip the requests that showed no unexplained difference when the binary at this path was last tested.
    #[arg(long)]
    again: bool,
    /// Print the request and both answers in full: of every request that --only names.
    #[arg(long, requires = "only")]
    verbose: bool,
    /// The service ranges of both servers.
    #[arg(long, value_name = "CIDR[,CIDR]", default_value = "10.96.0.0/16")]
    service_cidr: String,
    /// Write the compatibility page.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["subjects", "only", "again"])]
    document: Option<PathBuf>,
}

impl Options {
    fn wants(&self, subject: &str) -> bool {
        let names = |wanted: &String| wanted == subject || subject.split('/').any(|part| part == wanted);
        self.subjects.is_empty() || self.subjects.iter().any(names)
    }

    fn names(&self, script: &Script, case: &Case) -> bool {
        self.only.as_ref().is_none_or(|only| only.is_match(&script.name_of(case)))
    }

    fn is_complete(&self) -> bool {
        self.subjects.is_empty() && self.only.is_none() && !self.again
    }
}

/// Fails on a difference without an explanation, on a kind without valid seeds and, if everything was compared, on an
/// explanation without a difference.
pub fn run(options: &Options) -> Result<()> {
    interrupt::watch()?;
    let directory = tempfile::Builder::new().prefix("quorate-diff-").tempdir()?;
    // Connections have a thread of their own, so that they are served while this one waits for a process.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    runtime.block_on(compare_all(options, directory.path()))
}

async fn compare_all(options: &Options, directory: &Path) -> Result<()> {
    let seeds = options.seeds.clone().unwrap_or_else(|| tools::repository().join("tests/seeds"));
    let binary = std::path::absolute(options.quorate.clone().map_or_else(tools::quorate_binary, Ok)?)?;
    let mut report = Report::new(read_yaml(&seeds.join("known.yaml"))?);
    let mut peer = Peer::new(directory.join("kube-apiserver"), &options.service_cidr, options.fresh)?;
    let mut kinds = kinds::discover(&mut peer).await?;
    kinds.extend(custom::kinds(&seeds.join("custom"))?);
    let ours = Side::quorate(&binary, &directory.join("quorate"), &options.service_cidr).await?;
    let mut run = Run { options, binary, peer, ours, report: &mut report };

    let basics = Script::new("scripts/basics", "", cases::all());
    for script in [basics].into_iter().chain(written::read(&seeds.join("../scripts"))?) {
        if options.wants(&script.subject) {
            run.compare(&script.subject.clone(), vec![script]).await?;
        }
    }
    let subjects: BTreeSet<String> = kinds.iter().map(Kind::subject).collect();
    for subject in subjects.iter().filter(|subject| options.wants(subject)) {
        let read = seed::read(&seeds.join(format!("{subject}.yaml")));
        match read.and_then(|seeds| generate::scripts(subject, &seeds, &kinds)) {
            Ok(scripts) => run.compare(subject, scripts).await?,
            Err(error) => run.report.fault(format!("{subject}: {error:#}")),
        }
    }
    let Run { peer, ours, .. } = run;
    if let Some(path) = &options.document {
        let clients = read_text(&seeds.join("../clients/tried.tsv"))?;
        std::fs::write(path, document::page(&peer.version, &kinds, &clients, &report))?;
    }
    let verdict = report.conclude(options.is_complete());
    ours.stop().and(verdict)
}

struct Run<'a> {
    options: &'a Options,
    binary: PathBuf,
    peer: Peer,
    ours: Side,
    report: &'a mut Report,
}

impl Run<'_> {
    async fn compare(&mut self, subject: &str, scripts: Vec<Script>) -> Result<()> {
        let mut answers = self.peer.cache(subject)?;
        let mut passed = Cache::open(&self.binary.to_string_lossy(), subject)?;
        for script in scripts {
            let keys = cache::keys(&script);
            let is_settled = |key| self.options.again && passed.get(key) == Some("true");
            let is_wanted = |(case, key)| self.options.names(&script, case) && !is_settled(key);
            let wanted: Vec<bool> = script.cases.iter().zip(keys.iter().map(String::as_str)).map(is_wanted).collect();
            let (theirs, ours) =
                tokio::try_join!(self.peer.play(&script, &wanted, &mut answers), self.ours.play(&script, &wanted))?;
            let mut replayed: Option<side::Answers> = None;
            for (at, (case, theirs)) in script.cases.iter().zip(&theirs).enumerate() {
                let (Some(ours), true) = (&ours[at], wanted[at]) else { continue };
                let mut compared =
                    theirs.as_deref().map(|theirs| Compared::new(&script, case, theirs, ours)).transpose()?;
                let name = script.name_of(case);
                let fails = compared.as_ref().is_some_and(|compared| !compared.passes(&name, self.report));
                // The peer's informers may have lagged. Ours is never asked again, which would hide its own races.
                if fails && replayed.is_none() && self.peer.may_replay() {
                    answer::say(format_args!("{name}: differs; kube-apiserver is asked again, slowly"))?;
                    replayed = Some(self.peer.replay(&script, &wanted).await?);
                }
                let second = replayed.as_ref().and_then(|all| all[at].as_deref());
                if let Some(second) = second.filter(|_| fails || theirs.is_none()) {
                    answers.insert(&keys[at], second.to_owned());
                    compared = Some(Compared::new(&script, case, second, ours)?);
                }
                if let Some(compared) = compared {
                    passed.insert(&keys[at], self.judge(&script, case, compared, ours)?.to_string());
                }
            }
        }
        answers.save()?;
        passed.save()?;
        self.report.summarize(subject)
    }

    fn judge(&mut self, script: &Script, case: &Case, compared: Compared, ours: &str) -> Result<bool> {
        let Compared { theirs, refusal, found } = compared;
        let name = script.name_of(case);
        if self.options.verbose {
            let (method, path, body) = (&case.method, &case.path, String::from_utf8_lossy(&case.body));
            answer::say(format_args!("{name}\n  {method} {path} {body}\n  theirs {theirs}\n  ours   {ours}"))?;
        }
        if let Some(refusal) = refusal {
            self.report.fault(format!("{name}: kube-apiserver refuses it: {refusal}"));
            return Ok(false);
        }
        if case.effect == Effect::Fixture {
            return Ok(true);
        }
        Ok(self.report.record(&script.subject, &name, found))
    }
}

/// An answer of the peer, held against ours.
struct Compared {
    theirs: String,
    /// Of what must succeed.
    refusal: Option<String>,
    found: Vec<Difference>,
}

impl Compared {
    fn new(script: &Script, case: &Case, theirs: &str, ours: &str) -> Result<Self> {
        let refusal = if case.must_succeed { exchange::refusal(&theirs.parse()?) } else { None };
        let [wanted, given] = [theirs, ours].map(|answer| normal::masked(answer, script, case));
        let found = if case.effect == Effect::Fixture || wanted == given {
            Vec::new()
        } else {
            difference::differences(normal::comparable(&wanted)?, normal::comparable(&given)?)
        };
        Ok(Self { theirs: theirs.to_owned(), refusal, found })
    }

    fn passes(&self, name: &str, report: &Report) -> bool {
        self.refusal.is_none() && report.explains(name, &self.found)
    }
}

fn read_text(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| path.display().to_string())
}

/// As YAML 1.2: `y`, `no` and `on` are strings.
fn yaml_options() -> serde_saphyr::Options {
    serde_saphyr::options! {
        strict_booleans: true,
        budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
    }
}

fn read_yaml<T: DeserializeOwned>(path: &Path) -> Result<T> {
    let value: Result<serde_json::Value, _> = serde_saphyr::from_str_with_options(&read_text(path)?, yaml_options());
    let value = value.with_context(|| path.display().to_string())?;
    serde_json::from_value(value).with_context(|| path.display().to_string())
}
