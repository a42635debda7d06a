//! JSONPath in kubectl's dialect, without its templates: `.status.conditions[?(@.type=="Ready")].status`.

mod parse;

use std::cmp::Ordering;

use serde_json::Value;

/// Values that one search looks at. Unions and descents multiply them.
const MAX_VISITS: usize = 100_000;

#[derive(Clone, Debug, PartialEq)]
pub struct JsonPath(Vec<Step>);

#[derive(Clone, Debug, PartialEq)]
enum Step {
    Field(String),
    /// `.*`
    Children,
    /// `..`
    Descendants,
    Index(isize),
    Slice {
        start: Option<isize>,
        end: Option<isize>,
        stride: Option<isize>,
    },
    /// `[0,2]`, `['a','b']`
    Union(Vec<JsonPath>),
    /// The items in which the first path finds something; with a second, something in one of these orders to its find.
    Filter(JsonPath, Option<(&'static [Ordering], JsonPath)>),
    Literal(Value),
    /// A word of kubectl's templates.
    Word,
}

impl JsonPath {
    /// The first value that it finds; none, too, if the path does not fit the object.
    pub fn first<'a>(&'a self, object: &'a Value) -> Option<&'a Value> {
        Search { visits: MAX_VISITS }.path(self, object)?.first().copied()
    }
}

struct Search {
    visits: usize,
}

impl Search {
    fn visit(&mut self, count: usize) -> Option<()> {
        self.visits = self.visits.checked_sub(count)?;
        Some(())
    }

    fn path<'a>(&mut self, path: &'a JsonPath, start: &'a Value) -> Option<Vec<&'a Value>> {
        self.visit(1 + path.0.len())?;
        let mut found = vec![start];
        for step in &path.0 {
            for value in std::mem::take(&mut found) {
                let more = self.step(step, value)?;
                self.visit(more.len())?;
                found.extend(more);
            }
        }
        Some(found)
    }

    fn step<'a>(&mut self, step: &'a Step, value: &'a Value) -> Option<Vec<&'a Value>> {
        let mut found = Vec::new();
        match step {
            Step::Literal(literal) => found.push(literal),
            Step::Word => return None,
            _ if value.is_null() => {}
            Step::Field(name) => found.extend(value.get(name)),
            Step::Children => found.extend(children(value)),
            Step::Descendants => {
                let mut waiting = vec![value];
                while let Some(next) = waiting.pop() {
                    self.visit(1)?;
                    found.extend(children(next).next().map(|_| next));
                    waiting.extend(children(next).rev());
                }
            }
            Step::Index(index) => found.push(value.get(position(*index, value.as_array()?)?)?),
            Step::Slice { start, end, stride } => {
                let items = value.as_array()?;
                let end = end.map_or(Some(items.len()), |end| position(end, items))?;
                let stride = usize::try_from(stride.unwrap_or(1)).ok().filter(|stride| *stride > 0)?;
                found.extend(items.get(position(start.unwrap_or(0), items)?..end)?.iter().step_by(stride));
            }
            Step::Union(paths) => {
                for path in paths {
                    found.extend(self.path(path, value)?);
                }
            }
            Step::Filter(left, comparison) => {
                for item in value.as_array()? {
                    let left = self.path(left, item)?;
                    let passes = match comparison {
                        Some((orders, right)) => compare(&left, orders, &self.path(right, item)?)?,
                        None => !left.is_empty(),
                    };
                    found.extend(passes.then_some(item));
                }
            }
        }
        Some(found)
    }
}

fn children(value: &Value) -> impl DoubleEndedIterator<Item = &Value> {
    value.as_array().into_iter().flatten().chain(value.as_object().into_iter().flat_map(|fields| fields.values()))
}

/// A negative index counts from the end.
fn position(index: isize, items: &[Value]) -> Option<usize> {
    usize::try_from(index).ok().or(items.len().checked_add_signed(index))
}

/// Only single scalars of one type can be compared.
fn compare(left: &[&Value], orders: &[Ordering], right: &[&Value]) -> Option<bool> {
    let order = match (left, right) {
        ([], _) | (_, []) => return Some(false),
        ([Value::String(left)], [Value::String(right)]) => left.cmp(right),
        ([Value::Bool(left)], [Value::Bool(right)]) => left.cmp(right),
        ([left], [right]) if left.is_f64() && right.is_f64() => left.as_f64().partial_cmp(&right.as_f64())?,
        ([left], [right]) => left.as_i64()?.cmp(&right.as_i64()?),
        _ => return None,
    };
    Some(orders.contains(&order))
}
