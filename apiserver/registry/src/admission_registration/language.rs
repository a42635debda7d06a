//! Compiles the expressions of admission policies and webhooks: what each may name, and what it must return.

use std::sync::LazyLock;

use quorate_cel::{CompileError, Environment, Program, Shape, Type, Variables};
use serde_json::{Value as Json, json};

use crate::display::{field, items};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Role {
    Condition,
    Message,
    Annotation,
    ApplyConfiguration,
    JsonPatch,
}

#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error(transparent)]
    Faulty(#[from] CompileError),
    #[error("must evaluate to {0} but got {1}")]
    Mistyped(&'static str, Type),
}

#[derive(Debug)]
pub struct Language {
    pub general: Environment,
    of_messages: Environment,
    of_mutations: Environment,
}

impl Language {
    pub fn new(base: Environment, has_parameters: bool) -> Self {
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

    pub fn declare_all(&mut self, variables: &Json) -> Variables {
        let sources =
            items(Some(variables)).iter().map(|variable| (field(variable, "name"), field(variable, "expression")));
        sources
            .map(|(name, source)| (name.to_owned(), self.declare(name, source).map_err(|why| why.to_string())))
            .collect()
    }

    pub fn compile(&self, role: Role, source: &str) -> Result<Program, Refusal> {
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

/// Without the authorizer, which not every expression may use.
pub fn environment() -> Environment {
    static ENVIRONMENT: LazyLock<Environment> = LazyLock::new(|| {
        Environment::new()
            .variable("object", Shape::any())
            .variable("oldObject", Shape::any())
            .variable("request", request_shape())
            .variable("namespaceObject", namespace_shape())
    });
    ENVIRONMENT.clone()
}

/// `groups` are the names of fields, separated by spaces, and the shape that they share.
fn record(name: &str, groups: &[(&str, Shape)]) -> Shape {
    let fields = groups.iter().flat_map(|(names, shape)| names.split(' ').map(move |name| (name, shape.clone())));
    Shape::object(&format!("kubernetes.{name}"), &fields.collect::<Vec<_>>())
}

fn request_shape() -> Shape {
    let (text, texts) = (Shape::string, || Shape::list(Shape::string()));
    let user = [("username uid", text()), ("groups", texts()), ("extra", Shape::map(texts()))];
    let fields = [
        ("name namespace operation subResource requestSubResource", text()),
        ("kind requestKind", record("GroupVersionKind", &[("group version kind", text())])),
        ("resource requestResource", record("GroupVersionResource", &[("group version resource", text())])),
        ("userInfo", record("UserInfo", &user)),
        ("dryRun", Shape::bool()),
        ("options", Shape::any()),
    ];
    record("AdmissionRequest", &fields)
}

fn namespace_shape() -> Shape {
    let text = Shape::string;
    let time = || Shape::of_schema(&json!({"type": "string", "format": "date-time"}), false).unwrap_or_else(Shape::any);
    let finalizers = || ("finalizers", Shape::list(text()));
    let metadata = [
        ("name generateName namespace UID resourceVersion", text()),
        ("labels annotations", Shape::map(text())),
        ("creationTimestamp deletionTimestamp", time()),
        ("generation deletionGracePeriodSeconds", Shape::int()),
        finalizers(),
    ];
    let condition =
        record("NamespaceCondition", &[("type status reason message", text()), ("lastTransitionTime", time())]);
    let fields = [
        ("metadata", record("NamespaceMetadata", &metadata)),
        ("spec", record("NamespaceSpec", &[finalizers()])),
        ("status", record("NamespaceStatus", &[("phase", text()), ("conditions", Shape::list(condition))])),
    ];
    record("Namespace", &fields)
}
