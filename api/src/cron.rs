//! The syntax of a CronJob's schedule, with the error messages of upstream's parser.
//!
//! Time zones are only named here: looking one up reads the machine's database.

use crate::{duration, numerals};

/// First value, last value, and the names that stand for values from the first on.
type FieldRange = (i64, i64, &'static [&'static str]);

const MONTHS: &[&str] = &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: &[&str] = &["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

#[derive(Clone, Copy, Debug)]
pub enum Schedule {
    Calendar(Fields),
    Every { nanoseconds: i64 },
}

#[derive(Clone, Copy, Debug)]
pub struct Fields {
    pub minutes: Field,
    pub hours: Field,
    pub days: Field,
    pub months: Field,
    /// Sunday is 0.
    pub weekdays: Field,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Field {
    /// One bit for each value.
    values: u64,
    pub is_wildcard: bool,
}

/// Separates the zone of a `TZ=` or `CRON_TZ=` prefix from the schedule proper.
pub fn split_zone(text: &str) -> Result<(Option<&str>, &str), String> {
    // Upstream reports the panic of its parser.
    const ONLY_A_ZONE: &str = "invalid schedule format: runtime error: slice bounds out of range [:-1]";
    let Some(zoned) = text.strip_prefix("TZ=").or_else(|| text.strip_prefix("CRON_TZ=")) else {
        return Ok((None, text));
    };

    let (zone, rest) = zoned.split_once(' ').ok_or(ONLY_A_ZONE)?;
    Ok((Some(zone), rest.trim()))
}

impl Schedule {
    /// `text` has no zone: see [`split_zone`].
    pub fn parse(text: &str) -> Result<Self, String> {
        if let Some(period) = text.strip_prefix("@every ") {
            let nanoseconds =
                duration::nanoseconds(period).map_err(|why| format!("failed to parse duration {text}: {why}"))?;
            return Ok(Self::Every { nanoseconds });
        }

        let expanded = match text {
            "@yearly" | "@annually" => "0 0 1 1 *",
            "@monthly" => "0 0 1 * *",
            "@weekly" => "0 0 * * 0",
            "@daily" | "@midnight" => "0 0 * * *",
            "@hourly" => "0 * * * *",
            _ if text.starts_with('@') => return Err(format!("unrecognized descriptor: {text}")),
            _ => text,
        };
        let fields: Vec<&str> = expanded.split_whitespace().collect();
        let [minutes, hours, days, months, weekdays] = fields[..] else {
            return Err(format!("expected exactly 5 fields, found {}: [{}]", fields.len(), fields.join(" ")));
        };

        Ok(Self::Calendar(Fields {
            minutes: Field::parse(minutes, (0, 59, &[]))?,
            hours: Field::parse(hours, (0, 23, &[]))?,
            days: Field::parse(days, (1, 31, &[]))?,
            months: Field::parse(months, (1, 12, MONTHS))?,
            weekdays: Field::parse(weekdays, (0, 6, WEEKDAYS))?,
        }))
    }
}

impl Field {
    pub fn has(self, value: i8) -> bool {
        (self.values >> value) & 1 == 1
    }

    fn parse(list: &str, range: FieldRange) -> Result<Self, String> {
        list.split(',').filter(|term| !term.is_empty()).try_fold(Self::default(), |all, term| {
            let one = Self::parse_term(term, range)?;
            Ok(Self { values: all.values | one.values, is_wildcard: all.is_wildcard || one.is_wildcard })
        })
    }

    /// `*`, `N` or `N-M`, each with an optional `/STEP`.
    fn parse_term(term: &str, (first, last, names): FieldRange) -> Result<Self, String> {
        let value = |text: &str| {
            let named = names.iter().zip(first..).find(|(name, _)| text.eq_ignore_ascii_case(name));
            named.map_or_else(|| number(text), |(_, value)| Ok(value))
        };

        let (span, step) = term.split_once('/').map_or((term, None), |(span, step)| (span, Some(step)));
        let (low, high) = span.split_once('-').map_or((span, None), |(low, high)| (low, Some(high)));
        let is_star = matches!(low, "*" | "?");
        let (low, high) = match high {
            _ if is_star => (first, last),
            Some(high) if high.contains('-') => return value(low).and(Err(format!("too many hyphens: {term}"))),
            None if step.is_some() => (value(low)?, last),
            high => (value(low)?, value(high.unwrap_or(low))?),
        };
        if step.is_some_and(|step| step.contains('/')) {
            return Err(format!("too many slashes: {term}"));
        }

        match step.map_or(Ok(1), number)? {
            _ if low < first => Err(format!("beginning of range ({low}) below minimum ({first}): {term}")),
            _ if high > last => Err(format!("end of range ({high}) above maximum ({last}): {term}")),
            _ if low > high => Err(format!("beginning of range ({low}) beyond end of range ({high}): {term}")),
            0 => Err(format!("step of range should be a positive number: {term}")),
            step => Ok(Self {
                values: (low..=high).filter(|value| (value - low) % step == 0).map(|value| 1_u64 << value).sum(),
                is_wildcard: is_star && step == 1,
            }),
        }
    }
}

fn number(text: &str) -> Result<i64, String> {
    let number = numerals::integer("Atoi", text).map_err(|why| format!("failed to parse int from {text}: {why}"))?;
    if number < 0 { Err(format!("negative number ({number}) not allowed: {text}")) } else { Ok(number) }
}
