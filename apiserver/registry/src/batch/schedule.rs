//! Validation of schedules and time zones.

use jiff::tz::{TimeZone, TimeZoneDatabase};
use quorate_api::cron::{self, Schedule};

/// The error says why the schedule cannot be followed.
pub(super) fn check(schedule: &str) -> Result<(), String> {
    let (zone, schedule) = cron::split_zone(schedule)?;
    if let Some(zone) = zone
        && let Some(why) = unknown_zone(zone)
    {
        return Err(format!("provided bad location {zone}: {why}"));
    }

    Schedule::parse(schedule).map(drop)
}

/// What is wrong with `spec.timeZone`.
pub(super) fn zone_faults(zone: &str) -> Vec<String> {
    let implicit = match zone.to_ascii_lowercase().as_str() {
        "" => Some("timeZone must be nil or non-empty string"),
        "local" => Some("timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones"),
        _ => None,
    };
    implicit.map(str::to_owned).into_iter().chain(unknown_zone(zone)).collect()
}

fn unknown_zone(zone: &str) -> Option<String> {
    let found = TimeZone::get(zone).or_else(|_not_on_this_machine| TimeZoneDatabase::bundled().get(zone));
    // The lookup ignores case, and controllers written in Go do not.
    let is_known = matches!(zone, "" | "Local") || found.is_ok_and(|found| found.iana_name() == Some(zone));
    (!is_known).then(|| format!("unknown time zone {zone}"))
}

#[cfg(test)]
mod tests {
    fn fault(schedule: &str) -> Option<String> {
        super::check(schedule).err()
    }

    #[test]
    fn schedules_are_judged_field_by_field() {
        for fine in ["*/1 * * * *", "0 0 1 jan sun", "@hourly", "@every 5m", "1-5,7 * * * 1-5", "TZ=UTC 0 0 * * *"] {
            assert_eq!(fault(fine), None, "{fine}");
        }
        assert_eq!(fault("* *").unwrap(), "expected exactly 5 fields, found 2: [* *]");
        assert_eq!(fault("60 * * * *").unwrap(), "end of range (60) above maximum (59): 60");
        assert_eq!(fault("@never").unwrap(), "unrecognized descriptor: @never");
        assert_eq!(fault("*/0 * * * *").unwrap(), "step of range should be a positive number: */0");
    }
}
