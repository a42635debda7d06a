//! What a run is asked for: the `spec` of a ReschedulePolicy, which the command's flags also translate to.

use std::time::Duration;

use quorate_api::requests::Resources;
use quorate_api::validate::dns1123_subdomain;
use serde::Deserialize;
use serde_json::Value;

use super::Error;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Request {
    pub(super) goals: Goals,
    pub(super) limits: Limits,
    /// Empty means all.
    pub(super) namespaces: Vec<String>,
    #[serde(skip)]
    pub(super) schedulers: Schedulers,
}

/// The scheduler names that the built-in scheduler serves.
#[derive(Clone, Debug, Default)]
pub struct Schedulers {
    pub names: Vec<String>,
    /// Those of them whose profile does not spread pods. Their pods are neither spread by default nor balanced.
    pub packing: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Goals {
    pub(super) fit: bool,
    pub(super) balance: Option<Balance>,
    pub(super) empty_nodes: Vec<String>,
    pub(super) make_room_for: Vec<String>,
    pub(super) defragment: Option<Defragment>,
    pub(super) failing: Option<Failing>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Balance {
    pub(super) tolerance_percent: i64,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(super) struct Defragment {
    pub(super) shape: Value,
    pub(super) count: usize,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(super) struct Failing {
    pub(super) restarts: i64,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Limits {
    pub(super) max_moves_per_hour: usize,
    pub(super) wave_size: usize,
    pub(super) cascade_depth: u32,
    pub(super) budget_percent: Option<i64>,
    pub(super) below_priority: Option<i64>,
    pub(super) move_jobs: bool,
    pub(super) delete_empty_dir_data: bool,
    timeout_seconds: u32,
    pub(super) budget_event_after_seconds: i64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_moves_per_hour: 60,
            wave_size: 10,
            cascade_depth: 0,
            budget_percent: None,
            below_priority: None,
            move_jobs: false,
            delete_empty_dir_data: false,
            timeout_seconds: 300,
            budget_event_after_seconds: 600,
        }
    }
}

impl Limits {
    pub(super) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_seconds.into())
    }
}

/// Validates the spec of a ReschedulePolicy.
pub fn validate_policy(spec: &Value) -> Result<(), String> {
    Request::from_json(spec, Schedulers::default()).map(drop).map_err(|error| error.to_string())
}

impl Request {
    /// Only pods of `schedulers` are moved.
    pub fn from_json(spec: &Value, schedulers: Schedulers) -> Result<Self, Error> {
        let invalid = |why: String| Err(Error::Invalid(why));
        let request = Self::deserialize(spec).map_err(|error| Error::Invalid(error.to_string()))?;
        let goals = &request.goals;
        if *goals == Goals::default() {
            return invalid("no goal is set (examples: fit, balance, emptyNodes)".to_owned());
        }
        if let Some(pod) = goals.make_room_for.iter().find(|pod| !pod.contains('/')) {
            return invalid(format!("invalid pod {pod:?}: expected NAMESPACE/NAME"));
        }
        let mut names = goals.empty_nodes.iter().chain(&request.namespaces);
        if let Some(name) = names.find(|name| !dns1123_subdomain(name).is_empty()) {
            return invalid(format!("invalid name {name:?}: expected lower-case letters, digits, '-' and '.'"));
        }
        if let Some(Defragment { shape, .. }) = &goals.defragment {
            let shape =
                Resources::from_json(Some(shape)).map_err(|error| Error::Invalid(format!("invalid shape: {error}")))?;
            if let Some((name, _)) =
                shape.iter().find(|(name, amount)| !crate::quota::is_resource_name(name) || *amount <= 0)
            {
                return invalid(format!(
                    "invalid shape: {name:?} must be a positive amount of a resource (example: cpu=4,memory=8Gi)"
                ));
            }
        }
        Ok(Self { schedulers, ..request })
    }
}
