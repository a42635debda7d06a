//! Keeps a client from going back to a cluster that a restore or a recovery has replaced.
//!
//! Such a cluster has the same CAs and often the same addresses, and its members fence themselves only if they reach their
//! successor. So each probe shows the token of the last ready member, and the member that is asked judges by it.

use http::{HeaderMap, HeaderValue, StatusCode};
use quorate_api::quorate::routes::LINEAGE_HEADER;
use tokio::sync::watch;

use super::pool::Finding;

/// The token, which is empty at first. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lineage(watch::Sender<String>);

/// A probe that is under way.
pub(crate) struct Question<'a> {
    lineage: &'a Lineage,
    shown: String,
}

impl Lineage {
    /// Goes on from a stored token, and follows the later ones.
    pub(crate) fn resume(&self, stored: String) -> watch::Receiver<String> {
        self.0.send_replace(stored);
        self.0.subscribe()
    }

    /// The id of the cluster that gave out the token.
    pub(super) fn cluster(&self) -> String {
        self.0.borrow().split(',').next().unwrap_or_default().to_owned()
    }

    pub(crate) fn ask(&self, headers: &mut HeaderMap) -> Question<'_> {
        let shown = self.0.borrow().clone();
        headers.insert(LINEAGE_HEADER, HeaderValue::try_from(&shown).unwrap_or(HeaderValue::from_static("")));

        Question { lineage: self, shown }
    }
}

impl Question<'_> {
    pub(crate) fn answered(self, status: StatusCode, headers: &HeaderMap) -> Finding {
        if !status.is_success() {
            return if status == StatusCode::GONE { Finding::Replaced } else { Finding::Unready };
        }

        let Some(Ok(told)) = headers.get(LINEAGE_HEADER).map(HeaderValue::to_str) else { return Finding::Well };
        let mut finding = Finding::Well;
        self.lineage.0.send_if_modified(|token| {
            if token == told {
                return false;
            }
            // Another probe has brought a token meanwhile, which this member has not judged by.
            if *token != self.shown {
                finding = Finding::Unready;
                return false;
            }
            told.clone_into(token);
            true
        });
        finding
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_answer_of_the_replaced_cluster_does_not_take_the_token_back() {
        let lineage = Lineage::default();
        let stored = lineage.resume("old,0".to_owned());
        let telling =
            |token| HeaderMap::from_iter([(LINEAGE_HEADER.parse().unwrap(), HeaderValue::from_static(token))]);
        let (to_old, to_new) = (lineage.ask(&mut HeaderMap::new()), lineage.ask(&mut HeaderMap::new()));

        assert_eq!(to_new.answered(StatusCode::OK, &telling("new,7,old")), Finding::Well);
        assert_eq!(to_old.answered(StatusCode::OK, &telling("old,0")), Finding::Unready);
        assert_eq!((stored.borrow().as_str(), lineage.cluster().as_str()), ("new,7,old", "new"));
    }
}
