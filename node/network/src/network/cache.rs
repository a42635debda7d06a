//! Keeps what the watches have delivered in a file, for an agent that restarts while the API is unreachable.
//!
//! A stale file would roll the kernel's rules back, which is worse than having none. So a change deletes the file at once,
//! and it is written again when changes pause, as they do in every outage, or when the agent exits.
//!
//! It is a cache, not a stored format: a file of another version or node is discarded. So is one of another boot,
//! unless the node has static pods. Such a node also sets a stale file aside rather than deleting it: after a power failure the
//! kernel has no rules to roll back.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use quorate_env::durable::{self, Access};
use quorate_env::{Clock, Scope, blocking};
use quorate_reflector::Event;
use serde::de::IgnoredAny;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::member_feed::Item;
use super::settings::Settings;
use super::watch::Object;
use crate::events::{Level, Recorder, node_reference};

const VERSION: u32 = 1;
const SERVICES_FILE: &str = "services.cache";
const POLICIES_FILE: &str = "policies.cache";
const PROBES_FILE: &str = "probes.cache";
const STALE_EXTENSION: &str = "stale";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// How long a starting agent waits for the API before it uses the cache.
const API_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause in changes after which the file is written. It grows with the time that the last write took.
const QUIET_MIN: Duration = Duration::from_millis(250);
const QUIET_MAX: Duration = Duration::from_secs(5);
const QUIET_PER_WRITE_TIME: u32 = 50;

/// The JSON text of each object, by its key.
pub(super) type List = BTreeMap<String, String>;
type Lists = BTreeMap<String, List>;

/// The caches of a node. Each has its own file, since they change at different times.
pub(super) struct Caches {
    pub(super) services: Cache,
    pub(super) policies: Option<Cache>,
    pub(super) probes: Cache,
}

impl Caches {
    pub(super) async fn open(config: &Settings, events: &Recorder, clock: &Clock, scope: &Scope) -> Self {
        let open = |name| Cache::open(name, config, events, clock, scope);
        if config.without.policy {
            remove(&config.state_dir.join(POLICIES_FILE)).await;
        }

        Self {
            services: open(SERVICES_FILE).await,
            policies: if config.without.policy { None } else { Some(open(POLICIES_FILE).await) },
            probes: open(PROBES_FILE).await,
        }
    }

    /// For a node whose rules are removed: it may return much later.
    pub(super) async fn discard(state_dir: &Path) {
        for name in [SERVICES_FILE, POLICIES_FILE, PROBES_FILE] {
            remove(&state_dir.join(name)).await;
        }
    }

    /// Keeps the files valid after this agent has bound the CNI socket.
    pub(super) async fn confirm(&self) {
        let all = [&self.services, &self.probes].into_iter().chain(&self.policies);
        let files: Vec<CacheFile> = all.map(|cache| cache.0.file.clone()).collect();

        blocking(move || files.iter().for_each(CacheFile::confirm)).await;
    }
}

async fn remove(path: &Path) {
    for file in [&path.with_extension(STALE_EXTENSION), path] {
        let _absent = tokio::fs::remove_file(file).await;
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Cache(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    file: CacheFile,
    state: Mutex<State>,
    changes: watch::Sender<()>,
    synced: CancellationToken,
    replay_at: Instant,
    clock: Clock,
}

#[derive(Debug)]
struct State {
    lists: Lists,
    /// The API has answered, so nothing is replayed: new policies must not meet the pods that old ones selected.
    is_live: bool,
    /// The lists that this agent has received from the API.
    received: BTreeSet<String>,
}

impl Cache {
    async fn open(name: &str, config: &Settings, events: &Recorder, clock: &Clock, scope: &Scope) -> Self {
        let boot = tokio::fs::read_to_string(BOOT_ID).await.unwrap_or_default();
        let file = CacheFile {
            path: config.state_dir.join(name),
            header: format!("{VERSION} {} {}\n", boot.trim(), config.node),
            accepts_any_boot: config.has_static_pods,
            cni_socket: config.cni.socket.clone(),
        };

        let reader = file.clone();
        let lists = blocking(move || reader.load()).await.unwrap_or_else(|error| {
            let message = format!(
                "cannot read {} ({error}); the rules in the kernel stay in force until the API answers",
                file.path.display()
            );
            tracing::warn!("{message}");
            events.record(node_reference(&config.node), Level::Warning, "UnreadableNetworkCache", message);
            Lists::new()
        });

        let cache = Self::new(file, lists, clock);
        scope.spawn("network-cache", cache.clone().keep_saved(cache.0.changes.subscribe(), scope.clone()));
        cache
    }

    fn new(file: CacheFile, lists: Lists, clock: &Clock) -> Self {
        Self(Arc::new(Shared {
            file,
            state: Mutex::new(State { lists, is_live: false, received: BTreeSet::new() }),
            synced: CancellationToken::new(),
            changes: watch::Sender::new(()),
            replay_at: clock.now() + API_TIMEOUT,
            clock: clock.clone(),
        }))
    }

    pub(super) fn get(&self, name: &str) -> Option<List> {
        self.0.state.lock().lists.get(name).cloned()
    }

    pub(super) fn set(&self, name: &str, list: List) {
        let mut state = self.0.state.lock();
        if state.lists.get(name) != Some(&list) {
            state.lists.insert(name.to_owned(), list);
            self.0.changes.send_replace(());
        }
    }

    /// For a list that is no longer watched.
    pub(super) fn forget(&self, name: &str) {
        if self.0.state.lock().lists.remove(name).is_some() {
            self.0.changes.send_replace(());
        }
    }

    /// Records `live`, whose sources have these `names`. If the API does not answer in time, the cached lists come first.
    pub(super) fn wrap(&self, names: Vec<&'static str>, live: BoxStream<'static, Item>) -> BoxStream<'static, Item> {
        let recorder = self.clone();
        let mut sources: Vec<_> = names.iter().map(|name| (*name, List::new())).collect();
        let mut live = live.inspect(move |item| {
            if let Item::Event(index, event) = item {
                let source = &mut sources[*index];
                recorder.record(source.0, &mut source.1, event);
            }
        });

        let cache = self.clone();
        let start = async move {
            let mut early = Vec::new();
            while !cache.is_live() {
                tokio::select! {
                    Some(item) = live.next() => early.push(item),
                    () = cache.0.clock.sleep_until(cache.0.replay_at) => break,
                }
            }
            stream::iter(early).chain(cache.replay(&names)).chain(live)
        };
        stream::once(start).flatten().boxed()
    }

    /// For the reader of a stream of `count` sources, after it has passed a complete list on.
    pub(super) fn note_delivery(&self, count: usize) {
        if self.0.state.lock().received.len() == count {
            self.0.synced.cancel();
        }
    }

    /// Resolves when the API's lists have replaced any cached ones.
    pub(super) async fn synced(&self) {
        self.0.synced.cancelled().await;
    }

    fn is_live(&self) -> bool {
        self.0.state.lock().is_live
    }

    fn replay(&self, names: &[&str]) -> BoxStream<'static, Item> {
        let lists: Option<Vec<List>> =
            if self.is_live() { None } else { names.iter().map(|name| self.get(name)).collect() };
        let Some(lists) = lists else { return stream::empty().boxed() };
        tracing::info!(?names, "the API has not answered; the network starts from its last known state");

        let items = lists.into_iter().enumerate().flat_map(|(index, list)| {
            let objects = list.into_values().filter_map(|text| serde_json::from_str(&text).ok());
            let events = [Event::Init].into_iter().chain(objects.map(Event::InitApply)).chain([Event::InitDone]);
            events.map(move |event| Item::Event(index, event))
        });
        stream::iter(items).boxed()
    }

    /// `partial` is the list that is being read.
    fn record(&self, name: &str, partial: &mut List, event: &Event<Object>) {
        let key = |object: &Object| format!("{}/{}", object.namespace(), object.name());
        let change = |edit: &dyn Fn(&mut List) -> Option<String>| {
            if let Some(list) = self.0.state.lock().lists.get_mut(name) {
                edit(list);
                self.0.changes.send_replace(());
            }
        };

        match event {
            // It precedes every attempt to list, so it is no answer.
            Event::Init => return partial.clear(),
            Event::InitApply(object) => drop(partial.insert(key(object), object.value.to_string())),
            Event::InitDone => {
                self.set(name, std::mem::take(partial));
                self.0.state.lock().received.insert(name.to_owned());
            }
            Event::Apply(object) => change(&|list| list.insert(key(object), object.value.to_string())),
            Event::Delete(object) => change(&|list| list.remove(&key(object))),
        }
        self.0.state.lock().is_live = true;
    }

    async fn keep_saved(self, mut changes: watch::Receiver<()>, scope: Scope) {
        let clock = &self.0.clock;
        let mut quiet = QUIET_MIN;
        let mut is_failing = false;

        loop {
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = scope.cancelled() => return,
            }
            self.0.file.invalidate().await;

            let pause = async { while clock.timeout(quiet, changes.changed()).await.is_ok() {} };
            scope.token().run_until_cancelled(pause).await;

            let began = clock.now();
            let cache = self.clone();
            let saved = blocking(move || cache.save()).await;
            quiet = ((clock.now() - began) * QUIET_PER_WRITE_TIME).clamp(QUIET_MIN, QUIET_MAX);

            if let Some(error) = saved.as_ref().err().filter(|_| !is_failing) {
                let path = self.0.file.path.display();
                tracing::warn!(%error, %path, "cannot write the network's cache; a restarted agent would wait for the API");
            }
            is_failing = saved.is_err();
            if is_failing && !scope.is_cancelled() {
                quiet = QUIET_MAX;
                changes.mark_changed();
            }
        }
    }

    fn save(&self) -> io::Result<()> {
        let lists = self.0.state.lock().lists.clone();
        self.0.file.write(&serde_json::to_vec(&lists)?)
    }
}

#[derive(Debug, Clone)]
struct CacheFile {
    path: PathBuf,
    /// The first line: version, boot and node.
    header: String,
    accepts_any_boot: bool,
    /// An agent with its own pod network binds it at its start. If it is newer than the file, an agent that
    /// kept no cache has run in between.
    cni_socket: PathBuf,
}

impl CacheFile {
    fn stale_path(&self) -> PathBuf {
        self.path.with_extension(STALE_EXTENSION)
    }

    fn write(&self, body: &[u8]) -> io::Result<()> {
        let write = if self.accepts_any_boot { durable::write } else { durable::write_unsynced };
        write(&self.path, &[self.header.as_bytes(), body].concat(), Access::Private)?;

        let _absent = std::fs::remove_file(self.stale_path());
        Ok(())
    }

    /// If this fails, so does the next write, which is logged.
    async fn invalidate(&self) {
        if !self.accepts_any_boot || tokio::fs::rename(&self.path, self.stale_path()).await.is_err() {
            let _absent = tokio::fs::remove_file(&self.path).await;
        }
    }

    fn load(&self) -> io::Result<Lists> {
        let is_stale = !self.path.try_exists()?;
        let path = if is_stale { self.stale_path() } else { self.path.clone() };
        let content = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Lists::new()),
            content => content?,
        };

        let has_rebooted = !content.starts_with(self.header.as_bytes());
        let is_current = modified(&path) >= modified(&self.cni_socket) && (has_rebooted || !is_stale);
        let Some(body) = self.strip_header(&content).filter(|_| is_current) else {
            return std::fs::remove_file(&path).map(|()| Lists::new());
        };

        // With the old header, the next agent of this boot would accept the file even when it has become stale.
        if has_rebooted && self.write(body).is_err() {
            std::fs::remove_file(&path)?;
        }

        // All or nothing: a policy that was skipped would open its pods.
        let lists: Lists = serde_json::from_slice(body)?;
        for text in lists.values().flat_map(List::values) {
            serde_json::from_str::<IgnoredAny>(text)?;
        }
        Ok(lists)
    }

    fn strip_header<'a>(&self, content: &'a [u8]) -> Option<&'a [u8]> {
        let (header, body) = content.split_at_checked(self.header.len())?;
        let mut words: Vec<&str> = std::str::from_utf8(header).ok()?.split(' ').collect();
        if self.accepts_any_boot {
            *words.get_mut(1)? = self.header.split(' ').nth(1)?;
        }

        (words.join(" ") == self.header).then_some(body)
    }

    fn confirm(&self) {
        if let Some(bound) = modified(&self.cni_socket) {
            let _absent = std::fs::File::open(&self.path).and_then(|file| file.set_modified(bound));
        }
    }
}

fn modified(path: &Path) -> Option<std::time::SystemTime> {
    path.metadata().ok()?.modified().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn file(directory: &Path) -> CacheFile {
        CacheFile {
            path: directory.join("cache"),
            header: "1 boot n1\n".into(),
            accepts_any_boot: false,
            cni_socket: directory.join("socket"),
        }
    }

    fn object(name: &str) -> Object {
        json!({"metadata": {"name": name}}).into()
    }

    /// Runs an agent whose watch delivers `events`, and returns the names in the first list that it sees.
    async fn run(file: &CacheFile, events: Vec<Event<Object>>) -> Vec<String> {
        let cache = Cache::new(file.clone(), file.load().unwrap(), &Clock::real());
        let live = stream::iter(events).map(|event| Item::Event(0, event)).boxed();
        let items: Vec<Item> = cache.wrap(vec!["services"], live).collect().await;
        cache.save().unwrap();

        let first = items.iter().take_while(|item| !matches!(item, Item::Event(_, Event::InitDone)));
        let names = first.filter_map(|item| match item {
            Item::Event(_, Event::InitApply(object)) => Some(object.name().to_owned()),
            _ => None,
        });
        names.collect()
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_complete_state_is_replayed_only_while_the_api_is_silent() {
        let directory = tempfile::tempdir().unwrap();
        let file = file(directory.path());
        let list = |name| vec![Event::Init, Event::InitApply(object(name)), Event::InitDone];

        let changes = vec![Event::Apply(object("b")), Event::Delete(object("a"))];
        let interrupted = vec![Event::Init, Event::InitApply(object("c"))];
        assert_eq!(run(&file, [list("a"), changes, interrupted].concat()).await, ["a"]);

        assert_eq!(run(&file, vec![Event::Init]).await, ["b"]);
        assert_eq!(run(&file, list("d")).await, ["d"]);
    }

    #[test]
    fn only_a_node_with_static_pods_reads_the_file_of_an_earlier_boot() {
        let accepted = |accepts_any_boot| {
            let file = CacheFile { accepts_any_boot, ..file(Path::new("")) };
            ["1 last n1\n", "2 last n1\n", "1 last n2\n"].map(|header| file.strip_header(header.as_bytes()).is_some())
        };

        assert_eq!([accepted(true), accepted(false)], [[true, false, false], [false; 3]]);
    }

    #[tokio::test]
    async fn a_stale_file_serves_only_the_first_agent_after_a_power_failure() {
        let directory = tempfile::tempdir().unwrap();
        let before = CacheFile { accepts_any_boot: true, ..file(directory.path()) };
        let after = CacheFile { header: "1 next n1\n".into(), ..before.clone() };

        before.write(br#"{"services": {}}"#).unwrap();
        before.invalidate().await;
        assert_eq!(after.load().unwrap().len(), 1);

        after.invalidate().await;
        assert!(after.load().unwrap().is_empty(), "the kernel has newer rules");
    }

    #[test]
    fn a_foreign_or_outdated_file_is_discarded_and_a_damaged_one_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let file = file(directory.path());
        let load = |header: &str, object: &str| {
            std::fs::write(&file.path, format!("{header}\n{}", json!({"services": {"/a": object}}))).unwrap();
            file.load().ok().map(|lists| lists.len())
        };

        assert_eq!(load("2 boot n1", "{}"), Some(0));
        assert_eq!(load("1 earlier n1", "{}"), Some(0));
        assert_eq!(load("1 boot n1", "{"), None);
        assert_eq!(load("1 boot n1", "{}"), Some(1));

        let later = modified(&file.path).unwrap() + Duration::from_hours(1);
        std::fs::File::create(&file.cni_socket).unwrap().set_modified(later).unwrap();
        file.confirm();
        assert_eq!(file.load().unwrap().len(), 1);
        assert_eq!(load("1 boot n1", "{}"), Some(0), "another agent has started since");
    }
}
