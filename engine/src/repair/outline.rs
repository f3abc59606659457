//! What an envelope says of its sender's log, and how two logs are found to have forked.

use crate::ids::{Index, NodeId};
use crate::raft::history::{History, TermStart};

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Outline {
    pub history: History,
    pub committed: Index,
    /// The terms of the entries in the files that were set aside.
    pub aside: Vec<TermStart>,
    /// The members by the sender's log, without the sender and the receiver. With holdings, a sender
    /// that knows the voters adds those whose removal may be undone, and itself to show that it has.
    pub others: Vec<NodeId>,
}

impl Outline {
    /// The first entry of a term that had another leader in this `history`, or in the files `aside`.
    pub fn reused_term(&self, history: &History, aside: &[TermStart]) -> Option<Index> {
        let theirs = self.history.starts.iter().chain(&self.aside);
        theirs.filter(|it| it.nonce != 0).find_map(|theirs| {
            let in_log = history.find(theirs.term).map(|(start, _)| start);
            let mut own = in_log.iter().chain(aside);
            let rival =
                own.find(|it| it.term == theirs.term && ![0, theirs.nonce].contains(&it.nonce))?;
            Some(rival.first.min(theirs.first))
        })
    }

    /// The first index up to `last` at which `history` is known to have another term.
    pub fn other_term(&self, history: &History, last: Index) -> Option<Index> {
        let theirs = &self.history;
        let own = &history.starts[history.count_upto(theirs.starts.first()?.first)..];
        let differs = |index: &Index| {
            (history.term_at(*index).zip(theirs.term_at(*index))).is_some_and(|(a, b)| a != b)
        };
        let firsts = own.iter().chain(&theirs.starts).map(|it| it.first);
        firsts.filter(|index| *index <= last).filter(differs).min()
    }
}
