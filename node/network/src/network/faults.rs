//! What the network cannot repair. The agent reports the node as not Ready while there is such a fault.
//!
//! Only faults of this machine belong here. One that a Service or a peer can cause would take all nodes out at once.

use std::collections::BTreeMap;

use tokio::sync::watch;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Address,
    Forwarding,
    Firewalld,
    Rules,
    WireGuard,
}

/// Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct Faults(watch::Sender<BTreeMap<Subject, String>>);

impl Faults {
    pub(super) fn set(&self, subject: Subject, cause: Option<String>) {
        self.0.send_if_modified(|faults| match cause {
            None => faults.remove(&subject).is_some(),
            Some(cause) if faults.get(&subject) == Some(&cause) => false,
            Some(cause) => {
                tracing::warn!("the node is not Ready: {cause}");
                faults.insert(subject, cause);
                true
            }
        });
    }

    /// The cause of the most basic fault.
    pub fn first(&self) -> Option<String> {
        self.0.borrow().values().next().cloned()
    }

    pub fn subscribe(&self) -> watch::Receiver<BTreeMap<Subject, String>> {
        self.0.subscribe()
    }
}
