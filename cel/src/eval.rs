//! Runs a checked expression under the meter.

mod loops;

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_api::quote::quote;

use crate::library::Context;
use crate::meter::{Meter, fail, no_overload};
use crate::pattern::Recent;
use crate::price::{self, Price};
use crate::tree::{Access, Binding, Call, Item, Kind, Node};
use crate::value::{Evaluated, Key};
use crate::{Bindings, Error, Outcome, REQUEST_COST_MAX, Value, syntax};

/// Of an expression together with the composed variables that it is waiting for.
const DEPTH_MAX: usize = 2 * syntax::DEPTH_MAX;

pub(crate) fn run<'a>(root: &Node, bindings: &mut Bindings<'a>, depth: usize) -> Outcome<'a> {
    let meter = bindings.cost_limit.map_or_else(Meter::default, Meter::with_limit);
    let mut machine = Machine { bindings, locals: Vec::new(), meter, patterns: Recent::default(), depth };
    Outcome { value: machine.eval(root), cost: machine.meter.spent() }
}

struct Machine<'a, 'b> {
    bindings: &'b mut Bindings<'a>,
    locals: Vec<Value<'a>>,
    meter: Meter,
    patterns: Recent,
    depth: usize,
}

impl<'a> Machine<'a, '_> {
    fn eval(&mut self, node: &Node) -> Evaluated<'a> {
        if let Kind::Global(_)
        | Kind::Local(_)
        | Kind::Index(..)
        | Kind::Select(_, _, Access::Required | Access::Optional) = node.kind
        {
            self.meter.charge(1)?;
        }
        self.part(node)
    }

    /// A path such as `a.b[c]` costs one, and one for each step. This evaluates without the first.
    fn part(&mut self, node: &Node) -> Evaluated<'a> {
        self.meter.work(1)?;
        if self.depth > DEPTH_MAX {
            return fail("max recursion depth exceeded");
        }
        self.depth += 1;
        let outer = self.locals.len();
        let value = match &node.kind {
            Kind::Literal(value) | Kind::Folded(value, _) => Ok(value.clone()),
            Kind::Global(name) => self.global(name),
            Kind::Local(slot) => Ok(self.locals[*slot].clone()),
            Kind::Select(operand, field, access) => {
                self.part(operand).and_then(|of| self.step(&of, &Value::lent(field), *access))
            }
            Kind::Index(sides, access) => self.index(sides, *access),
            Kind::Logic { decisive, sides } => self.logic(*decisive, sides),
            Kind::Choice(parts) => self.truth(&parts[0]).and_then(|holds| self.part(&parts[if holds { 1 } else { 2 }])),
            Kind::Fallback { unwraps, sides } => self.fallback(*unwraps, sides),
            Kind::Call(call) => self.call(call),
            Kind::List(items) => self.list(items),
            Kind::Map(name, entries) => self.map(name.clone(), entries),
            Kind::Loop(each) => self.each(each),
            Kind::Bind(binding, sides) => self.bind(*binding, sides),
        };
        self.locals.truncate(outer);
        self.depth -= 1;
        value.and_then(Value::usable)
    }

    fn truth(&mut self, node: &Node) -> Result<bool, Error> {
        self.eval(node)?.as_bool().map_or_else(no_overload, Ok)
    }

    fn global(&self, name: &str) -> Evaluated<'a> {
        match self.bindings.globals.iter().find(|global| global.0 == name) {
            Some((_, value)) => Ok(value.clone()),
            None => fail(format!("no such attribute(s): {name}")),
        }
    }

    fn index(&mut self, sides: &[Node; 2], access: Access) -> Evaluated<'a> {
        let (of, key) = (self.part(&sides[0])?, self.part(&sides[1])?);
        self.step(&of, &key, access)
    }

    fn step(&mut self, of: &Value<'a>, key: &Value<'_>, access: Access) -> Evaluated<'a> {
        let found = match of {
            Value::Optional(inner) => {
                return match (inner, access) {
                    (None, Access::Presence) => Ok(Value::Bool(false)),
                    (None, _) => Ok(Value::Optional(None)),
                    (Some(inner), Access::Presence) => self.step(inner, key, access),
                    (Some(inner), _) => self.step(inner, key, Access::Optional),
                };
            }
            Value::Map(map) => map.get(key, &mut self.meter)?.or_else(|| map.default_value()),
            Value::List(list) => list.at(key, &mut self.meter)?,
            Value::Variables => self.variable(key.text())?,
            _ => None,
        };
        self.meter.charge(u64::from(found.is_some() || access != Access::Optional))?;
        match (access, found.map(Value::usable).transpose()?) {
            (Access::Presence, found) => Ok(Value::Bool(found.is_some())),
            (Access::Optional, found) => Ok(Value::optional(found)),
            (Access::Required, Some(value)) => Ok(value),
            (Access::Required, None) if matches!(of, Value::List(_)) => fail(format!("index out of bounds: {key}")),
            (Access::Required, None) => fail(format!("no such key: {key}")),
        }
    }

    fn variable(&mut self, name: &str) -> Result<Option<Value<'a>>, Error> {
        let Some((name, program)) = self.bindings.variables.and_then(|all| all.get_key_value(name)) else {
            return Ok(None);
        };
        if let Some(known) = self.bindings.computed.get(name.as_str()) {
            return known.clone().map(Some);
        }
        let failure =
            |doing: &str, why: &str| fail(format!("composited variable {} fails to {doing}: {why}", quote(name)));
        let program = match program {
            Ok(program) => program,
            Err(why) => return failure("compile", why).map(Some),
        };
        // What waiting expressions have spent counts, too: else a chain of variables would multiply the budget.
        let waiting = self.meter.spent();
        if self.bindings.unbilled.saturating_add(waiting) > REQUEST_COST_MAX {
            return Err(Error::CostLimit);
        }
        self.bindings.unbilled += waiting;
        let outcome = run(program.root(), self.bindings, self.depth + 1);
        self.bindings.unbilled -= waiting;
        let value = match outcome.value {
            Err(question @ Error::Ask(_)) => return Err(question),
            value => value.or_else(|why| failure("evaluate", &why.to_string())),
        };
        self.bindings.unbilled = self.bindings.unbilled.saturating_add(outcome.cost);
        self.bindings.computed.insert(name, value.clone());
        if self.bindings.unbilled > REQUEST_COST_MAX { Err(Error::CostLimit) } else { value.map(Some) }
    }

    /// Whether `node` decides. Its failure is kept for the case that nothing else does.
    fn decides(&mut self, node: &Node, decisive: bool, failure: &mut Option<String>) -> Result<bool, Error> {
        match self.truth(node) {
            Err(Error::Failed(why)) => {
                self.meter.allocate(why.len())?;
                failure.get_or_insert(why);
                Ok(false)
            }
            truth => Ok(truth? == decisive),
        }
    }

    fn logic(&mut self, decisive: bool, sides: &[Node; 2]) -> Evaluated<'a> {
        let mut failure = None;
        if self.decides(&sides[0], decisive, &mut failure)? || self.decides(&sides[1], decisive, &mut failure)? {
            return Ok(Value::Bool(decisive));
        }
        failure.map_or(Ok(Value::Bool(!decisive)), fail)
    }

    fn fallback(&mut self, unwraps: bool, sides: &[Node; 2]) -> Evaluated<'a> {
        match self.eval(&sides[0])? {
            Value::Optional(None) => self.eval(&sides[1]),
            Value::Optional(Some(inner)) if unwraps => Ok(Arc::unwrap_or_clone(inner)),
            present @ Value::Optional(_) => Ok(present),
            _ => no_overload(),
        }
    }

    fn bind(&mut self, binding: Binding, sides: &[Node; 2]) -> Evaluated<'a> {
        let before = self.meter.spent();
        let value = match (binding, self.eval(&sides[0])?) {
            (Binding::Plain, value) => value,
            (_, Value::Optional(None)) => return self.meter.charge(2).map(|()| Value::Optional(None)),
            (_, Value::Optional(Some(inner))) => {
                // Upstream evaluates the receiver twice.
                self.meter.charge(self.meter.spent() - before + 2 + u64::from(binding == Binding::OptionalMap))?;
                Arc::unwrap_or_clone(inner)
            }
            _ => return no_overload(),
        };
        self.locals.push(value);
        let body = self.eval(&sides[1])?;
        Ok(if binding == Binding::OptionalMap { Value::optional(Some(body)) } else { body })
    }

    fn call(&mut self, call: &Call) -> Evaluated<'a> {
        let mut arguments = Vec::with_capacity(call.arguments.len());
        for argument in &call.arguments {
            // Upstream evaluates all arguments, and charges for the call, even if one has failed.
            arguments.push(match self.eval(argument) {
                Err(Error::Failed(why)) => self.meter.allocate(why.len()).map(|()| Value::Invalid(why.into()))?,
                value => value?,
            });
        }
        match arguments.iter().find(|argument| matches!(argument, Value::Invalid(_))) {
            Some(failed) => self.meter.charge(1).map(|()| failed.clone()),
            None => self.dispatch(call, &arguments),
        }
    }

    fn dispatch(&mut self, call: &Call, arguments: &[Value<'a>]) -> Evaluated<'a> {
        let Some(overload) = call.overloads.iter().find(|overload| overload.admits(arguments)) else {
            return call.overloads[0].refuse(arguments);
        };
        self.meter.read(arguments.iter().map(Value::bulk).sum())?;
        let price = if call.overloads.len() == 1 { overload.price } else { overload.price.when_ambiguous() };
        // Upstream looks into a list of literals for nothing.
        if price != Price::Member || call.arguments[1].constant().is_none() {
            let cost = price.before(arguments, &mut self.meter)?;
            self.meter.charge(cost)?;
        }
        let (literal, answers) = (call.pattern.as_ref(), &self.bindings.answers[..]);
        let mut context = Context { meter: &mut self.meter, patterns: &mut self.patterns, literal, answers, overload };
        let result = (overload.run)(arguments, &mut context)?;
        self.meter.allocate(result.bulk())?;
        self.meter.charge(price.after(&result))?;
        Ok(result)
    }

    fn item(&mut self, item: &Item) -> Result<Option<Value<'a>>, Error> {
        self.meter.allocate_values(1)?;
        match self.eval(&item.value)? {
            value if !item.optional => Ok(Some(value)),
            Value::Optional(inner) => Ok(inner.map(Arc::unwrap_or_clone)),
            value => fail(format!("cannot initialize optional list element from non-optional value {value}")),
        }
    }

    fn list(&mut self, items: &[Item]) -> Evaluated<'a> {
        self.meter.charge(price::LIST)?;
        let mut values = Vec::new();
        for item in items {
            values.extend(self.item(item)?);
        }
        Ok(Value::list(values))
    }

    fn map(&mut self, name: Option<Arc<str>>, entries: &[(Node, Item)]) -> Evaluated<'a> {
        self.meter.charge(if name.is_some() { price::OBJECT } else { price::MAP })?;
        let mut map = BTreeMap::new();
        for (key, item) in entries {
            let key = Key::new(self.eval(key)?, &mut self.meter)?;
            map.extend(self.item(item)?.map(|value| (key, value)));
        }
        Ok(Value::map(name, map))
    }
}
