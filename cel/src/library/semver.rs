//! Semantic versions.

use quorate_api::quote::quote;

use super::{Context, Row, compared};
use crate::meter::{fail, no_overload};
use crate::price::Price::{Read, Unit};
use crate::value::{Evaluated, Opaque};
use crate::{Error, Value};

const PARTS: [&str; 3] = ["Major", "Minor", "Patch"];

pub(super) const ROWS: &[Row] = &[
    Row("semver", "(string) Semver; (string bool) Semver", Read, |args, _| Ok(Opaque::Semver(parse(args)?).value())),
    Row("isSemver", "(string) bool; (string bool) bool", Read, |args, _| Ok(Value::Bool(parse(args).is_ok()))),
    Row("isLessThan isGreaterThan", "Semver.(Semver) bool", Unit, compare),
    Row("compareTo", "Semver.(Semver) int", Unit, compare),
    Row("major", "Semver.() int", Unit, |args, _| Ok(Value::Int(version(&args[0])?.numbers[0].cast_signed()))),
    Row("minor", "Semver.() int", Unit, |args, _| Ok(Value::Int(version(&args[0])?.numbers[1].cast_signed()))),
    Row("patch", "Semver.() int", Unit, |args, _| Ok(Value::Int(version(&args[0])?.numbers[2].cast_signed()))),
];

/// Without the build, which no function looks at.
#[derive(Debug, PartialEq)]
pub struct Version {
    numbers: [u64; 3],
    pub(crate) prerelease: String,
}

fn version<'a>(value: &'a Value<'_>) -> Result<&'a Version, Error> {
    if let Some(Opaque::Semver(version)) = value.opaque() { Ok(version) } else { no_overload() }
}

fn compare<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    /// Numbers come before words, as `Ok` does before `Err`.
    fn identifiers(version: &Version) -> impl Iterator<Item = Result<u64, &str>> {
        version.prerelease.split('.').map(|word| word.parse().or(Err(word)))
    }
    let (left, right) = (version(&args[0])?, version(&args[1])?);
    context.meter.work(left.prerelease.len())?;
    let order = (left.numbers, left.prerelease.is_empty()).cmp(&(right.numbers, right.prerelease.is_empty()));
    Ok(compared(context.name(), order.then_with(|| identifiers(left).cmp(identifiers(right)))))
}

/// A second argument that is true allows a leading `v`, leading zeros, and fewer than three numbers.
pub(crate) fn parse(args: &[Value<'_>]) -> Result<Version, Error> {
    let is_lenient = args.get(1).and_then(Value::as_bool) == Some(true);
    let text = args[0].text().strip_prefix('v').filter(|_| is_lenient).unwrap_or(args[0].text());
    let mut parts: Vec<_> = text.splitn(3, '.').collect();
    match parts.len() {
        3 => {}
        _ if text.is_empty() => return fail("Version string empty"),
        _ if !is_lenient => return fail("No Major.Minor.Patch elements found"),
        _ if text.contains(['+', '-']) => return fail("short version cannot contain PreRelease/Build meta data"),
        _ => parts.resize(3, "0"),
    }
    let [build, prerelease] = ['+', '-'].map(|mark| {
        let suffix;
        (parts[2], suffix) = parts[2].split_once(mark)?;
        Some(suffix)
    });
    let is_padded =
        |word: &str| word.len() > 1 && word.starts_with('0') && word.bytes().all(|byte| byte.is_ascii_digit());
    let mut numbers = [0; 3];
    for ((number, part), name) in numbers.iter_mut().zip(parts).zip(PARTS) {
        *number = match part.parse() {
            Ok(_) if !is_lenient && is_padded(part) => {
                return fail(format!("{name} number must not contain leading zeroes {}", quote(part)));
            }
            Ok(number) if !part.starts_with('+') => number,
            _ => return fail(format!("Invalid character(s) found in {} number {}", name.to_lowercase(), quote(part))),
        };
    }
    for (suffix, name) in [(prerelease, "Prerelease"), (build, "Build meta data")] {
        for word in suffix.into_iter().flat_map(|suffix| suffix.split('.')) {
            if word.is_empty() {
                return fail(format!("{name} is empty"));
            } else if !word.bytes().all(|byte| byte == b'-' || byte.is_ascii_alphanumeric()) {
                return fail(format!("Invalid character(s) found in {} {}", name.to_lowercase(), quote(word)));
            } else if name == "Prerelease" && is_padded(word) {
                return fail(format!("Numeric PreRelease version must not contain leading zeroes {}", quote(word)));
            }
        }
    }
    Ok(Version { numbers, prerelease: prerelease.unwrap_or_default().to_owned() })
}
