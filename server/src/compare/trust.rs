//! What follows from a member's verdicts, and which snapshots may enter and leave it. There is no I/O
//! here: `model.rs` checks these rules, and `workers/marks.rs` stores what must outlast a restart.

use afterimage_engine::rule::Rule;

use super::Verdict;
use crate::Index;

/// How far this server's state can be relied on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trust {
    #[default]
    Whole,
    /// Since this marker, or with 0 since before the start.
    Disputed(Index),
    /// The node is to be closed, and opened without its state.
    Outvoted(Index),
    /// That is done, and no majority has agreed with the new state yet.
    Rebuilt,
    /// The cause is not in its data, so the server stops.
    OutvotedAgain(Index),
}

/// What a member's directory records of its [`Reputation`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Marks {
    pub is_confirmed: bool,
    pub is_disputed: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Reputation {
    pub trust: Trust,
    /// The state comes from the log alone, or has been agreed since the last snapshot from a peer.
    is_confirmed: bool,
    /// The end of the newest snapshot that this process has let in.
    pub copied_upto: Index,
}

impl Reputation {
    pub fn open(&mut self, marks: Marks, has_snapshot: bool) {
        self.is_confirmed = marks.is_confirmed || !has_snapshot;
        if marks.is_disputed && self.trust == Trust::Whole {
            self.trust = Trust::Disputed(Index(0));
        }
    }

    pub fn marks(self) -> Marks {
        Marks {
            is_confirmed: self.is_confirmed,
            is_disputed: self.trust.is_disputed(),
        }
    }

    pub fn has_vote(self) -> bool {
        self.is_confirmed || !Rule::CopiesHaveNoVote.is_kept()
    }

    pub fn take(&mut self, verdict: Verdict, index: Index) {
        self.is_confirmed |= verdict == Verdict::Agreed && index > self.copied_upto;
        // If a copy has replaced the disputed state, its agreement says nothing about the dispute.
        let settles = |since| {
            index == since || (index > since && !(Index(1)..=self.copied_upto).contains(&since))
        };
        self.trust = match (self.trust, verdict) {
            (Trust::Whole | Trust::Disputed(_), Verdict::Outvoted) => Trust::Outvoted(index),
            (Trust::Whole, Verdict::Disputed) => Trust::Disputed(index),
            (Trust::Disputed(since), Verdict::Agreed) if settles(since) => Trust::Whole,
            (Trust::Rebuilt, Verdict::Agreed) => Trust::Whole,
            (Trust::Rebuilt, Verdict::Outvoted) => Trust::OutvotedAgain(index),
            (trust, _) => trust,
        };
    }

    /// A majority of votes has agreed after the end of this member's log. The member may take their
    /// snapshot, or else reaches that marker and is judged there.
    pub fn yield_to_majority(&mut self) {
        if self.trust.is_disputed() {
            self.trust = Trust::Whole;
        }
    }

    /// Whether a peer's snapshot up to `last` may replace the state. If so, the member loses its vote.
    pub fn admit_snapshot(&mut self, last: Index) -> bool {
        let is_admitted = matches!(self.trust, Trust::Whole | Trust::Rebuilt)
            || !Rule::DisputesStopSnapshots.is_kept();
        if is_admitted {
            (self.is_confirmed, self.copied_upto) = (false, self.copied_upto.max(last));
        }
        is_admitted
    }

    /// `has_discarded`: the receiver has no state to lose, as when an operator decides a dispute.
    pub fn may_send_snapshot(self, has_discarded: bool) -> bool {
        self.trust == Trust::Whole
            || (self.trust.is_disputed() && has_discarded)
            || !Rule::DisputesStopSnapshots.is_kept()
    }
}

impl Trust {
    pub fn is_disputed(self) -> bool {
        matches!(self, Trust::Disputed(_))
    }

    pub fn is_outvoted(self) -> bool {
        matches!(self, Trust::Outvoted(_) | Trust::OutvotedAgain(_))
    }

    pub(super) fn alarm(self) -> Option<String> {
        Some(match self {
            Trust::Whole => return None,
            Trust::Disputed(Index(0)) => {
                "the members' states differed before its start, and no majority agrees".to_owned()
            }
            Trust::Disputed(index) => {
                format!("the members' states differ after entry {index}, and no majority agrees")
            }
            Trust::Outvoted(index) => {
                format!("its state differs from a majority's after entry {index}, and is rebuilt")
            }
            Trust::Rebuilt => {
                "its state is rebuilt, and no majority has confirmed it yet".to_owned()
            }
            Trust::OutvotedAgain(index) => format!(
                "its rebuilt state also differs from a majority's, after entry {index}: this \
                 server's program or hardware behaves differently, or its digest is not canonical"
            ),
        })
    }
}
