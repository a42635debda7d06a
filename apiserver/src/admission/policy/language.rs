//! What each expression of a policy may name and must give, and the budget under which it runs.

use quorate_cel::{Bindings, CompileError, Environment, Program, REQUEST_COST_MAX, Shape, Type, Value, Variables};
use serde_json::Value as Json;

use super::items;
use crate::admission::AdmissionRequest;
use crate::admission::expressions::{OUT_OF_BUDGET, evaluate};
use crate::registry::display::field;

/// After so much cost, other requests get their turn and the deadline of this one is looked at.
const COST_PER_TURN: u64 = 10_000;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Role {
    Condition,
    Message,
    Annotation,
    ApplyConfiguration,
    JsonPatch,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(transparent)]
    Faulty(#[from] CompileError),
    #[error("must evaluate to {0} but got {1}")]
    Mistyped(&'static str, Type),
}

#[derive(Debug)]
pub(crate) struct Language {
    pub(super) general: Environment,
    of_messages: Environment,
    of_mutations: Environment,
}

impl Language {
    pub(crate) fn new(base: Environment, has_parameters: bool) -> Self {
        let base = if has_parameters { base.variable("params", Shape::any()) } else { base };
        let general = base.clone().authorizer();
        Self { of_messages: base, of_mutations: general.clone().mutations(), general }
    }

    /// Compiles a variable, which later expressions may name even if that fails.
    pub(crate) fn declare(&mut self, name: &str, source: &str) -> Result<Program, Refusal> {
        let program = self.general.compile(source);
        for environment in [&mut self.general, &mut self.of_messages, &mut self.of_mutations] {
            environment.compose(name, program.as_ref().map_or(&Type::Dyn, Program::result));
        }
        Ok(program?)
    }

    pub(super) fn declare_all(&mut self, variables: &Json) -> Variables {
        let sources = items(variables).iter().map(|variable| (field(variable, "name"), field(variable, "expression")));
        sources
            .map(|(name, source)| (name.to_owned(), self.declare(name, source).map_err(|why| why.to_string())))
            .collect()
    }

    pub(crate) fn compile(&self, role: Role, source: &str) -> Result<Program, Refusal> {
        let (environment, results, wanted) = match role {
            Role::Condition => (&self.general, vec![Type::Bool], "bool"),
            Role::Message => (&self.of_messages, vec![Type::String], "string"),
            Role::Annotation => (&self.general, vec![Type::String, Type::Null], "one of [string null_type]"),
            Role::ApplyConfiguration => (&self.of_mutations, vec![Type::named("Object")], "Object"),
            Role::JsonPatch => (&self.of_mutations, vec![Type::list(Type::named("JSONPatch"))], "list(JSONPatch)"),
        };
        let program = environment.compile(source)?;
        if results.contains(program.result()) {
            Ok(program)
        } else {
            Err(Refusal::Mistyped(wanted, program.result().clone()))
        }
    }
}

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
