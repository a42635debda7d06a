//! A member's store, made from a snapshot of etcd.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use ipnet::IpNet;
use jiff::Timestamp;
use quorate_api::object::Object;
use quorate_apiserver::founding;
use quorate_apiserver_encryption::{self as encryption, Keyring};
use quorate_apiserver_registry::guard::GuardRequest;
use quorate_apiserver_registry::settings::Settings;
use quorate_apiserver_registry::{Registry, Row};
use quorate_apiserver_storage::{Storage, key};
use quorate_env::{Env, Scope};
use quorate_raft_store::backup::{self, Import};
use quorate_raft_store::etcd::proto::mvccpb;
use quorate_raft_store::{Config, KeyValue, Op, Revision, Sealing, Store};
use serde_json::Value;
use tokio::runtime::Runtime;

use super::decrypt::Keys;
use super::etcd_snapshot::EtcdSnapshot;
use super::registry::{self, Converted, PREFIX};

/// Unconvertible keys that are named; the others are counted.
const MAX_NAMED: usize = 20;

/// The command that will serve the imported store.
#[derive(Clone, Copy, Debug)]
pub enum Target {
    Server,
    Store,
}

#[derive(Debug)]
pub struct Options {
    /// Required if the snapshot holds a Kubernetes cluster.
    pub target: Option<Target>,
    /// The member's data directory, where the keyring keeps its files.
    pub data_dir: PathBuf,
    /// Decrypts kube-apiserver's values, and encrypts the new store.
    pub encryption_provider_config: Option<PathBuf>,
    pub skip_hash_check: bool,
    pub drop_auth: bool,
    pub skip_unconvertible: bool,
}

/// Returns what to print.
pub fn run(wanted: &backup::Restore, options: &Options, env: &Env) -> anyhow::Result<String> {
    ensure!(wanted.replay.is_none(), "--archive cannot follow a snapshot of etcd");
    let path = std::fs::canonicalize(&wanted.snapshot)?;
    ensure!(
        !(path.ends_with("snap/db") && path.ancestors().nth(2).is_some_and(|member| member.join("wal").is_dir())),
        "{} is in etcd's data directory, and lacks the writes that are only in its WAL: start etcd and run `etcdctl snapshot \
         save`, or stop it cleanly and restore a copy of the file",
        wanted.snapshot.display()
    );
    let snapshot = EtcdSnapshot::open(&wanted.snapshot, !options.skip_hash_check)?;
    ensure!(
        !snapshot.has_auth || options.drop_auth,
        "this etcd has authentication enabled, and its password hashes cannot be carried over: pass --drop-auth, and \
         create its users and roles again before clients can reach the store"
    );
    let (restored, notes) = match target(options, &snapshot)? {
        Target::Server => for_server(wanted, options, &snapshot, env)?,
        Target::Store => {
            ensure!(
                options.encryption_provider_config.is_none() && !options.skip_unconvertible,
                "a restore for `quorate store` converts nothing: leave out --encryption-provider-config and --skip-unconvertible"
            );
            let revision = Revision(snapshot.revision);
            let restored = backup::import(wanted, revision, &Sealing::default(), &env.random, &mut |import| {
                for (id, seconds) in &snapshot.leases {
                    import.etcd_lease(*id, *seconds)?;
                }
                snapshot.keys(&mut |kv| keep(import, &snapshot, kv))
            })?;
            (
                restored,
                format!("{} keys and {} leases, for `quorate store`\n", snapshot.live.len(), snapshot.leases.len()),
            )
        }
    };
    let (name, from, revision) = (&wanted.name, restored.from, restored.revision);
    Ok(format!("member {name} has all up to etcd's revision {from}, and goes on at revision {revision}\n{notes}"))
}

fn target(options: &Options, snapshot: &EtcdSnapshot) -> anyhow::Result<Target> {
    let is_kubernetes = snapshot.live.contains_key(format!("{PREFIX}namespaces/default").as_bytes());
    match options.target {
        Some(Target::Server) if !is_kubernetes => bail!("--for server: the snapshot has no cluster under {PREFIX}"),
        Some(target) => Ok(target),
        None if is_kubernetes => bail!(
            "the snapshot holds a Kubernetes cluster: pass `--for server` to convert it for `quorate server`, or \
             `--for store` to keep kube-apiserver on `quorate store`"
        ),
        None => Ok(Target::Store),
    }
}

/// As etcd does, a key whose lease is gone stays.
fn keep(import: &mut Import<'_>, snapshot: &EtcdSnapshot, mut kv: mvccpb::KeyValue) -> anyhow::Result<()> {
    if !snapshot.leases.contains_key(&kv.lease) {
        kv.lease = 0;
    }
    Ok(import.etcd_key(&kv)?)
}

fn for_server(
    wanted: &backup::Restore,
    options: &Options,
    snapshot: &EtcdSnapshot,
    env: &Env,
) -> anyhow::Result<(backup::Restored, String)> {
    let config = options.encryption_provider_config.clone();
    let keys = config.as_deref().map(Keys::read).transpose()?.unwrap_or_default();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let settings = encryption::Settings { provider_config: config, ..encryption::Settings::default() };
    let sealing = runtime.block_on(Keyring::open(settings, &options.data_dir, env))?.sealing;
    let empty = runtime
        .block_on(async { Store::open(Config::in_memory("import"), env.clone(), Scope::root("import")).await })?;
    let revision = Revision(snapshot.revision);
    let mut converter =
        Converter { runtime, empty: Storage::new(empty), env, revision, counters: BTreeMap::new(), range: None };
    let rows = Registry::built_in(quorate_api::resource::table(), true);
    let (mut objects, mut others, mut skipped) = (0, 0, Vec::new());
    let restored = backup::import(wanted, revision, &sealing, &env.random, &mut |import| {
        snapshot.keys(&mut |kv| {
            let name = String::from_utf8_lossy(&kv.key).into_owned();
            match name.strip_prefix(PREFIX) {
                None if name == "compact_rev_key" => {}
                None => {
                    others += 1;
                    if let Some(seconds) = snapshot.leases.get(&kv.lease) {
                        import.etcd_lease(kv.lease, *seconds)?;
                    }
                    keep(import, snapshot, kv)?;
                }
                Some(path) if registry::is_bookkeeping(path) => {}
                Some(path) => {
                    match registry::convert(&rows, path, &keys.open(&kv.key, &kv.value).context(name.clone())?) {
                        Ok(converted) => {
                            objects += 1;
                            converter.add(import, &kv, converted).context(name)?;
                        }
                        Err(why) => skipped.push(format!("  {name}: {why:#}\n")),
                    }
                }
            }
            Ok(())
        })?;
        ensure!(
            skipped.is_empty() || options.skip_unconvertible,
            "{} keys cannot be converted:\n{}delete or migrate them in the old cluster, or pass --skip-unconvertible",
            skipped.len(),
            skipped[..skipped.len().min(MAX_NAMED)].concat()
        );
        converter.counters.iter().try_for_each(|((key, name), value)| anyhow::Ok(import.counter(key, name, *value)?))
    })?;
    let range = converter.range.as_deref().unwrap_or("set to the old --service-cluster-ip-range");
    let notes = format!(
        "{objects} objects converted, {others} other keys kept for --etcd-listen, {} left out\n{}\
         start `quorate server` with the old CA in its PKI directory, the old --cluster-cidr, and --service-cidr {range}\n",
        skipped.len(),
        skipped.concat()
    );
    Ok((restored, notes))
}

/// Writes objects together with what their creation here would have written: allocations and counters.
struct Converter<'a> {
    /// Guards run against it: every claim is free, since the old cluster has settled them.
    empty: Storage,
    runtime: Runtime,
    env: &'a Env,
    revision: Revision,
    counters: BTreeMap<(Vec<u8>, String), i64>,
    /// The Services' ranges, as `--service-cidr` takes them.
    range: Option<String>,
}

fn texts<'a>(object: &'a Object, pointer: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    object.get(pointer).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

/// From the object's own times, so that every member computes the same.
fn expiry_ms(object: &Object, seconds: u32) -> Option<u64> {
    let times = ["/metadata/creationTimestamp", "/lastTimestamp", "/series/lastObservedTime"];
    let last = times.into_iter().filter_map(|at| object.get(at)?.as_str()?.parse::<Timestamp>().ok()).max()?;
    u64::try_from(last.as_millisecond() + i64::from(seconds) * 1000).ok()
}

impl Converter<'_> {
    fn add(&mut self, import: &mut Import<'_>, kv: &mvccpb::KeyValue, converted: Converted) -> anyhow::Result<()> {
        let Converted { row, mut object, key, record } = converted;
        let stored = KeyValue {
            key: key.into(),
            value: record.into(),
            create_revision: Revision(kv.create_revision.try_into()?),
            mod_revision: Revision(kv.mod_revision.try_into()?),
            version: kv.version.try_into()?,
        };
        let ttl = row.as_ref().and_then(|row| row.strategy.ttl_seconds);
        import.key(stored, ttl.and_then(|seconds| expiry_ms(&object, seconds)))?;
        let Some(row) = row else { return Ok(()) };
        let mut ops = self.guards(&row, &mut object)?;
        if row.is("networking.k8s.io", "servicecidrs") && object.name() == "kubernetes" {
            let ranges: Vec<&str> = texts(&object, "/spec/cidrs").collect();
            let (key, value) = founding::service_range_record(ranges.first().context("it has no range")?.parse()?);
            ops.push(Op::Put { key, value, ttl: None });
            self.range = Some(ranges.join(","));
        }
        let internal = key::internal("", "");
        for op in ops {
            match op {
                // Objects that guards write beside their claims, IPAddresses, come from the snapshot or from the leader.
                Op::Put { key, value, .. } if key.starts_with(&internal[..internal.len() - 1]) => {
                    let (create_revision, mod_revision) = (self.revision, self.revision);
                    import.key(KeyValue { key, value, create_revision, mod_revision, version: 1 }, None)?;
                }
                Op::Add { key, deltas } => {
                    for delta in deltas {
                        *self.counters.entry((key.to_vec(), delta.name)).or_default() += delta.by;
                    }
                }
                Op::Put { .. } | Op::Delete { .. } => {}
            }
        }
        Ok(())
    }

    fn guards(&self, row: &Row, object: &mut Object) -> anyhow::Result<Vec<Op>> {
        // A node without a pod range would be given one.
        let is_unranged = row.is("", "nodes") && object.get("/spec/podCIDR").is_none();
        let Some(guards) = row.strategy.guards.filter(|_| !is_unranged) else { return Ok(Vec::new()) };
        let ipv6 = texts(object, "/spec/clusterIPs").filter_map(|ip| ip.parse::<IpAddr>().ok()).find(IpAddr::is_ipv6);
        let cluster = Settings {
            service_cidr: IpNet::default(),
            secondary_service_cidr: ipv6.map(|ip| IpNet::new_assert(ip, 64).trunc()),
            ..Settings::default()
        };
        let (storage, env) = (&self.empty, self.env);
        let request = GuardRequest { storage, env, cluster: &cluster, new: Some(object), old: None, dry_run: false };
        Ok(self.runtime.block_on(guards(request))?.ops)
    }
}
