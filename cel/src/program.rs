//! What a caller holds: the declarations, the compiled expression, the values that it is evaluated on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::library::authorizer::Stage;
use crate::tree::Node;
use crate::{Decision, Error, Question, Shape, Type, Value, check, estimate, eval};

pub(crate) const VARIABLES_TYPE: &str = "kubernetes.variables";

/// What expressions may name beside the libraries.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    pub(crate) globals: Vec<(String, Shape)>,
    pub(crate) composed: BTreeMap<String, Type>,
    pub(crate) is_for_new: bool,
    pub(crate) has_mutations: bool,
    pub(crate) is_for_devices: bool,
    pub(crate) keys: Keys,
}

/// How the key of a map is written after a dot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Keys {
    #[default]
    Plain,
    Escaped,
}

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum CompileError {
    #[error("compilation failed: {0}")]
    Check(String),
    /// Something that is computed once, from literals, failed.
    #[error("program instantiation failed: {0}")]
    Instantiation(String),
}

impl Environment {
    pub fn new() -> Self {
        Self::default()
    }

    /// Without what this release added: an expression that is stored now must still run after a rollback.
    pub fn for_new_expressions(self) -> Self {
        Self { is_for_new: true, ..self }
    }

    pub fn variable(mut self, name: &str, shape: Shape) -> Self {
        self.globals.retain(|global| global.0 != name);
        self.globals.push((name.to_owned(), shape));
        self
    }

    pub fn authorizer(self) -> Self {
        self.variable("authorizer", Shape::of(Type::named(Stage::Authorizer.type_name())))
            .variable("authorizer.requestResource", Shape::of(Type::named(Stage::Resource.type_name())))
    }

    /// With `Object{…}`, `JSONPatch{…}` and `jsonpatch.escapeKey`.
    pub fn mutations(self) -> Self {
        Self { has_mutations: true, ..self }
    }

    /// Where `map.a__dot__b` is `map["a.b"]`, as it is for the fields of objects everywhere.
    pub fn escaped_keys(self) -> Self {
        Self { keys: Keys::Escaped, ..self }
    }

    /// With `cel.bind`, and with estimates that know the size of `map.key` as that of `map[key]`.
    pub fn for_devices(self) -> Self {
        Self { is_for_devices: true, ..self }
    }

    /// With `variables`, whose fields [`Self::compose`] declares.
    pub fn composition(self) -> Self {
        self.variable("variables", Shape::of(Type::named(VARIABLES_TYPE)))
    }

    /// Declares `variables.NAME`. As upstream, it keeps only what the type says of scalars, lists and maps.
    pub fn compose(&mut self, name: &str, ty: &Type) {
        fn kept(ty: &Type) -> Type {
            match ty {
                Type::Object(_) | Type::Named(_) | Type::Optional(_) | Type::Of(_) => Type::Dyn,
                _ => ty.with_parts(&mut kept),
            }
        }
        self.composed.insert(name.to_owned(), kept(ty));
    }

    pub(crate) fn global(&self, name: &str) -> Option<&Shape> {
        self.globals.iter().find(|global| global.0 == name).map(|global| &global.1)
    }

    pub(crate) fn part_named<'a>(&self, shape: &'a Shape, name: &str) -> Option<&'a Shape> {
        shape.property(name).or(shape.element().filter(|_| self.is_for_devices))
    }

    pub fn compile(&self, source: &str) -> Result<Program, CompileError> {
        let (root, mentions) = check::check(self, source)?;
        let max_cost = estimate::max_cost(self, &root);
        Ok(Program(Arc::new(Compiled {
            source: source.into(),
            root,
            mentions: mentions.into_iter().collect(),
            max_cost,
        })))
    }
}

/// Globals, each with a field that is selected from it, or with none.
pub(crate) type Mentions = BTreeSet<(String, String)>;

#[derive(Clone, Debug)]
pub struct Program(Arc<Compiled>);

#[derive(Debug)]
struct Compiled {
    source: Box<str>,
    root: Node,
    mentions: Box<[(String, String)]>,
    max_cost: u64,
}

#[derive(Debug)]
pub struct Outcome<'a> {
    pub value: Result<Value<'a>, Error>,
    /// With that of the composed variables that this expression was the first to need.
    pub cost: u64,
}

impl Program {
    pub fn source(&self) -> &str {
        &self.0.source
    }

    pub fn result(&self) -> &Type {
        &self.0.root.ty
    }

    pub fn uses(&self, variable: &str) -> bool {
        self.0.mentions.iter().any(|mention| mention.0.split('.').next() == Some(variable) || mention.0 == variable)
    }

    pub fn selects(&self, variable: &str, field: &str) -> bool {
        self.0.mentions.iter().any(|mention| mention.0 == variable && mention.1 == field)
    }

    /// What it costs on the largest values that the shapes allow.
    pub fn max_cost(&self) -> u64 {
        self.0.max_cost
    }

    pub fn eval<'a>(&self, bindings: &mut Bindings<'a>) -> Outcome<'a> {
        let mut outcome = eval::run(self.root(), bindings, 0);
        if !matches!(outcome.value, Err(Error::Ask(_))) {
            outcome.cost = outcome.cost.saturating_add(std::mem::take(&mut bindings.unbilled));
        }
        outcome
    }

    pub(crate) fn root(&self) -> &Node {
        &self.0.root
    }
}

/// The composed variables of a policy by name, or why they do not compile.
pub type Variables = BTreeMap<String, Result<Program, String>>;

#[derive(Clone, Debug, Default)]
pub struct Bindings<'a> {
    pub(crate) globals: Vec<(&'static str, Value<'a>)>,
    pub(crate) answers: Vec<(Question, Decision)>,
    pub(crate) variables: Option<&'a Variables>,
    pub(crate) computed: BTreeMap<&'a str, Result<Value<'a>, Error>>,
    /// What composed variables have cost since the last outcome.
    pub(crate) unbilled: u64,
    pub(crate) cost_limit: Option<u64>,
}

impl<'a> Bindings<'a> {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn with(mut self, name: &'static str, value: Value<'a>) -> Self {
        self.globals.retain(|global| global.0 != name);
        self.globals.push((name, value));
        self
    }

    /// Stops each expression at this cost, if that is below [`crate::CALL_COST_MAX`].
    pub fn with_cost_limit(self, cost_limit: u64) -> Self {
        Self { cost_limit: Some(cost_limit), ..self }
    }

    pub fn with_authorizer(self, request_resource: Question) -> Self {
        self.with("authorizer", Stage::Authorizer.of(Question::default()))
            .with("authorizer.requestResource", Stage::Resource.of(request_resource))
    }

    /// Each is evaluated when it is first needed, and once.
    pub fn with_variables(self, variables: &'a Variables) -> Self {
        Self { variables: Some(variables), computed: BTreeMap::new(), ..self }.with("variables", Value::Variables)
    }

    pub fn answer(&mut self, question: Question, decision: Decision) {
        self.answers.push((question, decision));
    }
}
