"""Each shipped alert fires in its own incident, and in no other: `rules.py PROMTOOL`.

The series have a sample a minute for an hour. An incident replaces some of those of a healthy cluster of three.
"""

import json
import subprocess
import sys
import tempfile
from pathlib import Path

import yaml

RULES = Path(__file__).resolve().parents[3] / "docs/manifests/monitoring/rules.yaml"
MEMBERS = "abc"
DAY = 86400


def steady(value):
    return f"{value}+0x60"


def on(members, series, values):
    name, _, labels = series.rstrip("}").partition("{")
    return {f'{name}{{instance="{member}",{labels}}}': values for member in members}


def alive(seen_by, members, value):
    each = (on(seen_by, f'quorate_member_alive{{member="{member}",role="voter"}}', steady(value)) for member in members)
    return {series: values for own in each for series, values in own.items()}


def fsyncs(members, fast):
    name = "etcd_disk_wal_fsync_duration_seconds_bucket"
    counts = {"0.1": f"0+{fast}x60", "1": "0+100x60", "+Inf": "0+100x60"}
    return {series: values for le, values in counts.items() for series in on(members, f'{name}{{le="{le}"}}', values)}


ALIVE = alive(MEMBERS, MEMBERS, 1)
HEALTHY = {
    **ALIVE,
    **fsyncs(MEMBERS, 100),
    **on(MEMBERS, "store_revision", "0+10x60"),
    **on(MEMBERS, "etcd_server_has_leader", steady(1)),
    **on(MEMBERS, 'store_member_ready{member="c"}', steady(1)),
    **on("a", 'quorate_virtual_ip_held{address="192.0.2.1"}', steady(1)),
    **on("bc", 'quorate_virtual_ip_held{address="192.0.2.1"}', steady(0)),
    **on(MEMBERS, "etcd_server_leader_changes_seen_total", steady(1)),
    **on(MEMBERS, "process_start_time_seconds", steady(0)),
    **on(MEMBERS, "quorate_data_dir_capacity_bytes", steady(100e9)),
    **on(MEMBERS, "quorate_data_dir_available_bytes", steady(10e9)),
    **on(MEMBERS, "quorate_backup_problems", steady(0)),
    **on(MEMBERS, "quorate_backup_upload_age_seconds", steady(900)),
    **on(MEMBERS, "quorate_backup_upload_max_age_seconds", steady(7232)),
    **on(MEMBERS, "quorate_snapshot_interval_seconds", steady(600)),
    **on(MEMBERS, "store_archive_gaps_total", steady(0)),
    **on(MEMBERS, "store_snapshot_last_time_seconds", steady(0)),
    **on("a", "store_snapshot_last_time_seconds", "0+60x60"),
    **on("a", 'quorate_member_fenced{member="b"}', steady(0)),
    **on("a", 'quorate_ca_expiration_timestamp_seconds{ca="ca"}', steady(3650 * DAY)),
    **on("n", "kubelet_certificate_manager_client_ttl_seconds", steady(125 * DAY)),
    **on("n", "kubelet_certificate_manager_server_ttl_seconds", steady(125 * DAY)),
    **on("a", 'quorate_federation_cluster_condition{member_cluster="eu",condition="Ready"}', steady(1)),
    **on("a", 'quorate_federation_placement_condition{placement="shop/p",condition="Applied"}', steady(1)),
}
# A title, the series that differ (None: absent), and the alerts that fire after the hour.
INCIDENTS = [
    ("nothing is wrong", {}, []),
    ("another etcd is ill", {**on("e", "etcd_server_has_leader", steady(0)), **fsyncs("e", 0)}, []),
    ("a cluster of one", {**dict.fromkeys(ALIVE), **alive("a", "a", 1)}, []),
    ("nothing is scraped", dict.fromkeys(HEALTHY), ["MembersUnreachable"]),
    ("a member is cut off", on("c", "etcd_server_has_leader", steady(0)), ["NoLeader"]),
    ("a member completes no write", on("ab", 'store_member_ready{member="c"}', steady(0)), ["MemberNotReady"]),
    ("one direction is dropped", on("ab", 'store_path_broken{from="a",to="c"}', steady(1)), ["PathBroken"]),
    ("the virtual IP is not held", on("a", 'quorate_virtual_ip_held{address="192.0.2.1"}', steady(0)), ["VirtualIPNotHeld"]),
    ("one link is down", alive("a", "c", 0), ["MemberDown"]),
    ("one of three is lost", {**dict.fromkeys(alive("c", MEMBERS, 1)), **alive("ab", "c", 0)}, ["MemberDown", "QuorumAtRisk"]),
    ("one of five is lost", {**alive(MEMBERS, "d", 1), **alive(MEMBERS, "e", 0)}, ["MemberDown"]),
    ("corruption", on("a", 'quorate_member_fenced{member="b"}', steady(1)), ["MemberFenced"]),
    ("elections", on("a", "etcd_server_leader_changes_seen_total", "0+1x60"), ["LeaderUnstable"]),
    ("a disk fills", on("b", "quorate_data_dir_available_bytes", "15000000000-50000000x60"), ["DiskFillingUp"]),
    ("a disk is full", on("b", "quorate_data_dir_available_bytes", steady(100e6)), ["DiskAlmostFull"]),
    ("a disk is slow", fsyncs("b", 50), ["DiskSlow"]),
    ("a share is missing", on("a", "quorate_backup_problems", steady(1)), ["BackupFailing"]),
    ("uploads stop without an error", on(MEMBERS, "quorate_backup_upload_age_seconds", "6000+60x60"), ["UploadOverdue"]),
    ("one member has an outdated age", on("c", "quorate_backup_upload_age_seconds", steady(DAY)), []),
    ("there is no bucket", on(MEMBERS, "quorate_backup_upload_max_age_seconds", steady(0)), []),
    ("snapshots stop", on("a", "store_snapshot_last_time_seconds", steady(60)), ["SnapshotOverdue"]),
    ("snapshots never begin", on("a", "store_snapshot_last_time_seconds", steady(0)), ["SnapshotOverdue"]),
    ("the member with the last snapshot restarts", on("a", "store_snapshot_last_time_seconds", "0+60x45 0+0x14"), []),
    ("the log is cut", on("a", "store_archive_gaps_total", "0+0x30 1+0x29"), ["ArchiveGap"]),
    ("an old CA", on("a", 'quorate_ca_expiration_timestamp_seconds{ca="ca"}', steady(90 * DAY)), ["CAExpiring"]),
    ("no renewal", on("n", "kubelet_certificate_manager_server_ttl_seconds", steady(DAY)), ["NodeCertificateNotRenewed"]),
    ("a cluster is lost", on("a", 'quorate_federation_cluster_condition{member_cluster="eu",condition="Ready"}', steady(0)),
     ["ClusterNotReady"]),
    ("a copy is refused", on("a", 'quorate_federation_placement_condition{placement="shop/p",condition="Applied"}', steady(0)),
     ["PlacementStuck"]),
]


def test(title, changes, alerts):
    return {
        "name": title,
        "interval": "1m",
        "input_series": [{"series": series, "values": values} for series, values in (HEALTHY | changes).items() if values],
        "promql_expr_test": [{
            "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
            "eval_time": "1h",
            "exp_samples": [{"labels": f'{{alertname="Quorate{alert}"}}', "value": 1} for alert in alerts],
        }],
    }


shipped = {rule["alert"] for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]}
untested = shipped - {f"Quorate{alert}" for _, _, alerts in INCIDENTS for alert in alerts}
assert not untested, f"no incident raises {untested}"
subprocess.run([sys.argv[1], "check", "rules", RULES], check=True)
with tempfile.NamedTemporaryFile("w", suffix=".json") as tests:
    json.dump({"rule_files": [str(RULES)], "tests": [test(*incident) for incident in INCIDENTS]}, tests)
    tests.flush()
    subprocess.run([sys.argv[1], "test", "rules", tests.name], check=True)
