//! IP addresses and ranges, read leniently.

use std::net::IpAddr;

use ipnet::IpNet;

/// An address as the oldest fields read it: numbers may have leading zeros, and an IPv4-mapped address is IPv4.
pub fn sloppy_ip(text: &str) -> Option<IpAddr> {
    unpadded(text).parse::<IpAddr>().ok().map(|address| address.to_canonical())
}

/// Likewise a range. Bits beyond the prefix are kept.
pub fn sloppy_cidr(text: &str) -> Option<IpNet> {
    const MAPPED_PREFIX: u8 = 96;
    let range = unpadded(text).parse::<IpNet>().ok()?;
    match range.prefix_len().checked_sub(MAPPED_PREFIX) {
        Some(prefix) if is_mapped(range.addr()) => IpNet::new(range.addr().to_canonical(), prefix).ok(),
        _ => Some(range),
    }
}

/// Without the leading zeros of its numbers.
pub fn unpadded(text: &str) -> String {
    let numbers = text.split_inclusive(['.', ':', '/']).map(|mut number| {
        while number.starts_with('0') && number.as_bytes().get(1).is_some_and(u8::is_ascii_hexdigit) {
            number = &number[1..];
        }
        number
    });
    numbers.collect()
}

/// An IPv4 address in the form of IPv6.
pub fn is_mapped(address: IpAddr) -> bool {
    address != address.to_canonical()
}
