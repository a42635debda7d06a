//! `quorate history`: the versions of one object or the changes in a namespace, from a member's backups.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use jiff::Timestamp;
use quorate_backup::Spool;
use quorate_env::{Env, Random};
use quorate_operations::undo::changes::Changes;
use quorate_operations::undo::diff;
use quorate_operations::undo::kinds::Kinds;
use quorate_operations::undo::past::{History as _, Item, Past, Subject, When};
use quorate_operations::undo::stash::{Overflow, Stash};
use quorate_reflector::client::Client;
use quorate_terminal::escape;
use serde_json::Value;

use crate::flags::commands::{self, Output};
use crate::{command, flags};

/// Without `$TMPDIR`. `/tmp` is often in memory.
const TEMPORARY_FOLDER: &str = "/var/tmp";

#[derive(Debug, Args)]
pub(crate) struct History {
    /// The object, such as deployment/web; it need not exist any more [default: all that changed in the namespace].
    #[arg(value_name = "KIND/NAME")]
    object: Option<String>,
    /// The namespace [default for one object: that of the kubeconfig's context].
    #[arg(long, short, required_unless_present = "object")]
    namespace: Option<String>,
    /// How far to look back; the member replays that much of its log.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = flags::duration)]
    since: Duration,
    #[command(flatten)]
    client: commands::Client,
}

pub(crate) fn run(flags: &History) -> anyhow::Result<()> {
    let env = Env::real();
    let since = env.clock.wall().saturating_sub(flags.since)?.max(Timestamp::UNIX_EPOCH);
    command::block_on(async {
        let kube = command::token::connect(&flags.client).await?;
        let namespace = flags.namespace.clone().unwrap_or_else(|| kube.default_namespace().to_owned());
        let client = Client::new(kube, env).repeating();
        let subject = Subject::parse(flags.object.as_deref(), &namespace, &Kinds::discover(&client).await?)?;
        let stash = stash(client.env());

        let Some(object) = &flags.object else {
            let changes = Changes::read(&client, &subject, since, &stash).await?;
            return Ok(command::print(&match flags.client.output {
                Output::Json => serde_json::to_string_pretty(&changes)? + "\n",
                Output::Text => changes.render(&namespace),
            })?);
        };
        let past = client.ask(&subject, When::Since(since), &|item| stash.stow_item(item).map(Some)).await?;
        match flags.client.output {
            Output::Json => print_json(past, &stash),
            Output::Text => print_versions(object, past, &stash),
        }
    })
}

/// It overflows into an encrypted temporary file.
pub(super) fn stash(env: &Env) -> Stash {
    Stash::new(Box::new(TemporaryFile { random: env.random.clone(), spool: None }))
}

/// It is created at the first write.
struct TemporaryFile {
    random: Random,
    spool: Option<Spool>,
}

impl Overflow for TemporaryFile {
    fn put(&mut self, record: &[u8]) -> anyhow::Result<u64> {
        let mut put = || {
            if let Some(spool) = &self.spool {
                return spool.put(record);
            }
            let folder = std::env::var_os("TMPDIR").filter(|folder| !folder.is_empty());
            let folder = folder.map_or_else(|| TEMPORARY_FOLDER.into(), PathBuf::from);
            self.spool.insert(Spool::temporary(&folder, &self.random)?).put(record)
        };
        put().context("the objects need a temporary file of their size; TMPDIR chooses its folder")
    }

    fn get(&self, place: u64) -> anyhow::Result<Vec<u8>> {
        self.spool.as_ref().context("nothing was written to the temporary file")?.get(place)
    }
}

/// One version at a time, since there may be a thousand large ones.
fn print_json(past: Past, stash: &Stash) -> anyhow::Result<()> {
    let Past { from, complete, items } = past;
    command::print(&format!("{{\n  \"from\": {},\n  \"complete\": {complete},\n  \"items\": [", Value::from(from)))?;

    for (at, item) in items.into_iter().enumerate() {
        let text = serde_json::to_string_pretty(&Item { object: stash.whole(&item.object)?, ..item })?;
        command::print(&format!("{}\n    {}", if at == 0 { "" } else { "," }, text.replace('\n', "\n    ")))?;
    }
    Ok(command::print("\n  ]\n}\n")?)
}

fn is_creation(item: &Item) -> bool {
    let second = |time: Option<&str>| Some(time?.parse::<Timestamp>().ok()?.as_second());
    let times = second(item.time.as_deref()).zip(second(item.object["metadata"]["creationTimestamp"].as_str()));
    times.is_some_and(|(written, created)| written - created <= 1)
}

fn print_versions(name: &str, Past { from, items, .. }: Past, stash: &Stash) -> anyhow::Result<()> {
    if items.is_empty() {
        let advice = "check --namespace, or look further back with --since";
        return Ok(command::print(&format!("{name} has not existed since {from}; {advice}\n"))?);
    }
    command::print(&format!("{name} since {from}\n"))?;

    let mut old = Value::Null;
    for (at, item) in items.into_iter().enumerate() {
        let item = Item { object: stash.whole(&item.object)?, ..item };
        let manager = diff::manager(&old, &item.object).map(|manager| format!(" by {}", escape::line(manager)));
        // The first version may be the state at the start, whose predecessor is not known.
        let is_earlier = at == 0 && !is_creation(&item);
        let what = match (&old, &item.object) {
            (_, Value::Null) => "deleted",
            (Value::Null, _) if is_earlier => "written",
            (Value::Null, _) => "created",
            _ => "changed",
        };
        let time = item.time.as_deref().unwrap_or(if at == 0 { "earlier" } else { "in a gap of the backups" });
        let mut text = format!("\n{time}   revision {}   {what}{}\n", item.revision, manager.unwrap_or_default());
        for line in if what == "changed" { diff::lines(&old, &item.object) } else { Vec::new() } {
            writeln!(text, "  {line}")?;
        }
        command::print(&text)?;
        old = item.object;
    }
    Ok(())
}
