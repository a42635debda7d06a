//! Profiles: scheduler names with their own scoring, read from upstream's `KubeSchedulerConfiguration`.
//!
//! Only what changes the choice among feasible nodes can be configured. Any other field is refused, never ignored.

use std::sync::LazyLock;

use serde_json::Value;

use crate::pod::PodInfo;
use crate::score::resources::{self, Fit};
use crate::score::{RESOURCES_FIT, SCORES};
use crate::view::{NodeRef, View};

#[cfg(test)]
pub(crate) mod tests;

pub const DEFAULT_NAME: &str = "default-scheduler";
const API_VERSION: &str = "kubescheduler.config.k8s.io/v1";
const PERCENTAGE: &str = "percentageOfNodesToScore";
/// Keeps the sum of all weighted scores far from overflow.
const MAX_PLUGIN_WEIGHT: i64 = i32::MAX as i64;
const MAX_RESOURCE_WEIGHT: i64 = 100;

pub(crate) static DEFAULT: LazyLock<Profile> = LazyLock::new(Profile::default);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    /// The `spec.schedulerName` of its pods.
    pub name: String,
    /// In the order of [`SCORES`]; 0 disables one.
    pub(crate) weights: [i64; SCORES.len()],
    pub(crate) fit: Fit,
    /// The share of the cluster to score; chosen for each pod if absent.
    pub(crate) percentage: Option<usize>,
}

impl Profile {
    /// Whether it fills nodes, or has turned spreading off.
    pub fn packs(&self) -> bool {
        self.fit.packs
            || SCORES.iter().zip(self.weights).any(|(score, weight)| score.name == "PodTopologySpread" && weight == 0)
    }

    /// The weighted sum of the scores of each node.
    pub(crate) fn score(&self, view: &View, pod: &PodInfo, nodes: &[NodeRef<'_>]) -> Vec<i64> {
        let mut totals = vec![0; nodes.len()];
        for (plugin, weight) in SCORES.iter().zip(self.weights).filter(|(_, weight)| *weight > 0) {
            let scores = match plugin.name {
                RESOURCES_FIT => resources::allocated(&self.fit, pod, nodes),
                _ => (plugin.score)(view, pod, nodes),
            };
            for (total, score) in totals.iter_mut().zip(scores) {
                *total += weight * score;
            }
        }
        totals
    }
}

impl Default for Profile {
    fn default() -> Self {
        let fit = Fit::default();
        Self { name: DEFAULT_NAME.to_owned(), weights: SCORES.map(|score| score.weight), fit, percentage: None }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{path}: {problem}")]
pub struct ProfileError {
    path: String,
    problem: String,
}

/// The profiles of a `KubeSchedulerConfiguration`; the default one if it lists none.
pub fn read(config: &Value) -> Result<Vec<Profile>, ProfileError> {
    let config = At { path: String::new(), value: config };
    config.fields(&["apiVersion", "kind", PERCENTAGE, "profiles"])?;
    config.field("apiVersion").one_of(&[API_VERSION])?;
    config.field("kind").one_of(&["KubeSchedulerConfiguration"])?;
    let base = Profile { percentage: percentage(&config, None)?, ..Profile::default() };
    let listed = config.field("profiles").items()?;
    let mut profiles: Vec<Profile> = Vec::new();
    for at in &listed {
        let (name, mut profile) = (at.field("schedulerName"), profile(at, base.clone())?);
        if !name.value.is_null() || listed.len() > 1 {
            name.name()?.clone_into(&mut profile.name);
        }
        if profiles.iter().any(|other| other.name == profile.name) {
            return Err(name.error(format!("{:?} names two profiles", profile.name)));
        }
        profiles.push(profile);
    }
    Ok(if profiles.is_empty() { vec![base] } else { profiles })
}

fn percentage(at: &At<'_>, inherited: Option<usize>) -> Result<Option<usize>, ProfileError> {
    let given = at.field(PERCENTAGE).number(100)?;
    Ok(given.map_or(inherited, |given| usize::try_from(given).ok().filter(|percent| *percent > 0)))
}

fn profile(at: &At<'_>, mut profile: Profile) -> Result<Profile, ProfileError> {
    at.fields(&["schedulerName", PERCENTAGE, "plugins", "pluginConfig"])?;
    profile.percentage = percentage(at, profile.percentage)?;
    let (plugins, names) = (at.field("plugins"), SCORES.map(|score| score.name));
    plugins.fields(&["score"])?;
    let score = plugins.field("score");
    score.fields(&["enabled", "disabled"])?;
    for plugin in score.field("disabled").items()? {
        plugin.fields(&["name"])?;
        if plugin.field("name").value == "*" {
            profile.weights.fill(0);
        } else {
            profile.weights[plugin.field("name").one_of(&names)?] = 0;
        }
    }
    for plugin in named_once(&score.field("enabled"))? {
        plugin.fields(&["name", "weight"])?;
        let weight = plugin.field("weight").number(MAX_PLUGIN_WEIGHT)?;
        profile.weights[plugin.field("name").one_of(&names)?] = weight.unwrap_or(1).max(1);
    }
    for plugin in named_once(&at.field("pluginConfig"))? {
        plugin.fields(&["name", "args"])?;
        plugin.field("name").one_of(&[RESOURCES_FIT])?;
        profile.fit = fit(&plugin.field("args"), profile.fit)?;
    }
    Ok(profile)
}

fn fit(args: &At<'_>, mut fit: Fit) -> Result<Fit, ProfileError> {
    args.fields(&["apiVersion", "kind", "scoringStrategy"])?;
    for (field, only) in [("apiVersion", API_VERSION), ("kind", "NodeResourcesFitArgs")] {
        if !args.field(field).value.is_null() {
            args.field(field).one_of(&[only])?;
        }
    }
    let strategy = args.field("scoringStrategy");
    if strategy.value.is_null() {
        return Ok(fit);
    }
    strategy.fields(&["type", "resources"])?;
    fit.packs = strategy.field("type").one_of(&["LeastAllocated", "MostAllocated"])? == 1;
    let mut resources = Vec::new();
    for resource in named_once(&strategy.field("resources"))? {
        resource.fields(&["name", "weight"])?;
        let weight = resource.field("weight").number(MAX_RESOURCE_WEIGHT)?;
        resources.push((resource.field("name").name()?.to_owned(), weight.unwrap_or(1).max(1)));
    }
    if !resources.is_empty() {
        fit.resources = resources;
    }
    Ok(fit)
}

/// The items of a list in which no `name` repeats.
fn named_once<'a>(list: &At<'a>) -> Result<Vec<At<'a>>, ProfileError> {
    let items = list.items()?;
    for (position, item) in items.iter().enumerate() {
        let name = item.field("name");
        if items[..position].iter().any(|earlier| earlier.value["name"] == *name.value) {
            return Err(name.error(format!("{} is listed twice", name.value)));
        }
    }
    Ok(items)
}

/// A value with its path, for errors. Null stands for absent.
struct At<'a> {
    path: String,
    value: &'a Value,
}

impl<'a> At<'a> {
    fn error(&self, problem: String) -> ProfileError {
        let path = self.path.strip_prefix('.').unwrap_or("the document");
        ProfileError { path: path.to_owned(), problem }
    }

    fn expected(&self, what: &str) -> ProfileError {
        let found = if self.value.is_null() { "nothing".to_owned() } else { self.value.to_string() };
        self.error(format!("expected {what}, found {found}"))
    }

    fn field(&self, name: &str) -> Self {
        Self { path: format!("{}.{name}", self.path), value: &self.value[name] }
    }

    fn fields(&self, supported: &[&str]) -> Result<(), ProfileError> {
        if !self.value.is_object() && !self.value.is_null() {
            return Err(self.expected("a mapping"));
        }
        let mut names = self.value.as_object().into_iter().flat_map(|fields| fields.keys());
        names.find(|name| !supported.contains(&name.as_str())).map_or(Ok(()), |name| {
            let problem = format!("not supported; remove it (supported here: {})", supported.join(", "));
            Err(self.field(name).error(problem))
        })
    }

    fn items(&self) -> Result<Vec<Self>, ProfileError> {
        let item = |(position, value)| Self { path: format!("{}[{position}]", self.path), value };
        match self.value {
            Value::Null => Ok(Vec::new()),
            Value::Array(items) => Ok(items.iter().enumerate().map(item).collect()),
            _ => Err(self.expected("a list")),
        }
    }

    /// A name that also reports events, so it has their rules: those of a label key.
    fn name(&self) -> Result<&'a str, ProfileError> {
        let name = self.value.as_str().ok_or_else(|| self.expected("a name"))?;
        let wrong = quorate_api::validate::label_key(name);
        if wrong.is_empty() { Ok(name) } else { Err(self.error(format!("{name:?}: {}", wrong.join("; ")))) }
    }

    /// Its position among `choices`.
    fn one_of(&self, choices: &[&str]) -> Result<usize, ProfileError> {
        choices.iter().position(|choice| self.value == choice).ok_or_else(|| self.expected(&choices.join(" or ")))
    }

    fn number(&self, most: i64) -> Result<Option<i64>, ProfileError> {
        match self.value.as_i64() {
            None if self.value.is_null() => Ok(None),
            Some(number) if (0..=most).contains(&number) => Ok(Some(number)),
            _ => Err(self.expected(&format!("a whole number from 0 to {most}"))),
        }
    }
}
