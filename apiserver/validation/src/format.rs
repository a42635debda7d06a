//! The keyword `format`. Each is as lenient as upstream's, for objects that are valid there must be valid here.

use std::net::Ipv6Addr;

use quorate_api::url::Url;
use quorate_api::{duration, validate};

use crate::address::{sloppy_cidr, sloppy_ip};

type Test = fn(&str) -> bool;

const OF_STRINGS: [(&str, Test); 26] = [
    ("bsonobjectid", |text| is_hex(text, 24)),
    ("byte", is_base64),
    ("cidr", |text| sloppy_cidr(text).is_some()),
    ("creditcard", is_card),
    ("date", is_date),
    ("datetime", is_date_time),
    ("duration", is_duration),
    ("email", is_email),
    ("hexcolor", |text| [3, 6].iter().any(|length| is_hex(text.strip_prefix('#').unwrap_or(text), *length))),
    ("hostname", is_hostname),
    ("ipv4", |text| text.contains('.') && sloppy_ip(text).is_some()),
    ("ipv6", |text| text.parse::<Ipv6Addr>().is_ok()),
    ("isbn", |text| is_isbn10(text) || is_isbn13(text)),
    ("isbn10", is_isbn10),
    ("isbn13", is_isbn13),
    ("k8slongname", |text| validate::dns1123_subdomain(text).is_empty()),
    ("k8sshortname", |text| validate::dns1123_label(text).is_empty()),
    ("mac", is_mac),
    ("password", |_| true),
    ("rgbcolor", is_rgb),
    ("ssn", |text| has_layout(&text.replace(' ', "-"), "000-00-0000")),
    ("uri", |text| text == "*" || Url::parse(text).is_ok_and(|url| !url.scheme.is_empty() || text.starts_with('/'))),
    ("uuid", |text| uuid(text).is_some()),
    ("uuid3", |text| matches!(uuid(text), Some((3, _)))),
    ("uuid4", |text| matches!(uuid(text), Some((4, 8..12)))),
    ("uuid5", |text| matches!(uuid(text), Some((5, 8..12)))),
];

/// Whether the format means anything for that `type`. Others are ignored.
pub fn is_known(kind: &str, format: &str) -> bool {
    match (kind, format) {
        ("integer", "int32" | "int64") | ("number", "float" | "double") => true,
        ("" | "string", _) => test(format).is_some(),
        _ => false,
    }
}

pub(crate) fn refuses(format: &str, text: &str) -> bool {
    test(format).is_some_and(|test| !test(text))
}

/// Dashes do not count in its name.
fn test(format: &str) -> Option<Test> {
    const MAX_NAME: usize = 32;
    if !(1..MAX_NAME).contains(&format.len()) {
        return None;
    }
    OF_STRINGS
        .iter()
        .find(|(name, _)| name.bytes().eq(format.bytes().filter(|byte| *byte != b'-')))
        .map(|(_, test)| *test)
}

fn is_hex(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// `0` stands for any digit.
fn has_layout(text: &str, layout: &str) -> bool {
    text.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte }).eq(layout.bytes())
}

fn is_base64(text: &str) -> bool {
    let digits = text.trim_end_matches('=');
    !text.is_empty()
        && text.len().is_multiple_of(4)
        && text.len() - digits.len() <= 2
        && digits.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/'))
}

fn is_date(text: &str) -> bool {
    has_layout(text, "0000-00-00") && text.parse::<jiff::civil::Date>().is_ok()
}

fn is_date_time(text: &str) -> bool {
    let Some((date, time)) = text.split_once(['T', 't']) else { return false };
    let Some((clock, rest)) = time.split_at_checked(8) else { return false };
    let fraction = rest.strip_prefix(['.', ',']).filter(|digits| digits.starts_with(|it: char| it.is_ascii_digit()));
    let zone = fraction.map_or(rest, |digits| digits.trim_start_matches(|it: char| it.is_ascii_digit()));
    is_date(date)
        && has_layout(clock, "00:00:00")
        && clock.split(':').zip(["24", "60", "60"]).all(|(part, end)| part < end)
        && ["Z", "z", "+00:00", "-00:00"].iter().any(|layout| has_layout(zone, layout))
}

/// Go's, or anything with a number before a unit: `3 days`.
fn is_duration(text: &str) -> bool {
    const SHORT: [&str; 11] = ["ns", "us", "µs", "ms", "s", "m", "h", "hr", "d", "w", "wk"];
    const STEMS: [&str; 8] = ["nano", "micro", "milli", "sec", "min", "hour", "day", "week"];
    let begins_with_unit = |after: &str| {
        let word = after.trim_ascii_start().split(|it: char| !it.is_ascii_alphabetic() && it != 'µ').next();
        let word = word.unwrap_or_default().to_ascii_lowercase();
        SHORT.contains(&word.as_str()) || STEMS.iter().any(|stem| word.starts_with(stem))
    };
    duration::nanoseconds(text).is_ok() || text.split(|it: char| it.is_ascii_digit()).skip(1).any(begins_with_unit)
}

/// RFC 5322's mailbox: `a@b`, `Name <a@b>`, `a@b (Name)`.
fn is_email(text: &str) -> bool {
    fn within(text: &str, open: char, close: char) -> Option<&str> {
        text.strip_prefix(open)?.strip_suffix(close)
    }
    let text = text.trim();
    let text = text.strip_suffix(')').and_then(|rest| rest.split_once('(')).map_or(text, |(bare, _)| bare.trim());
    let address = text.strip_suffix('>').and_then(|rest| rest.rsplit_once('<')).map_or(text, |(_, address)| address);
    let is_special = |letter: char| letter.is_ascii_control() || " ()<>[]:;@\\,\"".contains(letter);
    let is_plain = |part: &str| !part.contains(is_special) && !part.split('.').any(str::is_empty);
    address.rsplit_once('@').is_some_and(|(local, domain)| {
        (is_plain(local) || within(local, '"', '"').is_some_and(|quoted| !quoted.is_empty()))
            && (is_plain(domain) || within(domain, '[', ']').and_then(sloppy_ip).is_some())
    })
}

/// Letters and symbols of any script count. A name without dots may have a dash in second place only.
fn is_hostname(text: &str) -> bool {
    let counts =
        |it: char| it.is_ascii_alphanumeric() || "$+<=>^`|~".contains(it) || !(it.is_ascii() || it.is_whitespace());
    let is_label =
        |label: &str| label.len() <= 63 && label.starts_with(counts) && label.chars().all(|it| counts(it) || it == '-');
    let ends_well = match text.rsplit_once('.') {
        Some((_, last)) => last.chars().count() > 1 && last.chars().all(char::is_alphabetic) && !text.contains("-."),
        None => text.chars().skip(2).all(counts),
    };
    text.len() <= 255 && ends_well && text.split('.').all(is_label)
}

fn is_mac(text: &str) -> bool {
    let grouped = |(mark, width): (char, usize)| {
        text.split(mark).all(|group| is_hex(group, width)) && [12, 16, 40].contains(&(text.split(mark).count() * width))
    };
    [(':', 2), ('-', 2), ('.', 4), (':', text.len())].into_iter().any(grouped)
}

fn is_rgb(text: &str) -> bool {
    let is_byte = |part: &str| part.parse::<u8>().is_ok_and(|number| number.to_string() == part);
    let parts = text.strip_prefix("rgb(").and_then(|rest| rest.strip_suffix(')'));
    parts.is_some_and(|parts| parts.split(',').map(|part| is_byte(part.trim_ascii())).eq([true; 3]))
}

/// Its version and variant. Each dash may be left out.
fn uuid(text: &str) -> Option<(u32, u32)> {
    let (mut rest, mut firsts) = (text, [0; 5]);
    for (first, length) in firsts.iter_mut().zip([8, 4, 4, 4, 12]) {
        let (group, after) = rest.split_at_checked(length).filter(|(group, _)| is_hex(group, length))?;
        *first = group.chars().next()?.to_digit(16)?;
        rest = after.strip_prefix('-').filter(|_| length != 12).unwrap_or(after);
    }
    rest.is_empty().then_some((firsts[2], firsts[3]))
}

fn isbn_sum(text: &str, weights: &[u32]) -> Option<u32> {
    let mut signs = text.chars().filter(|sign| *sign != '-' && !sign.is_ascii_whitespace());
    let weighed = |weight: &u32| match signs.next()? {
        'X' if *weight == 10 => Some(10 * weight),
        sign => Some(sign.to_digit(10)? * weight),
    };
    let sum: Option<u32> = weights.iter().map(weighed).sum();
    sum.filter(|_| signs.next().is_none())
}

fn is_isbn10(text: &str) -> bool {
    isbn_sum(text, &[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]).is_some_and(|sum| sum.is_multiple_of(11))
}

fn is_isbn13(text: &str) -> bool {
    isbn_sum(text, &[1, 3, 1, 3, 1, 3, 1, 3, 1, 3, 1, 3, 1]).is_some_and(|sum| sum.is_multiple_of(10))
}

/// Of one of the large issuers, with Luhn's check digit.
fn is_card(text: &str) -> bool {
    let digits: Vec<u32> = text.chars().filter_map(|sign| sign.to_digit(10)).collect();
    let issuer = digits.iter().take(4).fold(0, |number, digit| number * 10 + digit);
    let weighed = digits.iter().rev().zip([1, 2].iter().cycle()).map(|(digit, weight)| digit * weight);
    matches!(
        (digits.len(), issuer),
        (13, 4000..5000)
            | (14, 3000..3060 | 3600..3700 | 3800..3900)
            | (15, 1800 | 2131 | 3400..3500 | 3700..3800)
            | (16, 3500..3600 | 4000..5000 | 5100..5600 | 6011 | 6500..6600)
    ) && weighed.map(|product| product / 10 + product % 10).sum::<u32>().is_multiple_of(10)
}
