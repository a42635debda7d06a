//! Every operator and function, as rows: names, signatures, price, and what it does.
//!
//! A signature reads `receiver.(argument argument) result`. `A` and `B` stand for any type, `[A]` is a list, `{A B}` a
//! map, `?A` an optional, `#A` a type. `T=int,uint: …` repeats a signature for each of these types.

pub(crate) mod authorizer;
pub(crate) mod convert;
pub(crate) mod formats;
mod lists;
mod network;
mod operators;
pub(crate) mod printf;
pub(crate) mod quantity;
pub(crate) mod semver;
mod strings;
pub(crate) mod time;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use crate::meter::{Meter, fail, no_overload};
use crate::pattern::{Pattern, Recent};
use crate::price::Price;
use crate::value::Evaluated;
use crate::{Decision, Question, Type, Value};

/// Gets arguments that fit one of its signatures.
type Run = for<'a> fn(&[Value<'a>], &mut Context<'_>) -> Evaluated<'a>;

/// Names are parted by spaces, signatures by semicolons.
struct Row(&'static str, &'static str, Price, Run);

const ORDERED: &str = "int,uint,double,bool,duration,timestamp,string,bytes";

pub(crate) struct Context<'a> {
    pub(crate) meter: &'a mut Meter,
    pub(crate) patterns: &'a mut Recent,
    pub(crate) literal: Option<&'a Pattern>,
    pub(crate) answers: &'a [(Question, Decision)],
    pub(crate) overload: &'static Overload,
}

impl Context<'_> {
    fn name(&self) -> &'static str {
        &self.overload.name
    }
}

#[derive(Debug)]
pub(crate) struct Overload {
    pub(crate) name: String,
    pub(crate) is_method: bool,
    pub(crate) parameters: Vec<Type>,
    pub(crate) result: Type,
    pub(crate) price: Price,
    pub(crate) run: Run,
}

static OVERLOADS: LazyLock<BTreeMap<&str, Vec<Overload>>> = LazyLock::new(|| {
    let language = [operators::ROWS, convert::ROWS, time::ROWS, strings::ROWS, lists::ROWS];
    let kubernetes = [network::ROWS, quantity::ROWS, semver::ROWS, formats::ROWS, authorizer::ROWS];
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for row in language.into_iter().chain(kubernetes).flatten() {
        for signature in row.1.replace("ordered", ORDERED).split("; ") {
            let (types, signature) = signature.trim_start_matches("T=").split_once(": ").unwrap_or(("", signature));
            for name in row.0.split(' ') {
                all.entry(name)
                    .or_default()
                    .extend(types.split(',').map(|ty| row.overload(name, &signature.replace('T', ty))));
            }
        }
    }
    all
});

pub(crate) fn overloads(name: &str) -> &'static [Overload] {
    OVERLOADS.get(name).map_or(&[], Vec::as_slice)
}

impl Row {
    fn overload(&self, name: &str, signature: &str) -> Overload {
        let mut rest = signature;
        let mut parameters: Vec<_> = std::iter::from_fn(|| next_type(&mut rest)).collect();
        let result = parameters.pop().unwrap_or(Type::Dyn);
        Overload {
            name: name.to_owned(),
            is_method: signature.contains('.'),
            parameters,
            result,
            price: self.2,
            run: self.3,
        }
    }
}

fn next_type(rest: &mut &str) -> Option<Type> {
    let text = rest.trim_start_matches([' ', '.', '(', ')', ']', '}']);
    let word;
    (word, *rest) = text.split_at_checked(text.bytes().take_while(u8::is_ascii_alphabetic).count().max(1))?;
    Some(match word {
        "[" => Type::list(next_type(rest)?),
        "{" => Type::map(next_type(rest)?, next_type(rest)?),
        "?" => next_type(rest)?.optional(),
        "#" => Type::Of(Arc::new(next_type(rest)?)),
        "A" => Type::Unknown(0),
        "B" => Type::Unknown(1),
        "dyn" => Type::Dyn,
        "duration" => Type::Duration,
        "timestamp" => Type::Timestamp,
        "IP" | "CIDR" => Type::named(&format!("net.{word}")),
        "URL" | "Quantity" | "Semver" | "NamedFormat" => Type::named(&format!("kubernetes.{word}")),
        _ => Type::called(word).unwrap_or_else(|| Type::named(&format!("kubernetes.authorization.{word}"))),
    })
}

impl Overload {
    pub(crate) fn admits(&self, arguments: &[Value<'_>]) -> bool {
        self.parameters.iter().zip(arguments).all(|pair| match pair {
            (Type::Named(name), value) => **name == *value.type_name(),
            (Type::Dyn | Type::Unknown(_), _)
            | (Type::Bool, Value::Bool(_))
            | (Type::Int, Value::Int(_))
            | (Type::Uint, Value::Uint(_))
            | (Type::Double, Value::Double(_))
            | (Type::String, Value::String(_))
            | (Type::Bytes, Value::Bytes(_))
            | (Type::Duration, Value::Duration(_))
            | (Type::Timestamp, Value::Timestamp(_))
            | (Type::List(_), Value::List(_))
            | (Type::Map(..), Value::Map(_))
            | (Type::Optional(_), Value::Optional(_)) => true,
            _ => false,
        })
    }

    /// For values that no overload of this name admits.
    pub(crate) fn refuse<'a>(&self, arguments: &[Value<'a>]) -> Evaluated<'a> {
        let lacks_operator = match arguments.first() {
            Some(Value::Null | Value::Map(_)) => true,
            Some(Value::Bool(_)) => !self.name.contains(['<', '>']),
            Some(Value::List(_)) => self.name != "_+_",
            _ => false,
        };
        match self.name.as_str() {
            "contains" | "startsWith" | "endsWith" | "matches" | "@in" => no_overload(),
            name if name == "size" || (name.starts_with('_') && lacks_operator) => {
                fail(format!("no such overload: {name}"))
            }
            operator if operator.contains('_') => no_overload(),
            name => {
                let types: Vec<_> = arguments.iter().map(Value::type_name).collect();
                fail(format!("no such overload: {name}({})", types.join(", ")))
            }
        }
    }
}

/// What `isLessThan`, `isGreaterThan` and `compareTo` make of an order.
fn compared(name: &str, order: std::cmp::Ordering) -> Value<'static> {
    match name {
        "isLessThan" => Value::Bool(order.is_lt()),
        "isGreaterThan" => Value::Bool(order.is_gt()),
        _ => Value::Int(order as i64),
    }
}
