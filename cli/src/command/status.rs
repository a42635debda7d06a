//! `quorate status`: the members as one of them sees them, and the nodes.

mod can_lose;
mod fresh;

use std::time::Duration;

use quorate_env::{Clock, Env};
use quorate_operations::status::{ask, ask_member, render};
use quorate_reflector::client::{Client, Request};

use crate::command;
use crate::flags::commands::{Output, Status as Flags};

/// A cluster without a quorum must still show its status promptly.
const HUB_PROBE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn run(flags: &Flags) -> anyhow::Result<()> {
    let (text, differing) = command::block_on(async {
        let clock = Clock::real();
        let mut footer = "";
        let status = if flags.store.is_empty() {
            let client = command::token::connect(&flags.client).await?;
            if !flags.can_lose.is_empty() {
                fresh::await_heartbeats(&client, &clock).await?;
            }
            let status = ask(&client, &clock).await?;
            if !flags.can_lose.is_empty() {
                return Ok((can_lose::answer(client, &status, flags, Env::real()).await?, Vec::new()));
            }
            if is_hub(client).await {
                footer = "\nThis is a federation hub; `quorate federation status` shows its clusters.\n";
            }
            status
        } else {
            flags.store.first(async |url| ask_member(&flags.store.client(url)?, &clock).await).await?
        };
        let text = match flags.client.output {
            Output::Json => serde_json::to_string_pretty(&status)? + "\n",
            Output::Text => render(&status) + footer,
        };
        Ok((text, status.lasting_differences))
    })?;

    command::print(&text)?;
    anyhow::ensure!(
        differing.is_empty(),
        "the members have differed in --{} for over a minute; finish the change on all of them, or undo it",
        differing.join(", --")
    );
    Ok(())
}

async fn is_hub(client: kube::Client) -> bool {
    let request = Request::get(quorate_federation::cluster::PATH).query("limit", "1").timeout(HUB_PROBE_TIMEOUT);

    Client::new(client, Env::real()).attempt(&request).await.is_ok()
}
