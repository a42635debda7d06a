//! What an expression costs at most, by the sizes that shapes allow.
//!
//! The figure decides whether a definition is accepted, so it is upstream's even where that is not an upper bound.

use crate::library::Overload;
use crate::price::{self, Price, producing, reading, scaled};
use crate::tree::{Access, Binding, Call, Gather, Kind, Loop, Node};
use crate::{Environment, Shape, Type, Value, shape};

const ADDRESS_BYTES_MAX: u64 = 16;
/// A quarter of the longest pattern that a named format is taken to have.
const FORMAT_COST_PER_READING: u64 = 32;

pub(crate) fn max_cost(environment: &Environment, root: &Node) -> u64 {
    Estimator { environment, locals: Vec::new() }.node(root).cost
}

#[derive(Clone, Copy, Default)]
enum Origin<'a> {
    #[default]
    Computed,
    Declared(&'a Shape),
    /// Below something declared, where no shape says more.
    Lost,
}

#[derive(Clone, Copy, Default)]
struct Bound<'a> {
    cost: u64,
    size: Option<u64>,
    /// The sizes of the keys and the values of a container that the expression builds.
    entries: Option<(u64, u64)>,
    origin: Origin<'a>,
}

impl Bound<'_> {
    fn costing(cost: u64) -> Self {
        Self { cost, ..Self::default() }
    }

    fn size(self) -> u64 {
        self.size.unwrap_or(u64::MAX)
    }

    fn declared_size(self) -> Option<u64> {
        if let Origin::Declared(shape) = self.origin { Some(shape.0.size_max) } else { None }
    }

    fn entries_with(self, other: Self) -> Option<(u64, u64)> {
        self.entries.zip(other.entries).map(|(left, right)| (left.0.max(right.0), left.1.max(right.1)))
    }
}

fn sum(costs: &[u64]) -> u64 {
    costs.iter().copied().fold(0, u64::saturating_add)
}

struct Estimator<'a> {
    environment: &'a Environment,
    locals: Vec<Bound<'a>>,
}

impl<'a> Estimator<'a> {
    /// Upstream takes a part of something computed, and the name of a type, for the variable that the rule is about.
    fn subject(&self) -> Origin<'a> {
        self.environment.globals.first().map_or(Origin::Lost, |global| Origin::Declared(&global.1))
    }

    fn part(&self, of: Bound<'a>, step: impl FnOnce(&'a Shape) -> Option<&'a Shape>) -> Bound<'a> {
        let origin = match of.origin {
            Origin::Computed => self.subject(),
            Origin::Declared(shape) => step(shape).map_or(Origin::Lost, Origin::Declared),
            Origin::Lost => Origin::Lost,
        };
        Bound { origin, ..Bound::default() }
    }

    fn node(&mut self, node: &Node) -> Bound<'a> {
        let bound = match &node.kind {
            Kind::Literal(Value::Type(_)) => Bound { origin: self.subject(), ..Bound::costing(1) },
            Kind::Literal(value) => Bound { size: Some(value.size() as u64), ..Bound::default() },
            Kind::Folded(_, written) => self.node(written),
            Kind::Global(name) => Bound {
                origin: self.environment.global(name).map_or(Origin::Lost, Origin::Declared),
                ..Bound::costing(1)
            },
            Kind::Local(slot) => {
                let local = self.locals[*slot];
                Bound { cost: 1, size: local.declared_size().or(local.size), ..local }
            }
            Kind::Select(operand, field, access) => self.select(operand, field, *access),
            Kind::Index(sides, access) => self.index(sides, *access),
            Kind::Logic { sides, .. } => Bound::costing(sum(&[self.node(&sides[0]).cost, self.node(&sides[1]).cost])),
            Kind::Fallback { sides, .. } => {
                Bound::costing(sum(&[1, self.node(&sides[0]).cost, self.node(&sides[1]).cost]))
            }
            Kind::Choice(parts) => {
                let (condition, yes, no) = (self.node(&parts[0]), self.node(&parts[1]), self.node(&parts[2]));
                let cost = sum(&[condition.cost, yes.cost.max(no.cost)]);
                Bound { size: Some(yes.size().max(no.size())), entries: yes.entries_with(no), ..Bound::costing(cost) }
            }
            Kind::Call(call) => self.call(call),
            Kind::List(items) => self.container(price::LIST, items.iter().map(|item| (None, &item.value)).collect()),
            Kind::Map(name, entries) => {
                let base = if name.is_some() { price::OBJECT } else { price::MAP };
                self.container(base, entries.iter().map(|(key, item)| (Some(key), &item.value)).collect())
            }
            Kind::Loop(each) => self.each(each),
            Kind::Bind(binding, sides) => self.bind(*binding, sides),
        };
        Bound { size: bound.size.or(bound.declared_size()).or(node.ty.has_fixed_size().then_some(1)), ..bound }
    }

    fn select(&mut self, operand: &Node, field: &str, access: Access) -> Bound<'a> {
        let of = self.node(operand);
        let is_charged = matches!(operand.ty, Type::Map(..) | Type::Object(_) | Type::Named(_));
        match access {
            Access::Presence => Bound::costing(of.cost),
            Access::Optional => Bound::costing(sum(&[of.cost, 1])),
            Access::Required => {
                let part = self.part(of, |shape| self.environment.part_named(shape, &shape::unescape(field)));
                Bound { cost: sum(&[of.cost, is_charged.into()]), ..part }
            }
        }
    }

    fn index(&mut self, sides: &[Node; 2], access: Access) -> Bound<'a> {
        let of = self.node(&sides[0]);
        let cost = sum(&[of.cost, self.node(&sides[1]).cost, 1]);
        if access == Access::Optional || matches!(sides[0].ty, Type::Optional(_)) {
            return Bound::costing(cost);
        }
        Bound { cost, size: of.entries.map(|sizes| sizes.1), ..self.part(of, Shape::element) }
    }

    fn container(&mut self, mut cost: u64, entries: Vec<(Option<&Node>, &Node)>) -> Bound<'a> {
        let (size, mut keys, mut values) = (Some(entries.len() as u64), 0, 0);
        for (key, value) in entries {
            let (key, value) = (key.map(|key| self.node(key)), self.node(value));
            cost = sum(&[cost, key.map_or(0, |key| key.cost), value.cost]);
            (keys, values) = (key.map_or(1, Bound::size).max(keys), value.size().max(values));
        }
        Bound { size, entries: Some((keys, values)), ..Bound::costing(cost) }
    }

    fn each(&mut self, each: &Loop) -> Bound<'a> {
        let (range, outer) = (self.node(&each.range), self.locals.len());
        let is_list = matches!(each.range.ty, Type::List(_));
        if each.pairs || !is_list {
            self.locals
                .push(Bound { size: range.entries.map(|sizes| sizes.0), ..self.part(range, |map| map.0.key.as_ref()) });
        }
        if each.pairs || is_list {
            self.locals.push(Bound { size: range.entries.map(|sizes| sizes.1), ..self.part(range, Shape::element) });
        }
        let (filter, body) = (each.filter.as_ref().map_or(0, |filter| self.node(filter).cost), self.node(&each.body));
        self.locals.truncate(outer);
        let (start, size, entries) = match each.gather {
            Gather::All | Gather::Exists | Gather::ExistsOne => (0, 1, None),
            Gather::List => (price::LIST, range.size(), Some((1, body.size()))),
            Gather::Map | Gather::Entries => (price::MAP, range.size(), None),
        };
        let rounds = sum(&[filter, body.cost, each.gather.round_cost()]).saturating_mul(range.size());
        Bound {
            size: Some(size),
            entries,
            ..Bound::costing(sum(&[range.cost, start, rounds, each.gather.result_cost()]))
        }
    }

    fn bind(&mut self, binding: Binding, sides: &[Node; 2]) -> Bound<'a> {
        let value = self.node(&sides[0]);
        self.locals.push(if binding == Binding::Plain { value } else { Bound::default() });
        let body = self.node(&sides[1]);
        self.locals.pop();
        let cost = sum(&[price::LIST, value.cost, body.cost]);
        match binding {
            Binding::Plain => Bound { cost, origin: Origin::Computed, ..body },
            Binding::OptionalMap => Bound::costing(sum(&[cost, value.cost, 3])),
            Binding::OptionalFlatMap => Bound::costing(sum(&[cost, value.cost, 2])),
        }
    }

    fn call(&mut self, call: &Call) -> Bound<'a> {
        let mut bounds = Vec::new();
        for argument in &call.arguments {
            bounds.push(self.node(argument));
        }
        let given = Arguments { nodes: &call.arguments, bounds: &bounds };
        let own = call.overloads.iter().map(|overload| given.cost(overload)).max().unwrap_or(1);
        let entries = match (call.overloads[0].name.as_str(), &bounds[..]) {
            ("dyn", [only]) => only.entries,
            ("_+_", [left, right]) => left.entries_with(*right),
            _ => None,
        };
        let size = call.overloads.iter().filter_map(|overload| given.result_size(overload)).max();
        Bound { size, entries, ..Bound::costing(bounds.iter().map(|bound| bound.cost).fold(own, u64::saturating_add)) }
    }
}

struct Arguments<'a> {
    nodes: &'a [Node],
    bounds: &'a [Bound<'a>],
}

impl Arguments<'_> {
    fn size(&self, index: usize) -> u64 {
        self.bounds.get(index).map_or(0, |bound| bound.size())
    }

    fn number(&self, index: usize) -> Option<u64> {
        match self.nodes.get(index)?.kind {
            Kind::Literal(Value::Int(number)) => Some(number.max(0).unsigned_abs()),
            _ => None,
        }
    }

    fn item_size(&self) -> u64 {
        match (&self.nodes[0].ty, self.bounds[0].origin) {
            (Type::List(_), Origin::Declared(list)) => list.element().map_or(u64::MAX, |item| item.0.size_max),
            (Type::List(_), _) => u64::MAX,
            _ => 0,
        }
    }

    fn cost(&self, overload: &Overload) -> u64 {
        let Some(receiver) = self.nodes.first() else { return 1 };
        let (first, second, result) = (self.size(0), self.size(1), self.result_size(overload).unwrap_or(u64::MAX));
        let holds_text = |ty: &Type| matches!(ty, Type::List(items) if matches!(**items, Type::String | Type::Bytes));
        match (overload.price, &receiver.ty) {
            (Price::Walk, ty) if holds_text(ty) => first.saturating_mul(1 + reading(self.item_size())),
            (Price::Walk, ty) if matches!(ty, Type::List(_)) || overload.name == "includes" => first,
            (Price::Walk, _) => reading(first),
            (Price::Join, _) => reading(result),
            (Price::Produce, _) => producing(result),
            (Price::Flatten, _) if self.nodes.len() == 1 => producing(first),
            (Price::Flatten, _) => producing(first.saturating_mul(self.number(1).unwrap_or(u64::MAX))),
            (Price::Sort, _) => {
                producing(scaled(result, if overload.parameters.iter().any(holds_text) { 2.1 } else { 2.0 }))
            }
            (Price::Validate, _) => reading(second).saturating_mul(FORMAT_COST_PER_READING),
            (Price::Network { .. }, _) => overload.price.of_sizes(ADDRESS_BYTES_MAX, second),
            (Price::Compare, Type::Named(name)) if overload.name == "_==_" && receiver.ty == self.nodes[1].ty => {
                match &**name {
                    "kubernetes.NamedFormat" => 7,
                    "kubernetes.URL" => reading(self.bounds[1].size.unwrap_or(1)),
                    _ => 1,
                }
            }
            (price, _) => price.of_sizes(first, second),
        }
    }

    fn result_size(&self, overload: &Overload) -> Option<u64> {
        let (first, second) = (self.size(0), self.size(1));
        Some(match (overload.name.as_str(), overload.price) {
            ("_+_", _) if !overload.result.has_fixed_size() => first.saturating_add(second),
            ("bytes", Price::Convert) => first.saturating_mul(4),
            ("strings.quote", _) => sum(&[first, first, 2]),
            ("string", Price::Convert) | ("dyn" | "url" | "jsonpatch.escapeKey" | "reverse" | "flatten", _) => first,
            ("lowerAscii" | "upperAscii" | "substring" | "trim" | "find" | "findAll", _) => first,
            ("replace", _) => match self.nodes[1].constant().map_or(0, |old| old.size() as u64) {
                0 => sum(&[first.saturating_add(1).saturating_mul(self.size(2)), first]),
                old if self.size(2) <= old => first,
                old => first.div_ceil(old).saturating_mul(self.size(2)),
            },
            ("split", _) => self.nodes.get(2).and_then(Node::constant).map_or(first, |most| most.int().cast_unsigned()),
            ("join", _) => {
                sum(&[first.saturating_mul(self.item_size()), first.saturating_sub(1).saturating_mul(second)])
            }
            ("slice", _) => self.number(2).unwrap_or(first).saturating_sub(self.number(1).unwrap_or(0)),
            ("lists.range", _) => self.number(0).unwrap_or(u64::MAX),
            (_, Price::Sort) => first.saturating_mul(first),
            _ => return None,
        })
    }
}
