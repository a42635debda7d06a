# Alerts for what is Quorate's own. They select no job, so they work however members are scraped.
groups:
- name: quorate-quorum
  rules:
  - alert: QuorateMembersUnreachable
    expr: absent(store_revision)
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: No member can be scraped. Without a quorum, members cannot validate Prometheus' token; run `quorate status`.
  - alert: QuorateNoLeader
    # Only Quorate has store_revision, so an etcd in the same Prometheus does not count.
    expr: etcd_server_has_leader == 0 and on (cluster, instance) store_revision
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Member {{ $labels.instance }} has no leader and serves no writes; run `quorate status`.
  - alert: QuorateMemberDown
    expr: min by (cluster, member) (quorate_member_alive{role="voter"}) == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Member {{ $labels.member }} does not answer another member; start it, or check the network between them.
  - alert: QuorateMemberNotReady
    expr: min by (cluster, member) (store_member_ready) == 0
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: Member {{ $labels.member }} runs but completes no writes; `quorate status` gives the cause.
  - alert: QuoratePathBroken
    expr: max by (cluster, from, to) (store_path_broken) == 1
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: Calls from member {{ $labels.from }} to member {{ $labels.to }} fail, although both run; check firewalls and the MTU.
  - alert: QuorateVirtualIPNotHeld
    expr: max by (cluster, address) (quorate_virtual_ip_held) == 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: No member holds the virtual IP {{ $labels.address }}; `quorate status` gives the cause.
  - alert: QuorateQuorumAtRisk
    # As the member that reaches the most others sees it. A cluster with all its voters is as safe as it was built to be.
    expr: |
      max by (cluster) (sum by (cluster, instance) (quorate_member_alive{role="voter"}))
        <= floor(max by (cluster) (count by (cluster, instance) (quorate_member_alive{role="voter"})) / 2) + 1
      and min by (cluster) (max by (cluster, member) (quorate_member_alive{role="voter"})) == 0
    for: 15m
    labels: {severity: critical}
    annotations:
      summary: Only {{ $value }} voters are alive, and the cluster cannot lose another; restore or replace the lost members.
  - alert: QuorateMemberFenced
    expr: max by (cluster, member) (quorate_member_fenced) == 1
    labels: {severity: critical}
    annotations:
      summary: Member {{ $labels.member }} serves no requests because its state is corrupt; `quorate status` gives the reason.
  - alert: QuorateLeaderUnstable
    expr: max by (cluster) (increase(etcd_server_leader_changes_seen_total[15m]) and on (cluster, instance) store_revision) > 4
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The leader changed more than 4 times in 15 minutes; check the members' disks and the network between them.
- name: quorate-disks
  rules:
  - alert: QuorateDiskFillingUp
    expr: |
      quorate_data_dir_available_bytes / quorate_data_dir_capacity_bytes < 0.2
      and predict_linear(quorate_data_dir_available_bytes[6h], 24 * 3600) < 0
    for: 30m
    labels: {severity: warning}
    annotations:
      summary: The data directory of {{ $labels.instance }} will be full within a day; free disk space or enlarge the disk.
  - alert: QuorateDiskAlmostFull
    # Writes are refused below 64 MB.
    expr: quorate_data_dir_available_bytes < 256e6 or quorate_data_dir_available_bytes / quorate_data_dir_capacity_bytes < 0.03
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: The data directory of {{ $labels.instance }} is almost full, and it will refuse writes; free disk space.
  - alert: QuorateDiskSlow
    expr: |
      histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.5
      and on (cluster, instance) store_revision
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: More than 1 % of the log writes of {{ $labels.instance }} take over 500 ms; give its data directory a faster disk.
- name: quorate-backups
  rules:
  - alert: QuorateBackupFailing
    expr: max by (cluster) (quorate_backup_problems) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: A member cannot write or verify its backups; `quorate status` names it and the cause.
  - alert: QuorateUploadOverdue
    # Every member knows the age, whichever one leads. One that is cut off has an outdated value.
    expr: min by (cluster) (quorate_backup_upload_age_seconds / (quorate_backup_upload_max_age_seconds > 0)) > 1
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: No upload to the bucket was verified for two backup intervals; `quorate status` names the cause.
  - alert: QuorateSnapshotOverdue
    # A member reports only the snapshots that it took since its start. Before the first, the oldest start counts.
    expr: |
      time() - (
        max by (cluster) (max_over_time(store_snapshot_last_time_seconds[1w]) > 0)
        or min by (cluster) (process_start_time_seconds and on (cluster, instance) quorate_snapshot_interval_seconds)
      ) > 2 * max by (cluster) (quorate_snapshot_interval_seconds)
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: No snapshot was taken for two intervals; check that every member has --snapshot-dir, and run `quorate status`.
  - alert: QuorateArchiveGap
    expr: |
      sum by (cluster) (increase(store_archive_gaps_total[1h])) > 0
    labels: {severity: warning}
    annotations:
      summary: The log archive has a gap, and recovery to a later time needs a later snapshot; take one.
- name: quorate-certificates
  rules:
  - alert: QuorateCAExpiring
    expr: min by (cluster, ca) (quorate_ca_expiration_timestamp_seconds) - time() < 180 * 86400
    labels: {severity: warning}
    annotations:
      summary: The CA {{ $labels.ca }} expires within 180 days; extend or rotate it.
  - alert: QuorateNodeCertificateNotRenewed
    # Renewal is due four months before the expiry.
    expr: min by (cluster, instance) ({__name__=~"kubelet_certificate_manager_(client|server)_ttl_seconds"}) < 30 * 86400
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: A certificate of node {{ $labels.instance }} expires within 30 days; its log says why it is not renewed.
- name: quorate-federation
  rules:
  - alert: QuorateClusterNotReady
    expr: max by (cluster, member_cluster) (quorate_federation_cluster_condition{condition="Ready"}) == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Cluster {{ $labels.member_cluster }} is not Ready; `kubectl describe cluster` on the hub gives the reason.
  - alert: QuoratePlacementStuck
    expr: max by (cluster, placement, condition) (quorate_federation_placement_condition{condition=~"Scheduled|Applied"}) == 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Placement {{ $labels.placement }} is not {{ $labels.condition }}; its status on the hub gives the reason.
