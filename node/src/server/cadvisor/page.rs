//! Which counter of a cgroup or an interface has which of cAdvisor's names.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;

use crate::host::cgroup::{DiskIo, Sample};
use crate::server::exposition::{COUNTER, Family, GAUGE, labels};
use crate::usage::stats::interfaces::Interface;

pub(super) struct Row {
    pub labels: String,
    pub started: Option<Timestamp>,
    pub sample: Sample,
    pub interfaces: Vec<Interface>,
}

/// The label `device`, by `MAJOR:MINOR`.
type Devices = BTreeMap<String, String>;

enum Source {
    Count(fn(&Sample) -> Option<u64>),
    Nanoseconds(fn(&Sample) -> Option<u64>),
    /// With the label that once told processors apart.
    CpuTotal,
    Disk(fn(&DiskIo) -> u64),
    Network(fn(&Interface) -> u64),
    Started,
    Now,
}

use Source::{Count, CpuTotal, Disk, Nanoseconds, Network, Now, Started};

#[rustfmt::skip]
static METRICS: [(&str, &str, &str, Source); 32] = [
    ("container_cpu_usage_seconds_total", COUNTER, "CPU time.", CpuTotal),
    ("container_cpu_user_seconds_total", COUNTER, "CPU time in user mode.", Nanoseconds(|of| of.cpu.user)),
    ("container_cpu_system_seconds_total", COUNTER, "CPU time in the kernel.", Nanoseconds(|of| of.cpu.system)),
    ("container_cpu_cfs_periods_total", COUNTER, "Periods in which the quota applied.", Count(|of| of.cpu.periods)),
    ("container_cpu_cfs_throttled_periods_total", COUNTER, "Throttled periods.", Count(|of| of.cpu.throttled_periods)),
    ("container_cpu_cfs_throttled_seconds_total", COUNTER, "Time spent throttled.", Nanoseconds(|of| of.cpu.throttled)),
    ("container_spec_cpu_quota", GAUGE, "Microseconds of CPU per period.", Count(|of| of.cpu.quota_microseconds)),
    ("container_spec_cpu_period", GAUGE, "Microseconds of a period.", Count(|of| of.cpu.period_microseconds)),
    ("container_spec_memory_limit_bytes", GAUGE, "The memory limit; 0 for none.", Count(|of| of.memory.limit)),
    ("container_memory_usage_bytes", GAUGE, "All memory, with the page cache.", Count(|of| of.memory.usage)),
    ("container_memory_max_usage_bytes", GAUGE, "The highest usage so far.", Count(|of| of.memory.peak)),
    ("container_memory_working_set_bytes", GAUGE, "Usage less inactive page cache.", Count(|of| of.memory.working_set)),
    ("container_memory_rss", GAUGE, "Bytes of anonymous memory.", Count(|of| of.memory.rss)),
    ("container_memory_cache", GAUGE, "Bytes of page cache.", Count(|of| of.memory.cache)),
    ("container_memory_mapped_file", GAUGE, "Bytes of mapped files.", Count(|of| of.memory.mapped)),
    ("container_memory_swap", GAUGE, "Bytes of swap.", Count(|of| of.memory.swap)),
    ("container_oom_events_total", COUNTER, "Processes killed for lack of memory.", Count(|of| of.memory.oom_kills)),
    ("container_threads", GAUGE, "Threads.", Count(|of| of.threads)),
    ("container_fs_reads_bytes_total", COUNTER, "Bytes read from a device.", Disk(|of| of.bytes[0])),
    ("container_fs_writes_bytes_total", COUNTER, "Bytes written to a device.", Disk(|of| of.bytes[1])),
    ("container_fs_reads_total", COUNTER, "Reads from a device.", Disk(|of| of.operations[0])),
    ("container_fs_writes_total", COUNTER, "Writes to a device.", Disk(|of| of.operations[1])),
    ("container_network_receive_bytes_total", COUNTER, "Bytes received.", Network(|of| of.received.bytes)),
    ("container_network_receive_packets_total", COUNTER, "Packets received.", Network(|of| of.received.packets)),
    ("container_network_receive_errors_total", COUNTER, "Errors in receiving.", Network(|of| of.received.errors)),
    ("container_network_receive_packets_dropped_total", COUNTER, "Drops in receiving.", Network(|of| of.received.dropped)),
    ("container_network_transmit_bytes_total", COUNTER, "Bytes sent.", Network(|of| of.sent.bytes)),
    ("container_network_transmit_packets_total", COUNTER, "Packets sent.", Network(|of| of.sent.packets)),
    ("container_network_transmit_errors_total", COUNTER, "Errors in sending.", Network(|of| of.sent.errors)),
    ("container_network_transmit_packets_dropped_total", COUNTER, "Drops in sending.", Network(|of| of.sent.dropped)),
    ("container_start_time_seconds", GAUGE, "When it started, in seconds since 1970.", Started),
    ("container_last_seen", GAUGE, "When it was read, in seconds since 1970.", Now),
];

/// Dashboards select disks by their names in `/dev`.
pub(super) async fn devices(rows: &[Row]) -> Devices {
    let numbers = rows.iter().flat_map(|row| &row.sample.disks);
    let mut devices: Devices = numbers.map(|disk| (disk.device.clone(), String::new())).collect();
    for (number, label) in &mut devices {
        let target = tokio::fs::read_link(format!("/sys/dev/block/{number}")).await.unwrap_or_default();
        let name = target.file_name().map_or_else(|| number.clone(), |name| format!("/dev/{}", name.display()));
        *label = labels(&[("device", &name)]);
    }
    devices
}

pub(super) fn families(rows: Vec<Row>, devices: Devices, now: Timestamp) -> impl Iterator<Item = Family> {
    METRICS.iter().map(move |(name, kind, help, source)| {
        let mut family = Family::new(name, kind, help);
        for row in &rows {
            add(&mut family, source, row, &devices, now);
        }
        family
    })
}

fn add(family: &mut Family, source: &Source, row: &Row, devices: &Devices, now: Timestamp) -> Option<()> {
    let (own, seconds) = (row.labels.as_str(), |nanoseconds| Duration::from_nanos(nanoseconds).as_secs_f64());
    match source {
        Count(value) => family.add(&[own], value(&row.sample)?),
        Nanoseconds(value) => family.add(&[own], seconds(value(&row.sample)?)),
        CpuTotal => family.add(&[own, "cpu=\"total\""], seconds(row.sample.cpu.total?)),
        Started => family.add(&[own], row.started?.as_second()),
        Now => family.add(&[own], now.as_second()),
        Disk(value) => {
            for disk in &row.sample.disks {
                family.add(&[own, devices.get(&disk.device)?], value(disk));
            }
        }
        Network(value) => {
            for interface in &row.interfaces {
                family.add(&[own, &labels(&[("interface", &interface.name)])], value(interface));
            }
        }
    }
    Some(())
}
