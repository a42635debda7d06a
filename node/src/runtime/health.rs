//! What a person is told of the container runtime: that it cannot be used and what to do, and that it can be again.
//! Told when it changes, not at each look.

use std::path::Path;

use parking_lot::Mutex;

/// How a containerd answers that has no CRI.
const NO_CRI: &str = "unknown service runtime.v1";

/// See the module.
#[derive(Debug, Default)]
pub struct RuntimeHealth {
    socket: String,
    /// The next step, unless the complaint itself tells a better one.
    advice: String,
    last: Mutex<Option<String>>,
}

/// What is to be said.
#[derive(Debug, PartialEq, Eq)]
enum Change {
    /// Why, and the next step.
    Worse {
        why: String,
        advice: String,
    },
    Better,
}

impl RuntimeHealth {
    pub(crate) fn external(socket: &Path) -> Self {
        let advice = "start the containerd that listens there, or name its socket with --containerd-address";
        Self { socket: socket.display().to_string(), advice: advice.to_owned(), last: Mutex::default() }
    }

    pub(crate) fn private(socket: &Path, log: &Path) -> Self {
        let advice = format!("it is started again if it has ended; its log is {}", log.display());
        Self { socket: socket.display().to_string(), advice, last: Mutex::default() }
    }

    /// What was found at a look: why the runtime cannot be used, if it cannot.
    pub fn found(&self, why: Option<String>) {
        match self.change(why) {
            Some(Change::Worse { why, advice }) => {
                let socket = &self.socket;
                tracing::warn!(socket, error = why, "the container runtime cannot be used, no pod starts: {advice}");
            }
            Some(Change::Better) => tracing::info!(socket = self.socket, "the container runtime can be used again"),
            None => {}
        }
    }

    fn change(&self, now: Option<String>) -> Option<Change> {
        let mut last = self.last.lock();
        if *last == now {
            return None;
        }
        last.clone_from(&now);
        let Some(why) = now else { return Some(Change::Better) };
        let advice = if why.contains(NO_CRI) {
            "its CRI plug-in is off: take cri out of disabled_plugins in its configuration, and restart it".to_owned()
        } else {
            self.advice.clone()
        };
        Some(Change::Worse { why, advice })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_told_once_with_the_next_step() {
        let health = RuntimeHealth { socket: "/run/c.sock".into(), advice: "start it".into(), last: Mutex::default() };
        let worse = |why: &str, advice: &str| Some(Change::Worse { why: why.into(), advice: advice.into() });
        assert_eq!(health.change(None), None);
        assert_eq!(health.change(Some("gone".into())), worse("gone", "start it"));
        assert_eq!(health.change(Some("gone".into())), None);
        assert_eq!(health.change(Some("slow".into())), worse("slow", "start it"));
        assert_eq!(health.change(None), Some(Change::Better));
        assert_eq!(health.change(None), None);
        let old = "rpc error: code = Unimplemented desc = unknown service runtime.v1.RuntimeService";
        let advice = "its CRI plug-in is off: take cri out of disabled_plugins in its configuration, and restart it";
        assert_eq!(health.change(Some(old.into())), worse(old, advice));
    }
}
