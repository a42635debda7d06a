//! Expressions that are compiled for the first request that they apply to. Compiling can take seconds, and the writes
//! that a changed policy or webhook is not about must not wait for it.

use std::sync::{Arc, OnceLock};

use serde_json::Value;
use tokio::sync::{Mutex, Semaphore};

/// At once, by one [`Compiler`]: the worst expression takes 200 MB to compile.
const MAX_COMPILATIONS: usize = 2;

#[derive(Debug)]
pub(super) struct Deferred<T> {
    /// One caller compiles, and the others wait for this lock without holding a thread.
    source: Arc<Mutex<Value>>,
    compile: fn(&Value) -> T,
    compiled: Arc<OnceLock<Arc<T>>>,
}

impl<T> Deferred<T> {
    pub(super) fn new(source: &Value, compile: fn(&Value) -> T) -> Self {
        Self { source: Arc::new(Mutex::new(source.clone())), compile, compiled: Arc::default() }
    }
}

#[derive(Debug)]
pub(super) struct Compiler(Arc<Semaphore>);

impl Default for Compiler {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_COMPILATIONS)))
    }
}

impl Compiler {
    /// The outcome is kept even if the request that began it has gone.
    pub(super) async fn get<T: Send + Sync + 'static>(&self, deferred: &Deferred<T>) -> Arc<T> {
        if let Some(compiled) = deferred.compiled.get() {
            return Arc::clone(compiled);
        }
        let mut source = Arc::clone(&deferred.source).lock_owned().await;
        if let Some(meanwhile) = deferred.compiled.get() {
            return Arc::clone(meanwhile);
        }
        let turn = Arc::clone(&self.0).acquire_owned().await;
        let (cell, compile) = (Arc::clone(&deferred.compiled), deferred.compile);
        quorate_env::blocking(move || {
            let _until_done = turn;
            let compiled = Arc::clone(cell.get_or_init(|| Arc::new(compile(&source))));
            *source = Value::Null;
            compiled
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_long_compilation_holds_up_only_those_who_need_it() {
        static GO: OnceLock<()> = OnceLock::new();
        let slow = Deferred::new(&1.into(), |source| {
            GO.wait();
            source.to_string()
        });
        let (compiler, quick) = (Compiler::default(), Deferred::new(&2.into(), Value::to_string));
        let other = async {
            let limit = std::time::Duration::from_mins(1);
            let compiled = quorate_env::Clock::real().timeout(limit, compiler.get(&quick)).await;
            GO.set(()).unwrap();
            compiled.unwrap()
        };
        let (first, second, other) = tokio::join!(compiler.get(&slow), compiler.get(&slow), other);
        assert_eq!([first.as_str(), other.as_str()], ["1", "2"]);
        assert!(Arc::ptr_eq(&first, &second));
    }
}
