//! URLs, IP addresses and CIDRs.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use quorate_api::quote::quote;
use quorate_api::url::Url;

use super::{Context, Row};
use crate::meter::{Meter, fail, no_overload};
use crate::price::Price::{Network, Read, ReadTwice, Unit};
use crate::value::{Evaluated, Key, Opaque};
use crate::{Error, Value};

const NOT_IN_PATHS: &AsciiSet =
    &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'\\').add(b'^').add(b'`').add(b'{').add(b'|').add(b'}');
const WHILE_PARSING: &str = "parse error during conversion from string";

pub(super) const ROWS: &[Row] = &[
    Row("url", "(string) URL", Read, |args, _| match request_uri(args[0].text()) {
        Ok(()) => Ok(Opaque::Url(args[0].text().to_owned()).value()),
        Err(why) => fail(format!("URL {WHILE_PARSING}: {why}")),
    }),
    Row("isURL", "(string) bool", Unit, |args, _| Ok(Value::Bool(request_uri(args[0].text()).is_ok()))),
    Row("getScheme getHost getHostname getPort getEscapedPath", "URL.() string", Unit, url_part),
    Row("getQuery", "URL.() {string [string]}", Unit, url_part),
    Row("ip", "(string) IP", Read, |args, _| Ok(Opaque::Ip(address(&args[0])?).value())),
    Row("isIP", "(string) bool", Read, |args, _| Ok(Value::Bool(address(&args[0]).is_ok()))),
    Row("ip.isCanonical", "(string) bool", ReadTwice, |args, _| {
        Ok(Value::Bool(address(&args[0])?.to_string() == args[0].text()))
    }),
    Row("family", "IP.() int", Unit, |args, _| Ok(Value::Int(if address(&args[0])?.is_ipv4() { 4 } else { 6 }))),
    Row(
        "isUnspecified isLoopback isLinkLocalMulticast isLinkLocalUnicast isGlobalUnicast",
        "IP.() bool",
        Unit,
        classify,
    ),
    Row("cidr", "(string) CIDR", Read, |args, _| Ok(Opaque::Cidr(network(&args[0])?).value())),
    Row("isCIDR", "(string) bool", Read, |args, _| Ok(Value::Bool(network(&args[0]).is_ok()))),
    Row("ip", "CIDR.() IP", Unit, |args, _| Ok(Opaque::Ip(network(&args[0])?.addr()).value())),
    Row("masked", "CIDR.() CIDR", Unit, |args, _| Ok(Opaque::Cidr(network(&args[0])?.trunc()).value())),
    Row("prefixLength", "CIDR.() int", Unit, |args, _| Ok(Value::Int(network(&args[0])?.prefix_len().into()))),
    Row("containsIP", "CIDR.(string) bool", Network { masks: false, parses: true }, contains),
    Row("containsIP", "CIDR.(IP) bool", Network { masks: false, parses: false }, contains),
    Row("containsCIDR", "CIDR.(string) bool", Network { masks: true, parses: true }, contains),
    Row("containsCIDR", "CIDR.(CIDR) bool", Network { masks: true, parses: false }, contains),
];

/// An absolute URL or an absolute path.
pub(super) fn request_uri(text: &str) -> Result<(), String> {
    let why = match Url::parse(text) {
        _ if text.is_empty() => "empty url".to_owned(),
        Ok(url) if url.scheme.is_empty() && !text.starts_with('/') && text != "*" => {
            "invalid URI for request".to_owned()
        }
        Ok(_) => return Ok(()),
        Err(why) => why,
    };
    Err(format!("parse {}: {why}", quote(text)))
}

fn url_part<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let Some(Opaque::Url(text)) = args[0].opaque() else { return no_overload() };
    let url = Url::parse(text).or_else(fail)?;
    let (name, port) = url.host.rsplit_once(':').filter(|(_, port)| !port.contains(']')).unwrap_or((url.host, ""));
    Ok(match context.name() {
        "getScheme" => Value::string(url.scheme.to_ascii_lowercase()),
        "getHost" => Value::string(url.host),
        "getHostname" => Value::string(name.trim_matches(['[', ']'])),
        "getPort" => Value::string(port),
        "getQuery" => query(url.query, context.meter)?,
        _ if url.path.starts_with('/') => Value::string(utf8_percent_encode(url.path, NOT_IN_PATHS).to_string()),
        _ => Value::lent(""),
    })
}

fn query(text: &str, meter: &mut Meter) -> Evaluated<'static> {
    meter.allocate(text.len())?;
    let decoded = |text: &str| Value::string(percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy());
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for pair in text.split('&').filter(|pair| !pair.is_empty() && !pair.contains(';')) {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        all.entry(Key::new(decoded(key), meter)?).or_default().push(decoded(value));
    }
    Ok(Value::map(None, all.into_iter().map(|(key, values)| (key, Value::list(values))).collect()))
}

fn parse_address(text: &str) -> Result<IpAddr, String> {
    text.parse().map_err(|_unreadable| {
        let is_v4 = text.contains('.') && text.bytes().all(|byte| byte == b'.' || byte.is_ascii_digit());
        let why = match text.split('.').count() {
            _ if !is_v4 => "unable to parse IP",
            _ if text.split('.').any(|part| part.len() > 1 && part.starts_with('0')) => {
                "IPv4 field has octet with leading zero"
            }
            ..4 => "IPv4 address too short",
            4 => "IPv4 field has value >255",
            _ => "IPv4 address too long",
        };
        format!("ParseAddr({}): {why}", quote(text))
    })
}

fn unmapped(address: IpAddr, text: &str) -> Result<IpAddr, String> {
    if address.to_canonical() == address {
        Ok(address)
    } else {
        Err(format!("IPv4-mapped IPv6 address {} is not allowed", quote(text)))
    }
}

/// Like the next, of a value of its type or of a string.
fn address(value: &Value<'_>) -> Result<IpAddr, Error> {
    if let Some(Opaque::Ip(address)) = value.opaque() {
        return Ok(*address);
    }
    let text = value.text();
    if text.split_once('%').is_some_and(|(address, _)| address.parse::<std::net::Ipv6Addr>().is_ok()) {
        return fail(format!("IP address {} with zone value is not allowed", quote(text)));
    }
    let address =
        parse_address(text).or_else(|why| fail(format!("IP Address {} {WHILE_PARSING}: {why}", quote(text))))?;
    unmapped(address, text).or_else(fail)
}

fn network(value: &Value<'_>) -> Result<IpNet, Error> {
    if let Some(Opaque::Cidr(network)) = value.opaque() {
        return Ok(*network);
    }
    let text = value.text();
    let parsed = parse_network(text)
        .map_err(|why| format!("network address {WHILE_PARSING}: netip.ParsePrefix({}): {why}", quote(text)));
    let plain = parsed.and_then(|network| unmapped(network.addr(), text).map(|_| network));
    plain.or_else(|why| fail(format!("network address {WHILE_PARSING}: {why}")))
}

fn parse_network(text: &str) -> Result<IpNet, String> {
    let (address, bits) = text.rsplit_once('/').ok_or("no '/'")?;
    let address = parse_address(address)?;
    let length = bits.parse::<u64>().ok().filter(|length| length.to_string() == bits);
    let length = length.ok_or_else(|| format!("bad bits after slash: {}", quote(bits)))?;
    IpNet::new(address, length.try_into().unwrap_or(u8::MAX)).map_err(|_long| "prefix length out of range".to_owned())
}

fn contains<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let inner = if context.name() == "containsIP" { address(&args[1])?.into() } else { network(&args[1])? };
    Ok(Value::Bool(network(&args[0])?.contains(&inner)))
}

fn classify<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let address = address(&args[0])?;
    let (link_unicast, link_multicast, broadcast) = match address {
        IpAddr::V4(v4) => (v4.is_link_local(), v4.octets().starts_with(&[224, 0, 0]), v4.is_broadcast()),
        IpAddr::V6(v6) => (v6.is_unicast_link_local(), v6.segments()[0] & 0xff0f == 0xff02, false),
    };
    Ok(Value::Bool(match context.name() {
        "isUnspecified" => address.is_unspecified(),
        "isLoopback" => address.is_loopback(),
        "isLinkLocalMulticast" => link_multicast,
        "isLinkLocalUnicast" => link_unicast,
        _ => {
            !(address.is_unspecified() || address.is_loopback() || address.is_multicast() || link_unicast || broadcast)
        }
    }))
}
