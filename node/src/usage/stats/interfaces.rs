//! The traffic of the network interfaces in a process's network namespace.

use quorate_node_network::network::link::HOST_PREFIX;

/// Loopback, and the node's ends of pods' links, whose traffic the pods report.
const IGNORED_PREFIXES: [&str; 3] = ["lo", "veth", HOST_PREFIX];
/// A privileged pod can create any number.
const INTERFACES_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Interface {
    pub name: String,
    pub received: Traffic,
    pub sent: Traffic,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub bytes: u64,
    pub packets: u64,
    pub errors: u64,
    pub dropped: u64,
}

/// Blocks. Empty if the process is gone.
pub(crate) fn of_process(pid: impl std::fmt::Display) -> Vec<Interface> {
    // The kernel allows names that are not UTF-8.
    parse(&String::from_utf8_lossy(&std::fs::read(format!("/proc/{pid}/net/dev")).unwrap_or_default()))
}

fn parse(table: &str) -> Vec<Interface> {
    let interfaces = table.lines().filter_map(|line| {
        let (name, counters) = line.trim_start().split_once(':')?;
        if IGNORED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            return None;
        }
        let counters: Vec<u64> = counters.split_ascii_whitespace().map_while(|word| word.parse().ok()).collect();
        let traffic = |from: usize| {
            let &[bytes, packets, errors, dropped] = counters.get(from..)?.first_chunk()?;
            Some(Traffic { bytes, packets, errors, dropped })
        };
        Some(Interface { name: name.to_owned(), received: traffic(0)?, sent: traffic(8)? })
    });
    interfaces.take(INTERFACES_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_and_the_links_of_pods_are_left_out() {
        let counters = "1 2 3 4 0 0 0 0 5 6 7 8 0 0 0 0";
        let table =
            format!("Inter-|   Receive\n face |bytes\n    lo: {counters}\n  eth0:{counters}\nqpod01: {counters}\n");
        let received = Traffic { bytes: 1, packets: 2, errors: 3, dropped: 4 };
        let sent = Traffic { bytes: 5, packets: 6, errors: 7, dropped: 8 };
        assert_eq!(parse(&table), [Interface { name: "eth0".into(), received, sent }]);
    }
}
