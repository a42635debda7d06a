//! Asks the kernel whether our rules are still there. This runs every few seconds, so it uses netlink instead of
//! starting `nft`.

use rtnetlink::sys::SocketAddr;

use super::conntrack::{
    ANSWER_LIMIT, DONE, ENOENT, ERROR, FAMILY_INET, FAMILY_INET6, FLAG_DUMP, FLAG_REQUEST, error_code, messages, open,
    request,
};

/// Message type: subsystem nf_tables (10), get rule (7).
const GET_RULE: u16 = 0x0a07;
const RULE_TABLE: u16 = 1;
const RULE_CHAIN: u16 = 2;
/// The family that nft calls `inet`: IPv4 and IPv6.
const FAMILY_DUAL: u8 = 1;

/// Whether the chain of `table` (family and name, as nft spells them) is gone or empty. False if the kernel gives no
/// answer: a reload would most likely fail too.
pub(crate) async fn is_lost(table: &'static str, chain: &'static str) -> bool {
    has_chain(table, chain).await == Some(false)
}

/// Whether the chain exists and has rules; `None` if the kernel gives no answer.
pub(crate) async fn has_chain(table: &'static str, chain: &'static str) -> Option<bool> {
    let found = quorate_env::blocking(move || has_rules(table, chain)).await;
    found.inspect_err(|error| tracing::debug!(%error, table, "cannot check the rules")).ok()
}

fn has_rules(table: &str, chain: &str) -> std::io::Result<bool> {
    let (family, name) = match table.split_once(' ') {
        Some(("inet", name)) => (FAMILY_DUAL, name),
        Some(("ip6", name)) => (FAMILY_INET6, name),
        _ => (FAMILY_INET, table.trim_start_matches("ip ")),
    };
    let filter = [text_attribute(RULE_TABLE, name), text_attribute(RULE_CHAIN, chain)].concat();
    let socket = open(ANSWER_LIMIT)?;
    socket.send_to(&request(family, GET_RULE, FLAG_REQUEST | FLAG_DUMP, &filter), &SocketAddr::new(0, 0), 0)?;
    let (datagram, _) = socket.recv_from_full()?;
    match messages(&datagram).next() {
        Some((ERROR, payload)) if error_code(payload) != ENOENT => {
            Err(std::io::Error::from_raw_os_error(-error_code(payload)))
        }
        Some((DONE | ERROR, _)) => Ok(false),
        _ => Ok(true),
    }
}

fn text_attribute(kind: u16, text: &str) -> Vec<u8> {
    // Header, text and the terminating zero.
    let length = 4 + text.len() + 1;
    let mut bytes = [u16::try_from(length).unwrap_or(u16::MAX).to_ne_bytes(), kind.to_ne_bytes()].concat();
    bytes.extend(text.as_bytes());
    bytes.resize(length.next_multiple_of(4), 0);
    bytes
}
