//! How far all watches of a stream have been served. As etcd, it is told only when all of them are as far, so that it neither
//! passes over an event that is still to come nor goes back behind one that has come.

use std::time::Duration;

use futures::future::{BoxFuture, pending};
use tokio::sync::{mpsc, oneshot};

use super::one::{Control, Held, through};
use super::{Answers, NO_WATCH, answers};
use crate::etcd::Etcd;

/// After a look that found a watch behind.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// Until it has been told; for ever where nobody asks.
pub(super) async fn told(telling: &mut Option<BoxFuture<'static, ()>>) {
    match telling {
        Some(telling) => telling.await,
        None => pending().await,
    }
}

type Watch = mpsc::Sender<Control>;

/// Hold all `watches`, and answer once that is true of all. Only those that are not as far as the others are let go on
/// meanwhile; should one of them read history, that takes long, and all go on before the next look.
pub(super) async fn tell(etcd: Etcd, watches: Vec<Watch>, out: Answers) {
    let clock = etcd.store().0.clock.clone();
    let asked = etcd.head();
    let (mut held, mut others) = (Vec::new(), watches);
    loop {
        if !hold(&mut held, &mut others).await {
            others.extend(held.drain(..).map(|(watch, _)| watch));
            clock.sleep(LOOK_AGAIN).await;
            continue;
        }
        // A client that resumes at a lagging member would be set back, and repeat events. etcd ignores the request too.
        if held.iter().any(|(_, one)| one.after > etcd.head()) {
            return;
        }

        let told = held.iter().map(|(_, one)| one.told.max(one.after)).fold(asked, i64::max);
        let behind = held.extract_if(.., |(_, one)| through(&etcd, &one.served) < told);
        others.extend(behind.map(|(watch, _)| watch));
        if others.is_empty() {
            #[cfg(feature = "seeded-bugs")]
            let told = told + i64::from(crate::bugs::happens(crate::bugs::Bug::EarlyProgress));
            out.send(Ok(answers::progress(etcd.header(told), NO_WATCH))).await.ok();
            return;
        }
    }
}

/// Returns false if one reads history, which ends it.
async fn hold(held: &mut Vec<(Watch, Held)>, others: &mut Vec<Watch>) -> bool {
    while let Some(watch) = others.pop() {
        let (answer, answered) = oneshot::channel();
        let asked = watch.send(Control::Hold(answer)).await;
        // A watch that has ended meanwhile needs nothing more.
        match answered.await {
            Ok(Some(one)) if asked.is_ok() => held.push((watch, one)),
            Ok(None) => {
                others.push(watch);
                return false;
            }
            Ok(Some(_)) | Err(_) => {}
        }
    }
    true
}
