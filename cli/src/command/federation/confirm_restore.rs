//! `quorate federation confirm-restore`: shows what a restored hub would change in its members, and lets it.

use std::fmt::Write;
use std::time::Duration;

use anyhow::{bail, ensure};
use clap::Args;
use quorate_federation::client::Client;
use quorate_federation::propagate::inputs::restore::Review;

use super::join::{Hub, POLL};
use crate::{command, flags};

#[derive(Debug, Args)]
pub(crate) struct ConfirmRestore {
    /// The token that was printed below the list. Without it the list is printed, and nothing is changed.
    token: Option<String>,
    /// How long to wait for the hub to read its member clusters, and to accept the confirmation.
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = flags::duration)]
    timeout: Duration,
    #[command(flatten)]
    hub: Hub,
}

pub(super) fn run(flags: &ConfirmRestore) -> anyhow::Result<()> {
    command::block_on(Box::pin(confirm(flags)))
}

/// The first review that is as wanted, or else the last one.
async fn await_review(
    hub: &Client,
    timeout: Duration,
    is_wanted: &(dyn Fn(&Review) -> bool + Sync),
) -> anyhow::Result<Review> {
    let deadline = hub.env().clock.now() + timeout;
    loop {
        let is_late = hub.env().clock.now() >= deadline;
        match Review::read(hub).await? {
            Some(review) if is_late || is_wanted(&review) => return Ok(review),
            None if is_late => bail!("the hub has not looked at its members; see its log"),
            _ => hub.env().clock.sleep(POLL).await,
        }
    }
}

async fn confirm(flags: &ConfirmRestore) -> anyhow::Result<()> {
    let hub = flags.hub.connect().await?;
    let is_ready = |review: &Review| review.unlisted.is_empty() || flags.token.as_ref() == Some(&review.token);
    let review = await_review(&hub, flags.timeout, &is_ready).await?;
    if review.held.is_empty() {
        return Ok(command::print("nothing waits for a confirmation\n")?);
    }
    let Some(token) = &flags.token else { return Ok(command::print(&list(&review))?) };
    ensure!(
        !token.is_empty() && *token == review.token,
        "{token:?} is not the token of the present list; run quorate federation confirm-restore to see both"
    );
    Review::confirm(&hub, token).await?;
    let listed: Vec<_> = review.held.iter().filter(|name| !review.unlisted.contains(name)).cloned().collect();
    let is_released = |after: &Review| !listed.iter().any(|name| after.held.contains(name));
    let after = await_review(&hub, flags.timeout, &is_released).await?;
    ensure!(is_released(&after), "the list has changed; run quorate federation confirm-restore again");
    let mut text = format!("confirmed for {}\n", listed.join(", "));
    if !after.held.is_empty() {
        let _written = writeln!(text, "still held: {}; run this command again", after.held.join(", "));
    }
    Ok(command::print(&text)?)
}

fn list(review: &Review) -> String {
    let mut text = format!("the hub was restored, and changes nothing in {}\n", review.held.join(", "));
    if !review.token.is_empty() {
        let cells = |line: &String| -> [String; 4] {
            let mut words = line.splitn(4, ' ');
            std::array::from_fn(|_| words.next().unwrap_or_default().to_owned())
        };
        let head = ["CLUSTER", "ACTION", "NAMESPACE", "OBJECT"];
        command::table(&mut text, head, review.changes.iter().map(cells).collect());
        let _written = writeln!(
            text,
            "to keep a copy as it is, apply its manifest to the hub (under spec.rollout, then run quorate federation rollout approve --all); to go ahead: quorate federation confirm-restore {}",
            review.token
        );
    }
    if !review.unlisted.is_empty() {
        let names = review.unlisted.join(", ");
        let _written =
            writeln!(text, "not listed, and held until a later confirmation: {names}; see kubectl get clusters");
    }
    text
}
