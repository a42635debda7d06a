//! The public items of `quorate-raft-store`.

use super::members;

const _: () = {
    use quorate_raft_store::{
        Batch, Change, CommitError, Compare, Config, Consistency, Delta, Disk, DiskError, Event, FEATURE_LEVEL, Facet,
        Figures, KeyId, KeyValue, Leadership, LinkFaults, MAX_PAGE_BYTES, MAX_TRANSACTION_BYTES, MAX_TRANSACTION_PARTS,
        MemberError, MemberId, MemberStatus, NO_ZONE, Network, NoSealKey, Numbering, Op, OpResult, OpenError, Outcome,
        Page, PeerIdentity, PeerIdentityError, PeerTls, Range, ReadError, ResealError, Revision, Role, Scan, Scanned,
        SealError, SealKey, SealNonce, SealRule, SealTag, Sealer, Sealing, SealingStatus, Seconds, SimulatedDisk,
        SimulatedNetwork, Store, StoreStatus, Tally, Timers, Transaction, Visitor, WatchEnd, WatchRange, Watcher,
        key_after, prefix_end, zone_warning,
    };
};
const _: () = {
    use quorate_raft_store::backup::{
        Archive, BUMP_REVISION, BackupError, FindKey, Landing, Replay, Restore, Restored, Schedule, Snapshot, Summary,
        Until, inspect, restore, restore_sealed,
    };
};
const _: () = {
    use quorate_raft_store::etcd::{
        API_VERSION, DESCRIPTORS, Etcd, MAX_REQUEST_BYTES, Options, Unary, alarms, proto, stored_key,
    };
};

members! {
    quorate_raft_store::Batch { revision events } []
    quorate_raft_store::Compare {} [key]
    quorate_raft_store::Config { name zone data_dir peer_listen peer_listen_also peer_advertise api_advertise
        client_urls initial_members joins witness max_learners replace_dead_after peer_tls timers disk network
        checkpoint_log_bytes sealing archive snapshots } [in_memory]
    quorate_raft_store::Delta { name by min max } []
    quorate_raft_store::Event { revision key change previous } []
    quorate_raft_store::Facet { name read } []
    quorate_raft_store::Figures { propose fsync apply read_index watch_lag data_bytes } []
    quorate_raft_store::KeyValue { key value create_revision mod_revision version } []
    quorate_raft_store::Leadership { term leader is_self } []
    quorate_raft_store::LinkFaults { cut delay lost doubled } []
    quorate_raft_store::MemberStatus { id name peer_address api_address client_urls zone feature_level alive silence
        role witness joined fenced fence sealing figures } []
    quorate_raft_store::Op {} [key]
    quorate_raft_store::OpResult { revision previous } []
    quorate_raft_store::Page { revision items more remaining } [next_start]
    quorate_raft_store::PeerIdentity {} [new]
    quorate_raft_store::Range { start end limit revision keys_only count_only count_remaining } [limit at]
    quorate_raft_store::Scan { start end revision } []
    quorate_raft_store::Scanned { revision rest } []
    quorate_raft_store::SealKey {} [parse lasting]
    quorate_raft_store::SealRule { prefix sealer } []
    quorate_raft_store::Sealing { rules retired } [with_keys is_empty sealers]
    quorate_raft_store::SealingStatus { key complete resealed } []
    quorate_raft_store::SimulatedDisk {} [crash damage lose_state after_power_cut set_slow checkpoints_made set_full
        set_stalled]
    quorate_raft_store::SimulatedNetwork {} [seeded isolate disturb restore heal tally trace unplug plug]
    quorate_raft_store::Store {} [open commit range snapshot watch watch_only compact wait_for_revision head
        subscribe_head compacted status reseal leadership confirmed is_ready transfer_leadership transfer_leadership_to
        add_member promote_member move_member remove_member replace_member dismissed metrics close halt confirm]
    quorate_raft_store::StoreStatus { member name zone cluster_id leader term applied_index revision compacted members
        ready fenced sealing feature_level } []
    quorate_raft_store::Tally { delivered stopped doubled } []
    quorate_raft_store::Timers { heartbeat election_min election_max commit_deadline read_deadline compact_every
        keep_history keep_revisions expire_every scrub_every } [paced]
    quorate_raft_store::Transaction { compares then numbering } []
    quorate_raft_store::WatchRange { start end } [contains]
    quorate_raft_store::Watcher {} [next progress is_at_head]
    quorate_raft_store::backup::Archive { directory retention } []
    quorate_raft_store::backup::Landing {} [begin write finish]
    quorate_raft_store::backup::Replay { directory until } []
    quorate_raft_store::backup::Restore { snapshot data_dir disk name members bump_revision replay } []
    quorate_raft_store::backup::Restored { from as_of revision } []
    quorate_raft_store::backup::Schedule { directory every keep } []
    quorate_raft_store::backup::Snapshot {} [next]
    quorate_raft_store::backup::Summary { revision keys bytes hash version cluster_id taken_at etcd_only } []
    quorate_raft_store::etcd::Etcd {} [max_body_bytes too_long answer new of_client routes capable]
    quorate_raft_store::etcd::Options { max_request_bytes max_txn_ops watch_progress_notify_interval auth_token_ttl
        shares_history strict_reconfig_check } []
    quorate_raft_store::etcd::Unary {} [at]
}
