//! Timestamps and durations.

use std::fmt;

use jiff::SignedDuration;
use jiff::civil::{DateTime, date};
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use quorate_api::duration::nanoseconds;

use super::convert::{SAME, unreadable};
use super::{Context, Row};
use crate::meter::{fail, no_overload};
use crate::price::Price::Unit;
use crate::value::Evaluated;
use crate::{Error, Value};

const EPOCH: Moment = Moment { utc: date(1970, 1, 1).at(0, 0, 0, 0), offset_minutes: 0 };
const SECOND: i64 = 1_000_000_000;
const OF_CLOCK: &str = "getHours getMinutes getSeconds getMilliseconds";
const OF_MOMENT: &str = "timestamp.() int; timestamp.(string) int";

pub(super) const ROWS: &[Row] = &[
    Row("duration", "(duration) duration", Unit, SAME),
    Row("duration", "(string) duration", Unit, |args, context| {
        context.meter.work(args[0].bulk())?;
        nanoseconds(args[0].text()).map(Value::Duration).or_else(|_why| unreadable("google.protobuf.Duration"))
    }),
    Row("timestamp", "(timestamp) timestamp", Unit, SAME),
    Row("timestamp", "(int) timestamp", Unit, |args, _| EPOCH.plus(SignedDuration::from_secs(args[0].int()))),
    Row("timestamp", "(string) timestamp", Unit, |args, _| match Moment::parse(args[0].text()) {
        Some(moment) => moment.plus(SignedDuration::ZERO),
        None => unreadable("google.protobuf.Timestamp"),
    }),
    Row("getFullYear getMonth getDayOfYear getDayOfMonth getDate getDayOfWeek", OF_MOMENT, Unit, part),
    Row(OF_CLOCK, OF_MOMENT, Unit, part),
    Row(OF_CLOCK, "duration.() int", Unit, |args, context| {
        let unit = match context.name() {
            "getHours" => 3600 * SECOND,
            "getMinutes" => 60 * SECOND,
            "getSeconds" => SECOND,
            _ => SECOND / 1000,
        };
        Ok(Value::Int(args[0].int() / unit))
    }),
];

/// Civil time, since jiff's timestamps end a day before the year 9999 does.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    pub(crate) utc: DateTime,
    /// As it was written, and is printed.
    offset_minutes: i16,
}

impl Moment {
    /// RFC 3339.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (local, offset_minutes) = match text.strip_suffix('Z') {
            Some(local) => (local, 0),
            None => {
                let (local, zone) = text.split_at_checked(text.len().checked_sub(6)?)?;
                (local, minutes(zone).filter(|_| zone.starts_with(['+', '-']))?)
            }
        };
        let outline = local.replace(|letter: char| letter.is_ascii_digit(), "0");
        let fraction = outline.strip_prefix("0000-00-00T00:00:00")?;
        if !fraction.is_empty() && fraction.trim_end_matches('0') != "." {
            return None;
        }
        let local: DateTime = local[..local.len().min("0000-00-00T00:00:00.000000000".len())].parse().ok()?;
        Some(Self { utc: local.checked_sub(SignedDuration::from_mins(offset_minutes.into())).ok()?, offset_minutes })
    }

    /// The formats `date-time` and `date`.
    pub(crate) fn of_schema(text: &str) -> Option<Self> {
        ["", "Z", "T00:00:00Z"].into_iter().find_map(|rest| Self::parse(&(text.to_ascii_uppercase() + rest)))
    }

    pub(super) fn plus(self, duration: SignedDuration) -> Evaluated<'static> {
        match self.utc.checked_add(duration) {
            Ok(utc) if utc.year() >= 1 => Ok(Value::Timestamp(Self { utc, ..self })),
            _ => fail("timestamp overflow"),
        }
    }

    pub(super) fn unix_seconds(self) -> i64 {
        (self.utc.duration_since(EPOCH.utc) - SignedDuration::from_nanos(self.utc.subsec_nanosecond().into())).as_secs()
    }

    fn shifted(self, minutes: i16) -> DateTime {
        self.utc.saturating_add(SignedDuration::from_mins(minutes.into()))
    }

    fn in_zone(self, zone: &str) -> Result<DateTime, Error> {
        if let Some(minutes) = minutes(zone).or(matches!(zone, "" | "UTC").then_some(0)) {
            return Ok(self.shifted(minutes));
        }
        let found = TimeZone::get(zone).or_else(|_not_on_this_machine| TimeZoneDatabase::bundled().get(zone));
        let local = found.and_then(|zone| Ok(zone.to_datetime(Offset::UTC.to_timestamp(self.utc)?)));
        local.or_else(|_unknown| fail(format!("unknown time zone {zone}")))
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (local, sign) = (self.shifted(self.offset_minutes), if self.offset_minutes < 0 { '-' } else { '+' });
        match self.offset_minutes.abs() {
            0 => write!(out, "{local}Z"),
            offset => write!(out, "{local}{sign}{:02}:{:02}", offset / 60, offset % 60),
        }
    }
}

/// Of an offset such as `-08:00`.
fn minutes(offset: &str) -> Option<i16> {
    let (hours, minutes) = offset.split_once(':')?;
    let (hours, minutes) = (i16::from(hours.parse::<i8>().ok()?).abs(), i16::from(minutes.parse::<u8>().ok()?));
    (hours < 24 && minutes < 60).then_some((hours * 60 + minutes) * if offset.starts_with('-') { -1 } else { 1 })
}

fn part<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let Value::Timestamp(moment) = &args[0] else { return no_overload() };
    let local = moment.in_zone(args.get(1).map_or("", Value::text))?;
    Ok(Value::Int(match context.name() {
        "getFullYear" => local.year().into(),
        "getMonth" => (local.month() - 1).into(),
        "getDayOfYear" => (local.day_of_year() - 1).into(),
        "getDayOfMonth" => (local.day() - 1).into(),
        "getDate" => local.day().into(),
        "getDayOfWeek" => local.weekday().to_sunday_zero_offset().into(),
        "getHours" => local.hour().into(),
        "getMinutes" => local.minute().into(),
        "getSeconds" => local.second().into(),
        _ => local.millisecond().into(),
    }))
}

/// The format `duration`: Go's, or counts of units in words, such as `3 days`.
pub(crate) fn schema_duration(text: &str) -> Option<i64> {
    const UNITS: [(&[&str], &str, i64); 8] = [
        (&["ns"], "nano", 1),
        (&["us", "µs"], "micro", 1000),
        (&["ms"], "milli", SECOND / 1000),
        (&["s"], "sec", SECOND),
        (&["m"], "min", 60 * SECOND),
        (&["h", "hr"], "hour", 3600 * SECOND),
        (&["d"], "day", 86_400 * SECOND),
        (&["w", "wk"], "week", 604_800 * SECOND),
    ];
    if let Ok(nanos) = nanoseconds(text) {
        return Some(nanos);
    }
    let (mut rest, mut total) = (text, None);
    while let Some(start) = rest.find(|letter: char| letter.is_ascii_digit()) {
        let count;
        (count, rest) = rest[start..].split_at(rest[start..].bytes().take_while(u8::is_ascii_digit).count());
        let word = rest.trim_start().split(|letter: char| !letter.is_alphabetic()).next()?.to_lowercase();
        if let Some(unit) = UNITS.iter().find(|unit| unit.0.contains(&word.as_str()) || word.starts_with(unit.1)) {
            total = Some(count.parse::<i64>().ok()?.checked_mul(unit.2)?.checked_add(total.unwrap_or(0))?);
        }
    }
    total
}
