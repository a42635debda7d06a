//! Image references, as far as the default pull policy depends on them: `[HOST/]PATH[:TAG][@DIGEST]`.

const MAX_PATH: usize = 255;
/// The path of an image of the default registry that names no owner is counted with this prefix.
const OFFICIAL: &str = "library/";
const DIGESTS: [(&str, usize); 3] = [("sha256:", 64), ("sha384:", 96), ("sha512:", 128)];
const ID_DIGITS: usize = 64;

/// `Always` for the moving tag `latest`, which no tag and no digest also mean. A malformed reference has no tag.
pub(super) fn pull_policy(image: &str) -> &'static str {
    let latest = match image.split_once('@') {
        Some((tagged, digest)) => is_digest(digest) && tagged.strip_suffix(":latest").is_some_and(is_repository),
        None => !is_hex(image, ID_DIGITS) && is_repository(image.strip_suffix(":latest").unwrap_or(image)),
    };
    if latest { "Always" } else { "IfNotPresent" }
}

fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

fn is_digest(text: &str) -> bool {
    DIGESTS.iter().any(|(prefix, digits)| text.strip_prefix(prefix).is_some_and(|sum| is_hex(sum, *digits)))
}

fn is_repository(name: &str) -> bool {
    let (path, room) = match name.split_once('/') {
        Some((host, path)) if is_host(host) => (path, MAX_PATH),
        Some(_) => (name, MAX_PATH),
        None => (name, MAX_PATH - OFFICIAL.len()),
    };
    path.len() <= room && path.split('/').all(is_component)
}

fn is_host(text: &str) -> bool {
    let is_port = |port: &str| !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    let host = text.rsplit_once(':').filter(|(_, port)| is_port(port)).map_or(text, |(host, _)| host);
    if let Some(address) = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        return !address.is_empty() && address.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b':');
    }
    let unlike_a_path = text == "localhost" || text.contains(|c: char| matches!(c, '.' | ':' | 'A'..='Z'));
    unlike_a_path && quorate_api::validate::dns1123_subdomain(&host.to_ascii_lowercase()).is_empty()
}

fn is_component(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let separates = |between: &str| matches!(between, "." | "_" | "__") || between.bytes().all(|byte| byte == b'-');
    text.starts_with(plain) && text.ends_with(plain) && text.split(plain).all(separates)
}
