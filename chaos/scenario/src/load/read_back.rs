//! Looks for acknowledged writes: in each member by itself, and in the application.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result};
use quorate_lab::await_until::await_until;
use quorate_lab::interrupt;
use quorate_reflector::client::text;

use super::socket::is_timeout;
use super::{Sender, config_maps};
use crate::api::Api;
use crate::heartbeat::doing;
use crate::recording::{LostWrite, Writes};
use crate::world::{RUN_LABEL, World, on_each};

const READ_ATTEMPTS: usize = 3;
const READ_PAUSE: Duration = Duration::from_millis(100);
const READERS: usize = 8;

/// How many of the writes to the API, and to the application, have been looked for.
#[derive(Default)]
pub(crate) struct Cursor {
    of_api: usize,
    of_application: usize,
}

pub(crate) fn all(world: &World<'_>) -> Result<Writes> {
    Cursor::default().advance(world)
}

impl Cursor {
    /// Looks for the writes since the last call, so that its cost does not grow with the length of the run.
    pub(crate) fn advance(&mut self, world: &World<'_>) -> Result<Writes> {
        let acknowledged = world.acknowledged.lock()[self.of_api..].to_vec();
        let written = world.written.lock()[self.of_application..].to_vec();
        let count = acknowledged.len() + written.len();
        doing(format_args!("reading {count} acknowledged writes back"));

        let is_all = self.of_api == 0;
        self.of_api += acknowledged.len();
        self.of_application += written.len();

        let mut lost = lost_by_members(world, &acknowledged, is_all)?;
        lost.extend(lost_by_application(world, &written)?);
        let members = if acknowledged.is_empty() { 1 } else { world.apis[0].members() };
        Ok(Writes { acknowledged: count, members, lost })
    }
}

fn lost_by_members(world: &World<'_>, acknowledged: &[(String, f64)], is_all: bool) -> Result<Vec<LostWrite>> {
    let members =
        world.testbed.map_or_else(|| vec!["the cluster".to_owned()], |at| at.topology.names(&at.topology.members(0)));

    let mut lost = Vec::new();
    for (position, member) in members.iter().enumerate().filter(|_| !acknowledged.is_empty()) {
        let missing = missing_on(world, &world.apis[0].only(position), acknowledged, is_all);
        let missing = missing.with_context(|| format!("cannot read the writes back from {member}"))?;
        lost.extend(missing.into_iter().map(|(name, acknowledged)| LostWrite {
            name,
            acknowledged,
            member: member.clone(),
        }));
    }
    Ok(lost)
}

/// A list is the cheaper way to read all of a run's writes, but would also read all for a few.
fn missing_on(world: &World<'_>, api: &Api, writes: &[(String, f64)], is_all: bool) -> Result<Vec<(String, f64)>> {
    let collection = config_maps(world.scenario.namespace());
    if !is_all {
        return find_each(writes, |write| match api.get(&format!("{collection}/{}", write.0)) {
            Ok(_) => Ok(None),
            Err(failure) if failure.code() == Some(404) => Ok(Some(write.clone())),
            Err(failure) => Err(failure.into()),
        });
    }

    let stored = api.list(&collection, &format!("{RUN_LABEL}={}", world.run_id))?;
    let stored: BTreeSet<&str> = stored.iter().map(|object| text(object, "/metadata/name")).collect();
    Ok(writes.iter().filter(|(name, _)| !stored.contains(name.as_str())).cloned().collect())
}

/// Shares the items among the readers.
fn find_each<I: Sync, T: Send>(items: &[I], find: impl Fn(&I) -> Result<Option<T>> + Sync) -> Result<Vec<T>> {
    let shares: Vec<_> = items.chunks(items.len().div_ceil(READERS).max(1)).collect();
    let found = on_each(&shares, |share| share.iter().map(&find).collect::<Result<Vec<_>>>());

    interrupt::check()?;
    Ok(found?.into_iter().flatten().flatten().collect())
}

fn lost_by_application(world: &World<'_>, written: &[(usize, String, f64)]) -> Result<Vec<LostWrite>> {
    let lost = |(index, id, time): &(usize, String, f64)| {
        let sender = Sender::new(world, *index, 0);
        let probe = sender.load.read_back.as_ref().context("the load has no `readBack`")?;
        let why = why_missing(id, world.scenario.settle_timeout, |attempt| sender.send(probe, attempt, id))?;

        let name = why.map(|why| format!("{id} of {} ({why})", sender.load.name));
        anyhow::Ok(name.map(|name| LostWrite { name, acknowledged: *time, member: String::new() }))
    };

    find_each(written, lost)
}

/// None if the write is there. It is read again, since a replica may lag. A read that times out shows nothing either way.
fn why_missing(id: &str, deadline: Duration, read: impl Fn(usize) -> Result<String>) -> Result<Option<String>> {
    let mut why = None;

    for attempt in 0..READ_ATTEMPTS {
        std::thread::sleep(if attempt == 0 { Duration::ZERO } else { READ_PAUSE });
        let answer = await_until(&format!("the read of {id}"), deadline, || match read(attempt) {
            Err(error) if is_timeout(&error) => Err(error),
            answer => Ok(Some(answer)),
        })?;

        why = Some(match answer {
            Ok(answer) if answer.contains(id) => return Ok(None),
            Ok(answer) => format!("the read gave {:?}", answer.chars().take(60).collect::<String>()),
            Err(error) => format!("{error:#}"),
        });
    }

    Ok(why)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::socket::timed_out;

    #[test]
    fn a_read_that_times_out_does_not_show_a_lost_write() {
        let slow = |_| Err(timed_out("exit", Duration::from_secs(5)).context("in db-0"));
        let error = why_missing("1x", Duration::ZERO, slow).unwrap_err();
        assert_eq!(error.to_string(), "the read of 1x: not within 0ns: in db-0: no exit within 5s");

        let why = why_missing("1x", Duration::ZERO, |_| Ok(String::new())).unwrap();
        assert_eq!(why.as_deref(), Some("the read gave \"\""));
    }
}
