//! Addresses and domains inside objects, each format answering in upstream's words what is wrong.

use std::net::IpAddr;

use quorate_api::field::FieldPath;
use quorate_api::validate as names;
use quorate_validation::address::{is_mapped, unpadded};
pub(crate) use quorate_validation::address::{sloppy_cidr, sloppy_ip};

use super::rules::{At, Errors};

const BAD_IP: &str = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)";
const BAD_CIDR: &str = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)";

type Messages = Vec<String>;

fn unless(fine: bool, message: &str) -> Messages {
    if fine { Vec::new() } else { vec![message.to_owned()] }
}

/// An unambiguous address, in any spelling (upstream's `IsValidIPForLegacyField`).
pub(crate) fn ip(text: &str) -> Messages {
    match text.parse::<IpAddr>() {
        Ok(address) => unless(!is_mapped(address), "must not be an IPv4-mapped IPv6 address"),
        Err(_padded) if sloppy_ip(text).is_some() => vec!["must not have leading 0s".to_owned()],
        Err(_invalid) => vec![BAD_IP.to_owned()],
    }
}

/// An address in its one canonical spelling (upstream's `IsValidIP`).
pub(crate) fn canonical_ip(text: &str) -> Messages {
    canonical(text, ip(text), sloppy_ip(text))
}

/// A range in its one canonical spelling (upstream's `IsValidCIDR`).
pub(crate) fn canonical_cidr(text: &str) -> Messages {
    canonical(text, cidr(text), sloppy_cidr(text))
}

fn canonical(text: &str, faults: Messages, parsed: Option<impl ToString>) -> Messages {
    match parsed.map(|parsed| parsed.to_string()) {
        Some(spelling) if faults.is_empty() && spelling != text => {
            vec![format!("must be in canonical form ({spelling:?})")]
        }
        _ => faults,
    }
}

/// The warning for an address that is accepted but not spelled canonically.
pub(crate) fn ip_warning(path: &FieldPath, text: &str) -> Option<String> {
    let spelling = sloppy_ip(text).map(|address| address.to_string()).filter(|spelling| spelling != text)?;
    Some(if ip(text).is_empty() {
        format!("{path}: IPv6 address {text:?} should be in RFC 5952 canonical format ({spelling:?})")
    } else {
        format!("{path}: non-standard IP address {text:?} is invalid: use {spelling:?}")
    })
}

/// Likewise for a range.
pub(crate) fn cidr_warning(path: &FieldPath, text: &str) -> Option<String> {
    let spelling = sloppy_cidr(text).map(|range| range.trunc().to_string()).filter(|spelling| spelling != text)?;
    Some(if cidr(text).is_empty() {
        format!("{path}: IPv6 CIDR value {text:?} should be in RFC 5952 canonical format ({spelling:?})")
    } else {
        format!("{path}: non-standard CIDR value {text:?} is invalid: use {spelling:?}")
    })
}

/// An unambiguous range, in any spelling (upstream's `IsValidCIDRForLegacyField`).
pub(crate) fn cidr(text: &str) -> Messages {
    let Some((range, (address, prefix))) = sloppy_cidr(text).zip(text.split_once('/')) else {
        return vec![BAD_CIDR.to_owned()];
    };
    match address.parse::<IpAddr>().ok().filter(|_| unpadded(prefix) == prefix) {
        None => vec!["must not have leading 0s in IP or prefix length".to_owned()],
        Some(address) if is_mapped(address) => vec!["must not have an IPv4-mapped IPv6 address".to_owned()],
        Some(_) => unless(range == range.trunc(), "must not have bits set beyond the prefix length"),
    }
}

/// An address that a client may be sent to: neither unspecified, loopback nor link-local.
pub(crate) fn routable_ip(text: &str) -> Messages {
    let Some(address) = sloppy_ip(text) else {
        return vec!["must be a valid IP address".to_owned()];
    };
    let (link_local, link_local_multicast) = match address {
        IpAddr::V4(v4) => (v4.is_link_local(), v4.octets()[..3] == [224, 0, 0]),
        IpAddr::V6(v6) => (v6.is_unicast_link_local(), v6.segments()[0] & 0xff0f == 0xff02),
    };
    let mut messages = unless(!address.is_unspecified(), &format!("may not be unspecified ({text})"));
    messages.extend(unless(!address.is_loopback(), "may not be in the loopback range (127.0.0.0/8, ::1/128)"));
    messages.extend(unless(!link_local, "may not be in the link-local range (169.254.0.0/16, fe80::/10)"));
    messages.extend(unless(
        !link_local_multicast,
        "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)",
    ));
    messages
}

pub(crate) fn is_ipv6(text: &str) -> bool {
    sloppy_ip(text).is_some_and(|address| address.is_ipv6())
}

/// Whether the addresses are of both families.
pub(crate) fn is_dual_stack<'a>(addresses: impl IntoIterator<Item = &'a str>) -> bool {
    let (v6, v4): (Vec<_>, Vec<_>) = addresses.into_iter().partition(|address| is_ipv6(address));
    !v4.is_empty() && !v6.is_empty()
}

/// A domain of at least two labels; a dot at its end is fine (upstream's `IsFullyQualifiedDomainName`).
pub(crate) fn full_domain_name(at: &At<'_>, errors: &mut Errors) {
    if !errors.need(at) {
        return;
    }
    let domain = at.text().strip_suffix('.').unwrap_or(at.text());
    let few = unless(domain.contains('.'), "should be a domain with at least two segments separated by dots");
    let labels = domain.split('.').map(|label| (label, names::dns1123_label(label)));
    let mut checks = [(domain, names::dns1123_subdomain(domain)), (domain, few)].into_iter().chain(labels);
    if let Some((value, messages)) = checks.find(|(_, messages)| !messages.is_empty()) {
        errors.invalid_value(at, value, messages.join(","));
    }
}

/// A name such as `example.com/controller`.
pub(crate) fn domain_prefixed_path(at: &At<'_>, errors: &mut Errors) {
    if errors.need(at) {
        errors.extend(names::domain_prefixed_path(at.text(), at.path()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_addresses_are_not_routable() {
        assert_eq!(routable_ip("10.0.0.1"), Messages::new());
        assert_eq!(routable_ip("127.0.0.1"), ["may not be in the loopback range (127.0.0.0/8, ::1/128)"]);
        assert_eq!(routable_ip("169.254.1.1"), ["may not be in the link-local range (169.254.0.0/16, fe80::/10)"]);
        assert_eq!(routable_ip("0.0.0.0"), ["may not be unspecified (0.0.0.0)"]);
        assert_eq!(routable_ip("nowhere"), ["must be a valid IP address"]);
    }

    #[test]
    fn ranges_are_whole() {
        assert_eq!(cidr("10.0.0.0/8"), Messages::new());
        assert_eq!(cidr("10.0.0.1/8"), ["must not have bits set beyond the prefix length"]);
        assert_eq!(cidr("10.0.0.1"), [BAD_CIDR]);
    }
}
