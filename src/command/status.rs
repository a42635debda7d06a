//! `quorate status`: the members as one of them sees them, and the nodes.

mod can_lose;
mod fresh;

use quorate_env::{Clock, Env};
use quorate_operations::status::{ask, ask_member, render};

use crate::command;
use crate::flags::commands::{Output, Status as Flags};

pub(crate) fn run(flags: &Flags) -> anyhow::Result<()> {
    let text = command::block_on(async {
        let clock = Clock::real();
        let status = if flags.store.is_empty() {
            let (client, _ca) = command::token::connect(&flags.client).await?;
            if !flags.can_lose.is_empty() {
                fresh::await_heartbeats(&client, &clock).await?;
            }
            let status = ask(&client, &clock).await?;
            if !flags.can_lose.is_empty() {
                return can_lose::answer(client, &status, &flags.can_lose, Env::real()).await;
            }
            status
        } else {
            flags.store.first(async |url| ask_member(&flags.store.client(url)?, &clock).await).await?
        };
        Ok(match flags.client.output {
            Output::Json => serde_json::to_string_pretty(&status)? + "\n",
            Output::Text => render(&status),
        })
    })?;
    Ok(command::print(&text)?)
}
