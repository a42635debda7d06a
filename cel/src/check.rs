//! From the syntax tree to the typed one: names, fields and calls.

mod literals;
mod macros;
mod unify;

use std::sync::Arc;

use cel::common::ast::{CallExpr, Expr, IdedExpr, LiteralValue, SourceInfo};

use crate::library::{self, Overload};
use crate::program::{Mentions, VARIABLES_TYPE};
use crate::syntax::{self, Fault};
use crate::tree::{Access, Call, Kind, Node};
use crate::{CompileError, Environment, Type, Value, shape};

/// `google.protobuf.Duration` has the most.
const NAME_PARTS_MAX: usize = 3;

pub(crate) fn check(environment: &Environment, source: &str) -> Result<(Node, Mentions), CompileError> {
    let refusal = |faults| CompileError::Check(syntax::report(source, faults));
    let (expression, positions) = syntax::parse(source).map_err(refusal)?;
    let mut checker = Checker {
        environment,
        positions,
        unknowns: unify::Unknowns::default(),
        locals: Vec::new(),
        mentions: Mentions::new(),
        depth: 0,
        may_mix: false,
        faults: Vec::new(),
    };
    let mut root = checker.node(&expression);
    root.ty = checker.unknowns.settle(&root.ty);
    let Some(earliest) = checker.faults.iter().map(|fault| fault.0).min() else { return Ok((root, checker.mentions)) };
    let mut faults: Vec<_> =
        checker.faults.into_iter().filter(|fault| fault.0 == earliest).map(|fault| fault.1).collect();
    Err(if earliest == Pass::Folding {
        CompileError::Instantiation(faults.swap_remove(0).message)
    } else {
        refusal(faults)
    })
}

/// Upstream stops after the first of these that finds a fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Pass {
    Macros,
    Types,
    Literals,
    Folding,
}

struct Checker<'a> {
    environment: &'a Environment,
    positions: SourceInfo,
    unknowns: unify::Unknowns,
    locals: Vec<(&'a str, Type)>,
    mentions: Mentions,
    depth: usize,
    /// Whether the items of a list may differ in type, as the arguments of `format` do.
    may_mix: bool,
    faults: Vec<(Pass, Fault)>,
}

impl<'a> Checker<'a> {
    fn position(&self, id: u64) -> usize {
        self.positions.offset_for(id).map_or(0, |(start, _)| start as usize)
    }

    fn fault(&mut self, pass: Pass, at: usize, message: impl Into<String>) -> Node {
        self.faults.push((pass, Fault { at: Some(at), message: message.into() }));
        Node { kind: Kind::List(Vec::new()), ty: Type::Faulty, at }
    }

    fn undeclared(&mut self, at: usize, name: &str) -> Node {
        self.fault(Pass::Types, at, format!("undeclared reference to '{name}' (in container '')"))
    }

    fn expect(&mut self, node: &Node, wanted: &Type) -> bool {
        let fits = self.unknowns.fits(&node.ty, wanted);
        if !fits {
            self.fault(Pass::Types, node.at, format!("expected type '{wanted}' but found '{}'", node.ty));
        }
        fits
    }

    fn node(&mut self, expression: &'a IdedExpr) -> Node {
        let at = self.position(expression.id);
        if self.depth > syntax::DEPTH_MAX {
            return self.fault(Pass::Macros, at, "max recursion depth exceeded");
        }
        self.depth += 1;
        let mut node = match (self.name(expression, at), &expression.expr) {
            (Some(named), _) => named,
            (_, Expr::Ident(name)) => self.undeclared(at, name),
            (_, Expr::Literal(literal)) => literals::scalar(literal, at),
            (_, Expr::Select(select)) => self.select(&select.operand, &select.field, Access::Required, at),
            (_, Expr::Call(call)) => self.expand(call, at).unwrap_or_else(|| self.call(call, at)),
            (_, Expr::List(list)) => self.list(list, at),
            (_, Expr::Map(map)) => self.map(map, at),
            (_, Expr::Struct(object)) => self.object(object, at),
            (_, Expr::Comprehension(_) | Expr::Unspecified) => self.fault(Pass::Macros, at, "unsupported syntax"),
        };
        self.depth -= 1;
        node.ty = self.unknowns.resolve(&node.ty);
        node
    }

    fn name(&mut self, expression: &IdedExpr, at: usize) -> Option<Node> {
        let name = dotted(expression, NAME_PARTS_MAX)?;
        if let Some(slot) = self.locals.iter().rposition(|local| name.split('.').next() == Some(local.0)) {
            return (!name.contains('.')).then(|| self.local(slot, at));
        }
        let name = name.trim_start_matches('.');
        if let Some(shape) = self.environment.global(name) {
            self.mentions.insert((name.to_owned(), String::new()));
            return Some(Node { kind: Kind::Global(name.into()), ty: shape.0.ty.clone(), at });
        }
        let ty = Type::called(name).or_else(|| self.can_build(name).then(|| Type::named(name)))?;
        Some(Node { kind: Kind::Literal(Value::Type(name.into())), ty: Type::Of(Arc::new(ty)), at })
    }

    fn local(&self, slot: usize, at: usize) -> Node {
        Node { kind: Kind::Local(slot), ty: self.locals[slot].1.clone(), at }
    }

    fn can_build(&self, name: &str) -> bool {
        self.environment.has_mutations && (name == "JSONPatch" || name.split('.').next() == Some("Object"))
    }

    fn select(&mut self, operand: &'a IdedExpr, field: &str, access: Access, at: usize) -> Node {
        let operand = self.node(operand);
        let field =
            if self.environment.keys == crate::program::Keys::Escaped { shape::unescape(field) } else { field.into() };
        let field = &*field;
        if let Kind::Global(name) = &operand.kind {
            self.mentions.insert((name.to_string(), field.to_owned()));
        }
        let ty = match &operand.ty {
            Type::Optional(inner) => self.field(inner, field, at).optional(),
            ty if access == Access::Optional => self.field(ty, field, at).optional(),
            ty => self.field(ty, field, at),
        };
        let ty = if access == Access::Presence { Type::Bool } else { ty };
        Node { kind: Kind::Select(Box::new(operand), field.into(), access), ty, at }
    }

    fn field(&mut self, of: &Type, field: &str, at: usize) -> Type {
        let found = match of {
            Type::Dyn | Type::Faulty | Type::Unknown(_) => Some(Type::Dyn),
            Type::Map(_, values) => Some(Type::clone(values)),
            Type::Object(record) => record.field(&shape::unescape(field)).map(|shape| shape.0.ty.clone()),
            Type::Named(name) if &**name == VARIABLES_TYPE => self.environment.composed.get(field).cloned(),
            Type::Named(name) => literals::built_field(name, field).filter(|_| self.can_build(name)),
            _ => {
                self.fault(Pass::Types, at, format!("type '{of}' does not support field selection"));
                Some(Type::Dyn)
            }
        };
        found.unwrap_or_else(|| self.fault(Pass::Types, at, format!("undefined field '{field}'")).ty)
    }

    fn declared(&self, name: &str) -> &'static [Overload] {
        match name {
            "includes" if self.environment.is_for_new => &[],
            "jsonpatch.escapeKey" if !self.environment.has_mutations => &[],
            _ => library::overloads(name.trim_start_matches('.')),
        }
    }

    fn call(&mut self, call: &'a CallExpr, at: usize) -> Node {
        if let ("_?._", [operand, field]) = (call.func_name.as_str(), &call.args[..])
            && let Expr::Literal(LiteralValue::String(field)) = &field.expr
        {
            return self.select(operand, field.inner(), Access::Optional, at);
        }
        let namespace = call.target.as_deref().and_then(|target| dotted(target, 1));
        let qualified =
            namespace.map(|space| format!("{space}.{}", call.func_name)).filter(|name| !self.declared(name).is_empty());
        let receiver = call.target.as_deref().filter(|_| qualified.is_none());
        let might_mix = self.may_mix;
        self.may_mix |= call.func_name == "format";
        let mut arguments = Vec::with_capacity(call.args.len() + usize::from(receiver.is_some()));
        for argument in receiver.into_iter().chain(&call.args) {
            arguments.push(self.node(argument));
        }
        self.may_mix = might_mix;
        self.apply(qualified.as_deref().unwrap_or(&call.func_name), receiver.is_some(), arguments, at)
    }

    fn apply(&mut self, name: &str, is_method: bool, arguments: Vec<Node>, at: usize) -> Node {
        let (overloads, ty) = if matches!(name, "_&&_" | "_||_") {
            let faulty = arguments.iter().filter(|side| !self.expect(side, &Type::Bool)).count();
            (Vec::new(), if faulty == 0 { Type::Bool } else { Type::Faulty })
        } else {
            let given: Vec<_> = arguments.iter().map(|argument| argument.ty.clone()).collect();
            self.choose(name, is_method, &given, at)
        };
        let kind = match name {
            _ if ty == Type::Faulty => Ok(Kind::List(Vec::new())),
            "_&&_" | "_||_" => arguments.try_into().map(|sides| Kind::Logic { decisive: name == "_||_", sides }),
            "or" | "orValue" => arguments.try_into().map(|sides| Kind::Fallback { unwraps: name == "orValue", sides }),
            "_?_:_" => arguments.try_into().map(Kind::Choice),
            "_[_]" => arguments.try_into().map(|sides| Kind::Index(sides, Access::Required)),
            "_[?_]" => arguments.try_into().map(|sides| Kind::Index(sides, Access::Optional)),
            _ => return self.prepare(Call { overloads, arguments, pattern: None }, ty, at),
        };
        kind.map_or_else(|_arguments: Vec<Node>| self.undeclared(at, name), |kind| Node { kind, ty, at })
    }

    /// The overloads that take such arguments, and what they return.
    fn choose(&mut self, name: &str, is_method: bool, given: &[Type], at: usize) -> (Vec<&'static Overload>, Type) {
        fn instance(ty: &Type, parameters: &[Type]) -> Type {
            match ty {
                Type::Unknown(index) => parameters[*index].clone(),
                _ => ty.with_parts(&mut |part| instance(part, parameters)),
            }
        }
        let declared = self.declared(name);
        if declared.is_empty() {
            return (Vec::new(), self.undeclared(at, name).ty);
        }
        let (mut chosen, mut result) = (Vec::new(), None);
        for overload in declared.iter().filter(|it| it.is_method == is_method && it.parameters.len() == given.len()) {
            let parameters = [self.unknowns.fresh(), self.unknowns.fresh()];
            let wanted: Vec<_> = overload.parameters.iter().map(|ty| instance(ty, &parameters)).collect();
            if self.unknowns.all_fit(given, &wanted) {
                let returned = self.unknowns.resolve(&instance(&overload.result, &parameters));
                result = Some(if result.is_none_or(|other| other == returned) { returned } else { Type::Dyn });
                chosen.push(overload);
            }
        }
        let result = result.unwrap_or_else(|| {
            let mut shown: Vec<_> = given.iter().map(|ty| self.unknowns.settle(ty).to_string()).collect();
            let receiver = if is_method { shown.remove(0) + "." } else { String::new() };
            let message =
                format!("found no matching overload for '{name}' applied to '{receiver}({})'", shown.join(", "));
            self.fault(Pass::Types, at, message).ty
        });
        (chosen, result)
    }
}

/// The name of at most so many parts that an expression spells.
fn dotted(expression: &IdedExpr, parts: usize) -> Option<String> {
    match &expression.expr {
        Expr::Ident(name) => Some(name.clone()),
        Expr::Select(select) if parts > 1 => Some(format!("{}.{}", dotted(&select.operand, parts - 1)?, select.field)),
        _ => None,
    }
}
