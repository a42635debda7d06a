//! The limits of connection tracking that translated connections need, at kube-proxy's defaults.

const ENTRIES_PER_CORE: usize = 32_768;
const ENTRIES_MIN: usize = 131_072;
/// The kernel's 60 s end the translation of a half-closed connection whose other side is still sending.
const CLOSE_WAIT_SECONDS: usize = 3600;

/// Never lowers a value. A setting that cannot be changed, as the table's size in a network namespace, stays.
pub(crate) fn raise() {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    for (name, least) in
        [("max", ENTRIES_MIN.max(cores * ENTRIES_PER_CORE)), ("tcp_timeout_close_wait", CLOSE_WAIT_SECONDS)]
    {
        let path = format!("/proc/sys/net/netfilter/nf_conntrack_{name}");
        let present = std::fs::read_to_string(&path).ok().and_then(|text| text.trim().parse::<usize>().ok());
        if present.is_some_and(|present| present < least)
            && let Err(error) = std::fs::write(&path, least.to_string())
        {
            tracing::debug!(path, %error, "cannot raise a limit of connection tracking");
        }
    }
}
