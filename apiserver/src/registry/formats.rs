//! Addresses and domains inside objects, each format answering in upstream's words what is wrong.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use quorate_api::field::FieldPath;
use quorate_api::validate as names;

const BAD_IP: &str = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)";
const BAD_CIDR: &str = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)";
const FEW_SEGMENTS: &str = "should be a domain with at least two segments separated by dots";

type Messages = Vec<String>;

fn unless(fine: bool, message: &str) -> Messages {
    if fine { Vec::new() } else { vec![message.to_owned()] }
}

/// An address as the oldest fields read it: numbers may have leading zeros, and an IPv4-mapped address is IPv4.
pub(crate) fn sloppy_ip(text: &str) -> Option<IpAddr> {
    unpadded(text).parse::<IpAddr>().ok().map(|address| address.to_canonical())
}

/// Likewise a range. Bits beyond the prefix are kept.
pub(crate) fn sloppy_cidr(text: &str) -> Option<IpNet> {
    const MAPPED_PREFIX: u8 = 96;
    let range = unpadded(text).parse::<IpNet>().ok()?;
    match range.prefix_len().checked_sub(MAPPED_PREFIX) {
        Some(prefix) if is_mapped(range.addr()) => IpNet::new(range.addr().to_canonical(), prefix).ok(),
        _ => Some(range),
    }
}

fn unpadded(text: &str) -> String {
    let numbers = text.split_inclusive(['.', ':', '/']).map(|mut number| {
        while number.starts_with('0') && number.as_bytes().get(1).is_some_and(u8::is_ascii_hexdigit) {
            number = &number[1..];
        }
        number
    });
    numbers.collect()
}

fn is_mapped(address: IpAddr) -> bool {
    address != address.to_canonical()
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

pub(crate) fn ip(text: &str) -> Messages {
    unless(text.parse::<IpAddr>().is_ok(), BAD_IP)
}

pub(crate) fn ipv4(text: &str) -> Messages {
    unless(text.parse::<Ipv4Addr>().is_ok(), "must be a valid IPv4 address")
}

pub(crate) fn ipv6(text: &str) -> Messages {
    unless(text.parse::<Ipv6Addr>().is_ok(), "must be a valid IPv6 address")
}

pub(crate) fn cidr(text: &str) -> Messages {
    match text.parse::<IpNet>() {
        Ok(range) => unless(range == range.trunc(), "must not have bits set beyond the prefix length"),
        Err(_invalid) => vec![BAD_CIDR.to_owned()],
    }
}

/// An address that a client may be sent to: neither unspecified, loopback nor link-local.
pub(crate) fn routable_ip(text: &str) -> Messages {
    let Ok(address) = text.parse::<IpAddr>() else {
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
    text.parse::<Ipv6Addr>().is_ok()
}

/// Whether the addresses are of both families.
pub(crate) fn is_dual_stack<'a>(addresses: impl IntoIterator<Item = &'a str>) -> bool {
    let (v6, v4): (Vec<_>, Vec<_>) = addresses.into_iter().partition(|address| is_ipv6(address));
    !v4.is_empty() && !v6.is_empty()
}

/// A resolver's search domain: as a subdomain, but each part may have underscores, also as its first character.
pub(crate) fn dns_subdomain_with_underscore(text: &str) -> Messages {
    let parts: Vec<String> =
        text.split('.').map(|part| part.strip_prefix('_').unwrap_or(part).replace('_', "-")).collect();
    names::dns1123_subdomain(&parts.join("."))
}

/// A domain of at least two labels; a dot at its end is fine.
pub(crate) fn full_domain_name(text: &str) -> Messages {
    let domain = text.strip_suffix('.').unwrap_or(text);
    let messages = names::dns1123_subdomain(domain);
    if messages.is_empty() { unless(domain.contains('.'), FEW_SEGMENTS) } else { messages }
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
    fn search_domains_may_name_services_and_ranges_are_whole() {
        for good in ["_sip._tcp.example.com", "a_b.c", "example.com"] {
            assert_eq!(dns_subdomain_with_underscore(good), Messages::new(), "{good}");
        }
        assert!(!dns_subdomain_with_underscore("a_.c").is_empty());
        assert_eq!(cidr("10.0.0.0/8"), Messages::new());
        assert_eq!(cidr("10.0.0.1/8"), ["must not have bits set beyond the prefix length"]);
        assert_eq!(cidr("10.0.0.1"), [BAD_CIDR]);
    }

    #[test]
    fn domains_have_two_labels() {
        assert_eq!(full_domain_name("a.example."), Messages::new());
        assert_eq!(full_domain_name("example"), [FEW_SEGMENTS]);
    }
}
