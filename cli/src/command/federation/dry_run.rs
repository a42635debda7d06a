//! `--dry-run` of `place`, `drain` and `rebalance`.

use quorate_federation::client::Client;
use quorate_federation::propagate::inputs::restore::Review;
use quorate_federation::propagate::preview::Preview;

use crate::command;

pub(super) async fn print(hub: &Client, mut preview: Preview) -> anyhow::Result<()> {
    let mut text = String::new();
    if preview.rows.is_empty() {
        text.push_str("nothing would start or stop\n");
    } else {
        command::table(&mut text, ["NAMESPACE", "OBJECT", "CLUSTER", "ACTION", "DETAILS"], preview.rows);
    }
    if let Some(review) = Review::read(hub).await?.filter(|review| !review.held.is_empty()) {
        let held = review.held.join(", ");
        preview.notes.push(format!("the hub was restored and holds {held}; see quorate federation confirm-restore"));
    }
    text.extend(preview.notes.iter().map(|note| format!("warning: {note}\n")));
    Ok(command::print(&text)?)
}
