//! Evaluates a policy's expressions under one cost budget.

use quorate_apiserver_registry::admission_registration::language::Refusal;
use quorate_cel::{Bindings, Program, REQUEST_COST_MAX, Value};

use crate::AdmissionRequest;
use crate::expressions::{OUT_OF_BUDGET, evaluate};

/// After so much cost, other requests get their turn and the deadline of this one is looked at.
const COST_PER_TURN: u64 = 10_000;

/// One that was stored but does not compile fails whenever it is needed.
pub(super) type Expression = Result<Program, Refusal>;

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("compilation error: {0}")]
    Compilation(String),
    #[error("{0}")]
    Evaluation(String),
    #[error("{}", OUT_OF_BUDGET)]
    OutOfBudget,
}

/// Expressions that share their variables and one budget.
pub(super) struct Evaluation<'a> {
    request: &'a AdmissionRequest<'a>,
    bindings: Bindings<'a>,
    spent: u64,
}

impl<'a> Evaluation<'a> {
    pub(super) fn new(request: &'a AdmissionRequest<'a>, bindings: Bindings<'a>) -> Self {
        Self { request, bindings, spent: 0 }
    }

    pub(super) fn renew_budget(&mut self) {
        self.spent = 0;
    }

    pub(super) async fn of(&mut self, expression: &Expression) -> Result<Value<'a>, Failure> {
        let program = expression.as_ref().map_err(|why| Failure::Compilation(why.to_string()))?;
        let outcome = evaluate(self.request, program, &mut self.bindings).await;
        let turn = self.spent / COST_PER_TURN;
        self.spent = self.spent.saturating_add(outcome.cost);
        if self.spent / COST_PER_TURN > turn {
            tokio::task::yield_now().await;
        }
        if self.spent > REQUEST_COST_MAX {
            return Err(Failure::OutOfBudget);
        }
        outcome
            .value
            .map_err(|why| Failure::Evaluation(format!("expression '{}' resulted in error: {why}", program.source())))
    }
}
