//! How far a roll may deviate from the wanted size.

use crate::objects::Deployment;

/// Pods above and below the wanted size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Bounds {
    pub(crate) surge: i32,
    pub(crate) unavailable: i32,
}

/// Percentages of surge round up, of unavailability down; if both come out as 0, one pod may be missing, as a roll
/// could not move otherwise.
pub(super) fn of(deployment: &Deployment) -> Bounds {
    let replicas = deployment.replicas();
    if deployment.spec.strategy.kind == "Recreate" {
        return Bounds { surge: 0, unavailable: 0 };
    }
    let rolling = &deployment.spec.strategy.rolling_update;
    let scaled = |value: &Option<quorate_api::int_or_string::IntOrString>, up| {
        value.as_ref().map_or(Ok(0), |value| value.scaled(replicas, up)).unwrap_or(0)
    };
    let (surge, unavailable) = (scaled(&rolling.max_surge, true), scaled(&rolling.max_unavailable, false));
    let unavailable = if surge == 0 && unavailable == 0 { 1 } else { unavailable };
    Bounds { surge, unavailable: unavailable.min(replicas) }
}

/// The most pods that all sets together may ask for.
pub(super) fn most(deployment: &Deployment) -> i32 {
    deployment.replicas().saturating_add(of(deployment).surge)
}

/// Each size is within `i32`, but sums over sets are not, so they are computed in `i64`. This is the way back.
pub(super) fn size(pods: i64) -> i32 {
    i32::try_from(pods.max(0)).unwrap_or(i32::MAX)
}
