//! The calls that name a variable or do not evaluate their argument: `has`, the loops, `optMap`, `cel.bind`.

use cel::common::ast::{CallExpr, Expr, IdedExpr};

use super::{Checker, Pass};
use crate::Type;
use crate::tree::{Access, Binding, Gather, Kind, Loop, Node};

/// The arguments of a loop. Without a body it gathers its variable.
struct Parts<'a> {
    names: &'a [IdedExpr],
    filter: Option<&'a IdedExpr>,
    body: Option<&'a IdedExpr>,
}

impl<'a> Checker<'a> {
    /// `None` if the call is no macro.
    pub(super) fn expand(&mut self, call: &'a CallExpr, at: usize) -> Option<Node> {
        let (name, arguments) = (call.func_name.as_str(), &call.args[..]);
        let Some(target) = call.target.as_deref() else {
            return (name == "has" && arguments.len() == 1).then(|| self.has(&arguments[0], at));
        };
        let (gather, names) = match (name, arguments.len()) {
            ("all", count @ 2..=3) => (Gather::All, count - 1),
            ("exists", count @ 2..=3) => (Gather::Exists, count - 1),
            ("exists_one" | "existsOne", count @ 2..=3) => (Gather::ExistsOne, count - 1),
            ("map", 2..=3) | ("filter", 2) => (Gather::List, 1),
            ("transformList", 3..=4) => (Gather::List, 2),
            ("transformMap", 3..=4) => (Gather::Map, 2),
            ("transformMapEntry", 3..=4) => (Gather::Entries, 2),
            ("sortBy", 2) => return Some(self.sort_by(target, arguments, at)),
            ("optMap", 2) => return Some(self.bind(Binding::OptionalMap, &arguments[0], target, &arguments[1], at)),
            ("optFlatMap", 2) => {
                return Some(self.bind(Binding::OptionalFlatMap, &arguments[0], target, &arguments[1], at));
            }
            ("bind", 3)
                if self.environment.is_for_devices && matches!(&target.expr, Expr::Ident(space) if space == "cel") =>
            {
                return Some(self.bind(Binding::Plain, &arguments[0], &arguments[1], &arguments[2], at));
            }
            _ => return None,
        };
        let (names, rest) = arguments.split_at(names);
        let filter = rest.first().filter(|_| name == "filter" || rest.len() == 2);
        let range = self.node(target);
        Some(self.each(gather, range, &Parts { names, filter, body: rest.last().filter(|_| name != "filter") }, at))
    }

    fn has(&mut self, argument: &'a IdedExpr, at: usize) -> Node {
        match &argument.expr {
            Expr::Select(select) => self.select(&select.operand, &select.field, Access::Presence, at),
            _ => self.fault(Pass::Macros, self.position(argument.id), "invalid argument to has() macro"),
        }
    }

    fn declare(&mut self, name: &'a IdedExpr, ty: Type, complaint: &str) {
        if let Expr::Ident(name) = &name.expr {
            self.locals.push((name, ty));
        } else {
            self.fault(Pass::Macros, self.position(name.id), complaint);
            self.locals.push(("#", ty));
        }
    }

    fn declare_for(&mut self, range: &Node, names: &'a [IdedExpr], gather: Gather) {
        let types = match &range.ty {
            Type::List(items) if names.len() == 1 => [Type::clone(items), Type::Dyn],
            Type::List(items) => [Type::Int, Type::clone(items)],
            Type::Map(keys, values) => [Type::clone(keys), Type::clone(values)],
            Type::Dyn | Type::Faulty | Type::Unknown(_) => [Type::Dyn, Type::Dyn],
            ty => {
                let why = "cannot be range of a comprehension (must be list, map, or dynamic)";
                self.fault(Pass::Types, range.at, format!("expression of type '{ty}' {why}"));
                [Type::Faulty, Type::Faulty]
            }
        };
        let maps = gather == Gather::List && names.len() == 1;
        for (name, ty) in names.iter().zip(types) {
            self.declare(
                name,
                ty,
                if maps { "argument is not an identifier" } else { "argument must be a simple name" },
            );
        }
        if let [first, second] = names
            && let Expr::Ident(name) = &second.expr
            && first.expr == second.expr
        {
            self.fault(Pass::Macros, self.position(second.id), format!("duplicate variable name: {name}"));
        }
    }

    fn each(&mut self, gather: Gather, range: Node, parts: &Parts<'a>, at: usize) -> Node {
        let slot = self.locals.len();
        self.declare_for(&range, parts.names, gather);
        let filter = parts.filter.map(|filter| self.node(filter));
        let body = match parts.body {
            Some(body) => self.node(body),
            None => self.local(slot, at),
        };
        let ty = self.gathered(gather, slot, &body, at);
        if let Some(filter) = &filter {
            self.choose("_?_:_", false, &[filter.ty.clone(), ty.clone(), ty.clone()], at);
        }
        self.locals.truncate(slot);
        Node { kind: Kind::Loop(Box::new(Loop { gather, range, pairs: parts.names.len() == 2, filter, body })), ty, at }
    }

    /// Faults are those of the calls that upstream expands the macro to.
    fn gathered(&mut self, gather: Gather, slot: usize, body: &Node, at: usize) -> Type {
        match gather {
            Gather::All | Gather::Exists => {
                self.expect(body, &Type::Bool);
                Type::Bool
            }
            Gather::ExistsOne => {
                self.choose("_?_:_", false, &[body.ty.clone(), Type::Int, Type::Int], at);
                Type::Bool
            }
            Gather::List => Type::list(body.ty.clone()),
            Gather::Map => Type::map(self.locals[slot].1.clone(), body.ty.clone()),
            Gather::Entries => {
                let empty = Type::map(self.unknowns.fresh(), self.unknowns.fresh());
                self.choose("cel.@mapInsert", false, &[empty, body.ty.clone()], at).1
            }
        }
    }

    fn sort_by(&mut self, list: &'a IdedExpr, arguments: &'a [IdedExpr], at: usize) -> Node {
        let (list, slot) = (self.node(list), self.locals.len());
        self.locals.push(("#", list.ty.clone()));
        let parts = Parts { names: &arguments[..1], filter: None, body: arguments.last() };
        let keys = self.each(Gather::List, self.local(slot, at), &parts, at);
        let sorted = self.apply("@sortByAssociatedKeys", true, vec![self.local(slot, at), keys], at);
        self.locals.pop();
        Node { ty: sorted.ty.clone(), kind: Kind::Bind(Binding::Plain, Box::new([list, sorted])), at }
    }

    fn bind(
        &mut self,
        binding: Binding,
        name: &'a IdedExpr,
        value: &'a IdedExpr,
        body: &'a IdedExpr,
        at: usize,
    ) -> Node {
        let value = self.node(value);
        let mut ty = value.ty.clone();
        if binding != Binding::Plain {
            self.choose("hasValue", true, std::slice::from_ref(&ty), at);
            ty = self.choose("value", true, &[ty], at).1;
        }
        let complaint = match binding {
            Binding::Plain => "cel.bind() variable names must be simple identifiers",
            Binding::OptionalMap => "optMap() variable name must be a simple identifier",
            Binding::OptionalFlatMap => "optFlatMap() variable name must be a simple identifier",
        };
        self.declare(name, ty, complaint);
        let body = self.node(body);
        self.locals.pop();
        let ty = match binding {
            Binding::Plain => body.ty.clone(),
            Binding::OptionalMap => body.ty.clone().optional(),
            Binding::OptionalFlatMap => {
                let none = self.unknowns.fresh().optional();
                self.choose("_?_:_", false, &[Type::Bool, body.ty.clone(), none], at).1
            }
        };
        Node { kind: Kind::Bind(binding, Box::new([value, body])), ty, at }
    }
}
