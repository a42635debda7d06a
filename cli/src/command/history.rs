//! `quorate history`: the versions of one object or the changes in a namespace, from a member's backups.

use std::fmt::Write as _;
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use quorate_env::Env;
use quorate_operations::undo::changes::Changes;
use quorate_operations::undo::diff;
use quorate_operations::undo::kinds::Kinds;
use quorate_operations::undo::past::{History as _, Item, Past, Subject, When};
use quorate_reflector::client::Client;
use quorate_terminal::escape;
use serde_json::Value;

use crate::flags::commands::{self, Output};
use crate::{command, flags};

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
    let text = command::block_on(async {
        let kube = command::token::connect(&flags.client).await?;
        let namespace = flags.namespace.clone().unwrap_or_else(|| kube.default_namespace().to_owned());
        let client = Client::new(kube, env).repeating();
        let subject = Subject::parse(flags.object.as_deref(), &namespace, &Kinds::discover(&client).await?)?;
        let past = client.ask(&subject, When::Since(since)).await?;

        anyhow::Ok(match (&flags.object, &flags.client.output) {
            (Some(_), Output::Json) => serde_json::to_string_pretty(&past)? + "\n",
            (Some(object), Output::Text) => render(object, &past)?,
            (None, Output::Json) => serde_json::to_string_pretty(&Changes::of(past)?)? + "\n",
            (None, Output::Text) => Changes::of(past)?.render(&namespace),
        })
    })?;
    Ok(command::print(&text)?)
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
        let time = item.time.as_deref().unwrap_or(if at == 0 { "earlier" } else { "in a gap of the backups" });
        writeln!(text, "\n{time}   revision {}   {what}{}", item.revision, manager.unwrap_or_default())?;
        for line in if what == "changed" { diff::lines(old, &item.object) } else { Vec::new() } {
            writeln!(text, "  {line}")?;
        }
        old = &item.object;
    }
    Ok(text)
}
