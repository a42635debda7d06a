//! `quorate history`: the versions of one object, from a member's backups.

use std::fmt::Write as _;
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use quorate_env::Env;
use quorate_operations::undo::diff;
use quorate_operations::undo::kinds::Kinds;
use quorate_operations::undo::past::{self, Item, Past};
use quorate_reflector::client::Client;
use quorate_terminal::escape;
use serde_json::Value;

use crate::flags::commands::{self, Output};
use crate::{command, flags};

#[derive(Debug, Args)]
pub(crate) struct History {
    /// The object, such as deployment/web; it need not exist any more.
    #[arg(value_name = "KIND/NAME")]
    object: String,
    /// The object's namespace [default: that of the kubeconfig's context].
    #[arg(long, short)]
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
    let past = command::block_on(async {
        let (kube, _ca_hash) = command::token::connect(&flags.client).await?;
        let namespace = flags.namespace.clone().unwrap_or_else(|| kube.default_namespace().to_owned());
        let client = Client::new(kube, env).repeating();
        let request = past::about(Some(&flags.object), &namespace, &Kinds::discover(&client).await?)?;
        past::ask(&client, request, "since", since).await
    })?;
    Ok(command::print(&match flags.client.output {
        Output::Json => serde_json::to_string_pretty(&past)? + "\n",
        Output::Text => render(&flags.object, &past)?,
    })?)
}

fn is_creation(item: &Item) -> bool {
    let second = |time: Option<&str>| Some(time?.parse::<Timestamp>().ok()?.as_second());
    let times = second(item.time.as_deref()).zip(second(item.object["metadata"]["creationTimestamp"].as_str()));
    times.is_some_and(|(written, created)| written - created <= 1)
}

fn render(name: &str, past: &Past) -> anyhow::Result<String> {
    if past.items.is_empty() {
        return Ok(format!(
            "{name} has not existed since {}; check --namespace, or look further back with --since\n",
            past.from
        ));
    }
    let (mut text, mut old) = (format!("{name} since {}\n", past.from), &Value::Null);
    for (at, item) in past.items.iter().enumerate() {
        let manager = diff::manager(old, &item.object).map(|manager| format!(" by {}", escape::line(manager)));
        // The first version may be the state at the start, whose predecessor is not known.
        let is_earlier = at == 0 && !is_creation(item);
        let what = match (old, &item.object) {
            (_, Value::Null) => "deleted",
            (Value::Null, _) if is_earlier => "written",
            (Value::Null, _) => "created",
            _ => "changed",
        };
        let time = item.time.as_deref().unwrap_or("earlier");
        writeln!(text, "\n{time}   revision {}   {what}{}", item.revision, manager.unwrap_or_default())?;
        for line in if what == "changed" { diff::lines(old, &item.object) } else { Vec::new() } {
            writeln!(text, "  {line}")?;
        }
        old = &item.object;
    }
    Ok(text)
}
