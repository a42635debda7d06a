//! How much of a new leader's log its voters hold, as their votes have shown.
//!
//! openraft looks for the end of a follower's log by bisection, and each step costs a round trip before the first commit.
//! The steps that a vote has already answered need not be sent.

use std::collections::BTreeMap;

use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};

use crate::raft::{LeaderId, TypeConfig};
use crate::status::MemberId;

/// For each voter: the election, and the indexes of the candidate's log for which a probe can still be skipped.
#[derive(Debug, Default)]
pub(crate) struct Tails(BTreeMap<MemberId, (LeaderId, std::ops::Range<u64>)>);

impl Tails {
    /// Two logs that end in entries of one leader are equal as far as the shorter one goes. A voter has synced its log
    /// before it grants a vote, and from then on takes no entry from an earlier leader.
    pub(crate) fn note(&mut self, voter: MemberId, asked: &VoteRequest<TypeConfig>, answer: &VoteResponse<TypeConfig>) {
        if let Some((own, theirs)) = asked.last_log_id.zip(answer.last_log_id)
            && answer.vote_granted
            && own.leader_id == theirs.leader_id
        {
            self.0.insert(voter, (asked.vote.leader_id, 0..own.index.min(theirs.index)));
        }
    }

    /// Whether `probe` may be answered with its own previous entry, without being sent.
    ///
    /// That answer accepts none of its entries, so openraft does not count it as a confirmation of leadership, on which
    /// linearizable reads rest. A probe that reaches the leader's own entries is sent, since it commits them.
    pub(crate) fn skips(&mut self, voter: MemberId, probe: &AppendEntriesRequest<TypeConfig>) -> bool {
        let Some((election, held)) = self.0.get_mut(&voter) else { return false };
        let Some((previous, last)) = probe.prev_log_id.zip(probe.entries.last()) else { return false };
        let skips = *election == probe.vote.leader_id
            && last.log_id.leader_id.term < election.term
            && held.contains(&previous.index);
        if skips {
            // The same probe comes again when the bisection has ended.
            held.start = previous.index + 1;
        }
        skips
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{Entry, LogId, Payload, Vote};

    const VOTER: MemberId = 2;

    fn id(term: u64, index: u64) -> LogId {
        LogId::new(Vote::new(term, 1).leader_id, index)
    }

    /// After an election in term 5, by a log that ends at entry 1,000 of term 4.
    fn tails(theirs: LogId, granted: bool) -> Tails {
        let (mut tails, vote) = (Tails::default(), Vote::new(5, 1));
        tails.note(VOTER, &VoteRequest::new(vote, Some(id(4, 1000))), &VoteResponse::new(vote, Some(theirs), granted));
        tails
    }

    fn probe(term: u64, previous: u64, last: LogId) -> AppendEntriesRequest<TypeConfig> {
        AppendEntriesRequest {
            vote: Vote::new_committed(term, 1),
            prev_log_id: Some(id(4, previous)),
            entries: vec![Entry { log_id: last, payload: Payload::Blank }],
            leader_commit: None,
        }
    }

    #[test]
    fn a_probe_within_the_voters_log_is_skipped_once() {
        let mut tails = tails(id(4, 900), true);
        let skipped = [500, 500, 750, 920].map(|previous| tails.skips(VOTER, &probe(5, previous, id(4, 950))));
        assert_eq!(skipped, [true, false, true, false]);
    }

    #[test]
    fn what_no_vote_has_shown_is_sent() {
        let old = probe(5, 500, id(4, 600));
        assert!(!tails(id(4, 900), false).skips(VOTER, &old), "a refusal promises nothing");
        assert!(!tails(id(3, 900), true).skips(VOTER, &old), "the logs may have diverged");
        assert!(!tails(id(4, 900), true).skips(3, &old), "another member");
        assert!(!tails(id(4, 900), true).skips(VOTER, &probe(6, 500, id(4, 600))), "a later election");
        assert!(!tails(id(4, 900), true).skips(VOTER, &probe(5, 500, id(5, 1001))), "it would commit");
    }
}
