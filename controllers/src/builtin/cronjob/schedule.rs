//! The instants at which a cron schedule fires, in Unix seconds.
//!
//! A local time that daylight saving skips does not fire. One that occurs twice fires the first time only, unless the
//! schedule names every hour: a nightly Job must not run twice, and an hourly one must not pause.

use jiff::civil::{Date, DateTime};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp};
use quorate_api::cron::{self, Fields};

/// The 29th of February may be eight years away.
const SEARCHED_DAYS: usize = 9 * 366;

#[derive(Debug)]
pub(super) enum Schedule {
    Calendar(Calendar),
    /// `@every`: multiples of the period after the origin.
    Periodic {
        origin: i64,
        period: i64,
    },
}

#[derive(Debug)]
pub(super) struct Calendar {
    fields: Fields,
    zone: TimeZone,
}

impl Schedule {
    /// A `TZ=` prefix, which only objects from old versions have, overrides `zone`.
    pub(super) fn parse(text: &str, mut zone: TimeZone, origin: i64) -> Result<Self, String> {
        let (zone_name, text) = cron::split_zone(text.trim())?;
        if let Some(name) = zone_name {
            zone = time_zone(name).map_err(|_unknown| format!("unknown time zone {name}"))?;
        }

        Ok(match cron::Schedule::parse(text)? {
            cron::Schedule::Calendar(fields) => Self::Calendar(Calendar { fields, zone }),
            cron::Schedule::Every { nanoseconds } => {
                Self::Periodic { origin, period: (nanoseconds / 1_000_000_000).max(1) }
            }
        })
    }

    /// The first slot after `second`, or none for a date that does not exist.
    pub(super) fn next(&self, second: i64) -> Option<i64> {
        match self {
            Self::Calendar(calendar) => calendar.first_from(Timestamp::from_second(second + 1).ok()?),
            Self::Periodic { origin, period } => Some(origin + ((second - origin).div_euclid(*period) + 1) * period),
        }
    }

    /// The last slot after `since` and up to `now`. Bisects, so that the cost does not depend on how many were missed.
    pub(super) fn latest(&self, since: i64, now: i64) -> Option<i64> {
        let due = |second: i64| self.next(second).filter(|slot| *slot <= now);
        let (mut latest, mut end) = (due(since)?, now);
        while latest < end {
            let middle = latest + (end - latest) / 2;
            match due(middle) {
                Some(slot) => latest = slot,
                None => end = middle,
            }
        }
        Some(latest)
    }
}

impl Calendar {
    /// Searches one period of constant UTC offset after the other.
    fn first_from(&self, mut from: Timestamp) -> Option<i64> {
        let is_hourly = (0..24).all(|hour| self.fields.hours.has(hour));
        loop {
            let offset = self.zone.to_offset(from);
            let local = self.first_local(offset.to_datetime(from))?;
            let slot = offset.to_timestamp(local).ok()?;
            let transition = self.zone.following(from).next().map(|transition| transition.timestamp());
            if let Some(transition) = transition.filter(|transition| *transition <= slot) {
                from = transition;
            } else if !is_hourly && self.zone.to_ambiguous_timestamp(local).earlier().ok()? < slot {
                from = slot.checked_add(SignedDuration::from_secs(1)).ok()?;
            } else {
                return Some(slot.as_second());
            }
        }
    }

    fn first_local(&self, from: DateTime) -> Option<DateTime> {
        let dates = std::iter::successors(Some(from.date()), |date| date.tomorrow().ok()).take(SEARCHED_DAYS);
        dates.filter(|date| self.fires_on(*date)).find_map(|date| {
            let first_hour = if date == from.date() { from.hour() } else { 0 };
            let mut hours = (first_hour..24).filter(|hour| self.fields.hours.has(*hour));
            hours.find_map(|hour| {
                let minutes = (0..60).filter(|minute| self.fields.minutes.has(*minute));
                minutes.map(|minute| date.at(hour, minute, 0, 0)).find(|time| *time >= from)
            })
        })
    }

    /// If both the day of month and the day of week are restricted, either one suffices.
    fn fires_on(&self, date: Date) -> bool {
        let Fields { days, months, weekdays, .. } = self.fields;
        let (day, weekday) = (days.has(date.day()), weekdays.has(date.weekday().to_sunday_zero_offset()));
        let either = !days.is_wildcard && !weekdays.is_wildcard;
        months.has(date.month()) && if either { day || weekday } else { day && weekday }
    }
}

/// From the machine's database, or else from the binary's: distributions ship older names such as `US/Eastern` apart.
pub(super) fn time_zone(name: &str) -> Result<TimeZone, jiff::Error> {
    TimeZone::get(name).or_else(|_not_on_this_machine| TimeZoneDatabase::bundled().get(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(time: &str) -> i64 {
        time.parse::<Timestamp>().unwrap().as_second()
    }

    /// The next three slots after a time, in UTC and without the year.
    fn slots(text: &str, zone: &str, after: &str) -> String {
        let schedule = Schedule::parse(text, TimeZone::get(zone).unwrap(), second(after)).unwrap();
        let slots = std::iter::successors(schedule.next(second(after)), |slot| schedule.next(*slot));
        let print = |slot| Timestamp::from_second(slot).unwrap().strftime("%m-%dT%H:%M").to_string();
        slots.take(3).map(print).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn fields_descriptors_and_periods() {
        for (text, expected) in [
            ("*/20 * * * *", "01-01T00:20 01-01T00:40 01-01T01:00"),
            ("5/30 1,3-4 * * ?", "01-01T01:05 01-01T01:35 01-01T03:05"),
            ("0 0 13 * FRI", "01-02T00:00 01-09T00:00 01-13T00:00"),
            ("0 0 * feb mon-tue", "02-02T00:00 02-03T00:00 02-09T00:00"),
            ("0 0 29 2 *", "02-29T00:00 02-29T00:00 02-29T00:00"),
            ("0 0 30 2 *", ""),
            ("@weekly", "01-04T00:00 01-11T00:00 01-18T00:00"),
            ("@every 1h30m", "01-01T01:30 01-01T03:00 01-01T04:30"),
            ("CRON_TZ=Asia/Kolkata @daily", "01-01T18:30 01-02T18:30 01-03T18:30"),
        ] {
            assert_eq!(slots(text, "UTC", "2026-01-01T00:00:00Z"), expected, "{text}");
        }
        for bad in ["* *", "60 * * * *", "*/0 * * * *", "5-1 * * * *", "@never", "TZ=Mars * * * * *"] {
            assert!(Schedule::parse(bad, TimeZone::UTC, 0).is_err(), "{bad}");
        }
    }

    #[test]
    fn daylight_saving() {
        let berlin = |text, after| slots(text, "Europe/Berlin", after);
        assert_eq!(berlin("0 2 * * *", "2027-10-29T12:00:00Z"), "10-30T00:00 10-31T00:00 11-01T01:00");
        assert_eq!(berlin("0 * * * *", "2027-10-30T23:30:00Z"), "10-31T00:00 10-31T01:00 10-31T02:00");
        assert_eq!(berlin("30 2 * * *", "2027-03-26T12:00:00Z"), "03-27T01:30 03-29T00:30 03-30T00:30");
    }

    #[test]
    fn the_latest_slot_is_found_among_many() {
        let schedule = Schedule::parse("* 6-16 * * 1-5", TimeZone::UTC, 0).unwrap();
        let latest = |now| schedule.latest(second("2001-01-01T00:00:00Z"), second(now));
        assert_eq!(latest("2026-01-04T12:00:00Z"), Some(second("2026-01-02T16:59:00Z")));
        assert_eq!(latest("2026-01-05T06:00:00Z"), Some(second("2026-01-05T06:00:00Z")));
        assert_eq!(latest("2001-01-01T05:59:59Z"), None);
    }
}
