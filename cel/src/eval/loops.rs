//! The macros that go over a list or a map.

use std::collections::BTreeMap;

use super::Machine;
use crate::meter::{fail, no_overload};
use crate::tree::{Gather, Loop};
use crate::value::{Evaluated, Key, List};
use crate::{Error, Value, price};

enum Range<'a> {
    Items(List<'a>),
    Entries(Vec<(Value<'a>, Value<'a>)>),
}

struct Rounds<'a> {
    range: Range<'a>,
    next: usize,
    /// Where the variables of the loop begin among the locals.
    slot: usize,
}

impl<'a> Machine<'a, '_> {
    pub(super) fn each(&mut self, each: &Loop) -> Evaluated<'a> {
        let range = match self.eval(&each.range)? {
            Value::List(list) => Range::Items(list),
            Value::Map(map) => Range::Entries(map.entries(&mut self.meter)?),
            other => return fail(format!("got '{}', expected iterable type", other.go_type())),
        };
        self.meter.charge(each.gather.result_cost())?;
        let rounds = &mut Rounds { range, next: 0, slot: self.locals.len() };
        match each.gather {
            Gather::All | Gather::Exists => self.quantify(each, rounds),
            Gather::ExistsOne => self.exists_one(each, rounds),
            Gather::List => self.gather_list(each, rounds),
            Gather::Map | Gather::Entries => self.gather_map(each, rounds),
        }
    }

    /// Sets the variables for the next round that the filter lets through, if there is one.
    fn advance(&mut self, each: &Loop, rounds: &mut Rounds<'a>) -> Result<bool, Error> {
        loop {
            self.locals.truncate(rounds.slot);
            match &rounds.range {
                Range::Items(list) if rounds.next < list.len() => {
                    self.locals.extend(each.pairs.then(|| Value::count(rounds.next)));
                    self.locals.push(list.get(rounds.next, &mut self.meter)?);
                }
                Range::Entries(entries) if rounds.next < entries.len() => {
                    let (key, value) = &entries[rounds.next];
                    self.locals.push(key.clone());
                    self.locals.extend(each.pairs.then(|| value.clone()));
                }
                _ => return Ok(false),
            }
            rounds.next += 1;
            if each.filter.as_ref().map_or(Ok(true), |filter| self.truth(filter))? {
                return Ok(true);
            }
        }
    }

    fn quantify(&mut self, each: &Loop, rounds: &mut Rounds<'a>) -> Evaluated<'a> {
        let (decisive, mut failure) = (each.gather == Gather::Exists, None);
        while self.advance(each, rounds)? {
            self.meter.charge(each.gather.round_cost())?;
            if self.decides(&each.body, decisive, &mut failure)? {
                // Upstream notices at the start of the next round.
                if self.advance(each, rounds)? {
                    self.meter.charge(each.gather.round_cost() - 1)?;
                }
                return Ok(Value::Bool(decisive));
            }
        }
        failure.map_or(Ok(Value::Bool(!decisive)), fail)
    }

    fn exists_one(&mut self, each: &Loop, rounds: &mut Rounds<'a>) -> Evaluated<'a> {
        let mut found = 0;
        while self.advance(each, rounds)? {
            found += u64::from(self.truth(&each.body)?);
        }
        self.meter.charge(found * each.gather.round_cost())?;
        Ok(Value::Bool(found == 1))
    }

    fn gather_list(&mut self, each: &Loop, rounds: &mut Rounds<'a>) -> Evaluated<'a> {
        let cost = each.gather.round_cost() - each.body.constant().map_or(0, |_| price::LIST);
        let mut items = Vec::new();
        while self.advance(each, rounds)? {
            self.meter.charge(cost)?;
            items.push(self.eval(&each.body)?);
        }
        Ok(Value::list(items))
    }

    fn gather_map(&mut self, each: &Loop, rounds: &mut Rounds<'a>) -> Evaluated<'a> {
        let mut map = BTreeMap::new();
        while self.advance(each, rounds)? {
            self.meter.charge(each.gather.round_cost())?;
            let entries = match self.eval(&each.body)? {
                value if each.gather == Gather::Map => vec![(self.locals[rounds.slot].clone(), value)],
                Value::Map(entries) => entries.entries(&mut self.meter)?,
                _ => return no_overload(),
            };
            for (key, value) in entries {
                if map.insert(Key::new(key.clone(), &mut self.meter)?, value).is_some() {
                    return fail(format!("insert failed: key {key} already exists"));
                }
            }
        }
        Ok(Value::map(None, map))
    }
}
