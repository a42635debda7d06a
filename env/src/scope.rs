//! Tasks with an owner: a scope cancels and joins what was spawned in it.

use std::collections::BTreeMap;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::contain::{self, PANICS};
use crate::{Backoff, Clock, Env, Pause};

/// Between a failure of a supervised part and its next start; it grows while the part goes on failing.
const RESTART_FIRST: Duration = Duration::from_millis(100);
const RESTART_MAX: Duration = Duration::from_secs(30);
/// How long the tasks of a failed part may take to end.
const RESTART_CLOSE_LIMIT: Duration = Duration::from_secs(5);

static RESTARTS: AtomicU64 = AtomicU64::new(0);

/// How many panics this process has caught, in tasks or by [`contain`]; a figure for its metrics.
pub fn panics() -> u64 {
    PANICS.load(Ordering::Relaxed)
}

/// How often a supervised part of this process has failed. No [`Scope::failed`] above the part shows it.
pub fn restarts() -> u64 {
    RESTARTS.load(Ordering::Relaxed)
}

/// Boxed at once, so that what surrounds a task is compiled once and not for each.
type Task = BoxFuture<'static, ()>;

/// Owns tasks and child scopes. Clones share the ownership; [`Scope::close`] ends all of them.
#[derive(Clone, Debug)]
pub struct Scope(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    name: String,
    token: CancellationToken,
    /// Shared with what is above and below; [`Scope::part`] draws the line.
    failure: Arc<Failure>,
    tracker: TaskTracker,
    running: Mutex<BTreeMap<u64, String>>,
    next_id: AtomicU64,
    /// A child that is gone had nothing left to end.
    children: Mutex<Vec<Weak<Inner>>>,
}

/// The first failure of a part.
#[derive(Debug, Default)]
struct Failure {
    happened: CancellationToken,
    what: OnceLock<String>,
}

/// Removes the task's name when it ends, also by panic or by being dropped.
struct Registration {
    scope: Scope,
    id: u64,
}

impl Drop for Registration {
    fn drop(&mut self) {
        lock(&self.scope.0.running).remove(&self.id);
    }
}

impl Registration {
    fn name(&self) -> String {
        lock(&self.scope.0.running).get(&self.id).cloned().unwrap_or_default()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Scope {
    pub fn root(name: &str) -> Self {
        Self::new(name.to_owned(), CancellationToken::new(), Arc::default())
    }

    fn new(name: String, token: CancellationToken, failure: Arc<Failure>) -> Self {
        Self(Arc::new(Inner {
            name,
            token,
            failure,
            tracker: TaskTracker::new(),
            running: Mutex::default(),
            next_id: AtomicU64::new(0),
            children: Mutex::default(),
        }))
    }

    /// A scope that ends with this one, and may end earlier.
    pub fn child(&self, name: &str) -> Self {
        self.descendant(name, Arc::clone(&self.0.failure))
    }

    /// A child whose failure is its own: whoever made it awaits [`Scope::failed`] and decides what follows.
    pub fn part(&self, name: &str) -> Self {
        self.descendant(name, Arc::default())
    }

    /// Lets `start` spawn its tasks in a part of their own. After each failure of that part, ends its tasks and calls `start`
    /// with a new one.
    pub fn supervise(&self, name: &'static str, env: &Env, start: impl FnMut(&Scope) + Send + 'static) {
        self.supervise_from(self.part(name), name, env, Box::new(start));
    }

    /// As [`Scope::supervise`], but the first start joins the tasks that `part` has already.
    pub fn supervise_from(
        &self,
        mut part: Scope,
        name: &'static str,
        env: &Env,
        mut start: Box<dyn FnMut(&Scope) + Send>,
    ) {
        let mut start = move |part: &Scope| {
            if contain::contain(name, &(), || start(part)).is_err() {
                part.fail(format!("{} has panicked at its start", part.name()));
            }
        };
        start(&part);

        let (scope, clock) = (self.clone(), env.clock.clone());
        let mut backoff = Backoff::new(RESTART_FIRST, RESTART_MAX, env.random.clone());
        self.spawn_until_cancelled(&format!("supervise-{name}"), async move {
            loop {
                let failure = part.failed().await;
                RESTARTS.fetch_add(1, Ordering::Relaxed);
                let unfinished = part.close(RESTART_CLOSE_LIMIT).await;
                tracing::error!(component = name, failure, ?unfinished, "a component has failed; restarting it");

                clock.sleep(backoff.next_delay()).await;
                part = scope.part(name);
                start(&part);
            }
        });
    }

    fn descendant(&self, name: &str, failure: Arc<Failure>) -> Self {
        let child = Self::new(format!("{}/{name}", self.0.name), self.0.token.child_token(), failure);
        let mut children = lock(&self.0.children);
        // Only before the list grows, so that a child costs the same however many there are.
        if children.len() == children.capacity() {
            children.retain(|child| child.strong_count() > 0);
            let alive = children.len();
            children.reserve(alive);
        }
        children.push(Arc::downgrade(&child.0));
        child
    }

    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Run `future` as a task of this scope. It must end by itself soon after [`Scope::cancelled`] resolves: it is
    /// never dropped, and [`Scope::close`] names it if it takes too long. A panic ends the task alone; it is logged,
    /// counted by [`panics`], and told by [`Scope::failed`].
    pub fn spawn(&self, name: &str, future: impl Future<Output = ()> + Send + 'static) {
        self.run(name, Box::pin(future));
    }

    /// As [`Scope::spawn`], but the future is dropped at its next await point once the scope is cancelled.
    pub fn spawn_until_cancelled(&self, name: &str, future: impl Future<Output = ()> + Send + 'static) {
        self.run(name, self.until_cancelled(Box::pin(future)));
    }

    /// As [`Scope::spawn`], for a task that is to last: that it ends before the scope does is a failure.
    pub fn spawn_lasting(&self, name: &str, future: impl Future<Output = ()> + Send + 'static) {
        self.run(name, self.lasting(name, Box::pin(future)));
    }

    /// Both: as [`Scope::spawn_lasting`], and dropped at its next await point once the scope is cancelled.
    pub fn spawn_lasting_until_cancelled(&self, name: &str, future: impl Future<Output = ()> + Send + 'static) {
        self.run(name, self.lasting(name, self.until_cancelled(Box::pin(future))));
    }

    #[expect(clippy::disallowed_methods, reason = "this is the owner that the ban points to")]
    fn run(&self, name: &str, task: Task) {
        let registration = self.register(name);
        let task = self.0.tracker.track_future(async move {
            if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
                let (task, panic) = (registration.name(), contain::count(&*panic));
                tracing::error!(task, panic, "a task panicked");
                registration.scope.fail(format!("{task} has panicked: {panic}"));
            }
            drop(registration);
        });
        match Pause::current() {
            Some(pause) => tokio::spawn(pause.cover(task)),
            None => tokio::spawn(task),
        };
    }

    fn until_cancelled(&self, task: Task) -> Task {
        let token = self.token();
        Box::pin(async move {
            tokio::select! {
                () = token.cancelled() => {}
                () = task => {}
            }
        })
    }

    fn lasting(&self, name: &str, task: Task) -> Task {
        let (scope, full) = (self.clone(), format!("{}/{name}", self.0.name));
        Box::pin(async move {
            task.await;
            if !scope.is_cancelled() {
                tracing::error!(task = full, "a long-running task exited unexpectedly");
                scope.fail(format!("{full} exited unexpectedly"));
            }
        })
    }

    fn register(&self, name: &str) -> Registration {
        let id = self.0.next_id.fetch_add(1, Ordering::Relaxed);
        lock(&self.0.running).insert(id, format!("{}/{name}", self.0.name));
        Registration { scope: self.clone(), id }
    }

    /// Resolves when the scope has been asked to end.
    pub async fn cancelled(&self) {
        self.0.token.cancelled().await;
    }

    /// Resolves when a task of this scope's part has panicked or has ended that was to last; says which, and how.
    pub async fn failed(&self) -> String {
        self.0.failure.happened.cancelled().await;
        self.0.failure.what.get().cloned().unwrap_or_default()
    }

    /// Only the first failure is kept: others may follow from it.
    fn fail(&self, what: String) {
        self.0.failure.what.get_or_init(|| what);
        self.0.failure.happened.cancel();
    }

    pub fn is_cancelled(&self) -> bool {
        self.0.token.is_cancelled()
    }

    pub fn token(&self) -> CancellationToken {
        self.0.token.clone()
    }

    /// Ask all tasks to end, without waiting.
    pub fn cancel(&self) {
        self.0.token.cancel();
    }

    /// Cancel, then wait up to `deadline` for every task here and below. Returns the names of those that did not end.
    pub async fn close(&self, deadline: Duration) -> Vec<String> {
        self.cancel();
        let all = self.family();
        let joined = async {
            for scope in &all {
                scope.0.tracker.close();
                scope.0.tracker.wait().await;
            }
        };
        // No clock is asked for the time of day, so any will do; under simulation both are tokio's paused time.
        if Clock::real().timeout(deadline, joined).await.is_ok() {
            return Vec::new();
        }
        all.iter().flat_map(|scope| lock(&scope.0.running).values().cloned().collect::<Vec<_>>()).collect()
    }

    /// This scope and all below it.
    fn family(&self) -> Vec<Scope> {
        let children: Vec<Scope> = lock(&self.0.children).iter().filter_map(Weak::upgrade).map(Self).collect();
        std::iter::once(self.clone()).chain(children.iter().flat_map(Self::family)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn close_joins_children() {
        let root = Scope::root("root");
        let child = root.child("part");
        let waiting = child.clone();
        child.spawn("waits", async move { waiting.cancelled().await });
        child.spawn_until_cancelled("forever", std::future::pending());
        assert_eq!(root.close(Duration::from_secs(5)).await, Vec::<String>::new());
        assert!(child.is_cancelled());
    }

    #[tokio::test]
    async fn a_panic_ends_its_task_alone_and_is_counted() {
        let root = Scope::root("root");
        let before = panics();
        root.spawn("broken", async { panic!("as this test wants") });
        assert_eq!(root.close(Duration::from_secs(5)).await, Vec::<String>::new());
        assert!(panics() > before);
    }

    #[tokio::test]
    async fn a_failure_is_told_to_the_whole_part_and_not_beyond() {
        let root = Scope::root("root");
        let part = root.part("part");
        part.child("below").spawn("broken", async { panic!("as this test wants") });
        assert_eq!(part.failed().await, "root/part/below/broken has panicked: as this test wants");
        assert!(!root.0.failure.happened.is_cancelled());
        assert!(!part.is_cancelled(), "what follows is the owner's decision");
    }

    #[tokio::test]
    async fn a_lasting_task_fails_by_its_end_but_not_by_the_scopes() {
        let root = Scope::root("root");
        let (short, long) = (root.part("short"), root.part("long"));
        short.spawn_lasting("ends", async {});
        assert_eq!(short.failed().await, "root/short/ends exited unexpectedly");
        let waiting = long.clone();
        long.spawn_lasting("waits", async move { waiting.cancelled().await });
        long.spawn_lasting_until_cancelled("forever", std::future::pending());
        assert_eq!(root.close(Duration::from_secs(5)).await, Vec::<String>::new());
        assert!(!long.0.failure.happened.is_cancelled());
    }

    #[tokio::test(start_paused = true)]
    async fn a_supervised_part_that_panics_or_ends_is_started_again_alone() {
        let root = Scope::root("root");
        let neighbour = root.child("neighbour");
        let (running, mut seen) = tokio::sync::watch::channel(0);

        let mut starts = 0;
        root.supervise("part", &Env::real(), move |part| {
            starts += 1;
            match starts {
                1 => part.child("below").spawn("broken", async { panic!("as this test wants") }),
                2 => part.spawn_lasting("ends", async {}),
                3 => panic!("as this test wants"),
                _ => running.send_modify(|seen| *seen = starts),
            }
        });

        seen.changed().await.unwrap();
        assert_eq!((*seen.borrow(), restarts()), (4, 3));
        assert!(!neighbour.is_cancelled() && !root.0.failure.happened.is_cancelled());
        assert_eq!(root.close(Duration::from_secs(5)).await, Vec::<String>::new());
    }

    #[tokio::test]
    async fn a_child_that_is_gone_is_forgotten() {
        let root = Scope::root("root");
        let busy = root.child("busy");
        busy.spawn_until_cancelled("waits", std::future::pending());
        drop(busy);
        for _ in 0..100 {
            drop(root.child("short"));
        }
        assert!(lock(&root.0.children).len() <= 2, "a scope lives as long as its tasks or its owners");
        assert_eq!(root.family().len(), 2, "the busy one is still joined");
        assert_eq!(root.close(Duration::from_secs(5)).await, Vec::<String>::new());
    }

    #[tokio::test(start_paused = true)]
    async fn close_names_what_did_not_end() {
        let root = Scope::root("root");
        root.child("part").spawn("stuck", std::future::pending());
        assert_eq!(root.close(Duration::from_millis(10)).await, ["root/part/stuck"]);
    }
}
