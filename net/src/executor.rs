//! Gives hyper's tasks an owner.

use quorate_env::Scope;

/// Runs a connection's tasks in a scope, so that cancelling the scope closes the connection.
#[derive(Clone, Debug)]
pub struct Executor {
    scope: Scope,
    task_name: &'static str,
}

impl Executor {
    pub fn new(scope: &Scope, task_name: &'static str) -> Self {
        Self { scope: scope.clone(), task_name }
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, task: F) {
        self.scope.spawn_until_cancelled(self.task_name, task);
    }
}
