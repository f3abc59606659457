//! What a member needs to append, to acknowledge, to commit and to apply (Raft thesis, 3.5).

use std::collections::{BTreeMap, VecDeque};

use afterimage_engine::raft::{Body, Message};
use afterimage_engine::repair::{Envelope, Position};
use afterimage_engine::{EntryId, Event, Index, NodeId, Role, Term};
use afterimage_sim::check::NodeState;
use afterimage_sim::verdict::RuleId::{AppendEvidence, CommitEvidence, ElectionEvidence};

use super::{Context, Judged};

/// An index that counts only in its term.
#[derive(Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct InTerm(Term, Index);

impl InTerm {
    fn get(self, term: Term) -> Index {
        if self.0 == term { self.1 } else { Index(0) }
    }

    fn raise(&mut self, term: Term, index: Index) {
        *self = InTerm(term, index).max(*self);
    }
}

#[derive(Clone)]
struct Offer {
    term: Term,
    prev: Position,
    end: Index,
}

impl Offer {
    /// Whether it is of the member's leader, continues its log, and has these entries.
    fn has(&self, first: Index, last: Index, cx: Context) -> bool {
        let (store, prev) = (&cx.node.store, self.prev);
        let fits = (store.term(prev.index))
            .map_or(prev.index <= store.snapshot_index(), |own| own == prev.term);
        self.term == cx.term && fits && prev.index < first && last <= self.end
    }
}

#[derive(Default, Clone)]
pub(super) struct Replication {
    /// The last term that it has won.
    led: Option<Term>,
    /// What each member has acknowledged to it.
    acks: BTreeMap<NodeId, InTerm>,
    /// What it has acknowledged itself.
    acked: InTerm,
    /// The end of the appends that it has taken, by term. One that it puts off does not end its term.
    compared: BTreeMap<Term, Index>,
    /// How far a leader has said that its log is committed.
    told_commit: Index,
    /// The appends that may still add entries. A member may put one off until it has applied more.
    offers: VecDeque<Offer>,
    /// It takes part in a repair, and may get entries and snapshots without a leader.
    pub is_in_repair: bool,
}

impl Replication {
    pub fn takes(&mut self, envelope: &Envelope, cx: Context) {
        self.is_in_repair |=
            !matches!(envelope.name(), "hello" | "clearance") && envelope.message().is_none();
        let Some(Message {
            from, term, body, ..
        }) = envelope.message().filter(|it| it.term >= cx.term)
        else {
            return;
        };
        let commit = match *body {
            Body::Append {
                prev_index,
                prev_term,
                commit,
                ref entries,
            } => {
                let (prev, end) = (
                    Position::new(prev_term, prev_index),
                    prev_index + entries.len() as u64,
                );
                let is_spent = |it: &mut Offer| it.term < cx.term || it.end <= cx.node.commit;
                while self.offers.pop_front_if(is_spent).is_some() {}
                self.offers.push_back(Offer {
                    term: *term,
                    prev,
                    end,
                });
                let compared = self.compared.entry(*term).or_default();
                *compared = end.max(*compared);
                commit.min(end)
            }
            Body::Heartbeat { commit, .. } => commit,
            Body::Snapshot { ref meta, .. } => meta.last_index,
            Body::AppendAccepted { match_index } => {
                return self
                    .acks
                    .entry(*from)
                    .or_default()
                    .raise(*term, match_index);
            }
            _ => return,
        };
        self.told_commit = self.told_commit.max(commit);
    }

    fn acked_by(&self, id: NodeId, term: Term) -> Index {
        self.acks.get(&id).map_or(Index(0), |acked| acked.get(term))
    }

    pub fn sends(&mut self, message: &Message, cx: Context) -> Judged {
        let (to, term) = (message.to, message.term);
        let commit = match message.body {
            Body::AppendAccepted { match_index } if term == cx.term => {
                return self.acknowledges(to, match_index, cx);
            }
            Body::Heartbeat { commit, .. } if commit > self.acked_by(to, term) => {
                let acked = self.acked_by(to, term);
                let does =
                    format!("tells n{to} to commit {commit}, which has acknowledged {acked}");
                return Err((CommitEvidence, does));
            }
            Body::Append {
                prev_index,
                prev_term,
                ..
            } if term == cx.term
                && cx
                    .node
                    .store
                    .term(prev_index)
                    .is_some_and(|own| own != prev_term) =>
            {
                let does = format!(
                    "sends n{to} what follows {prev_term}/{prev_index}, which it does not have"
                );
                return Err((AppendEvidence, does));
            }
            Body::Append { commit, .. } | Body::Heartbeat { commit, .. } => commit,
            Body::Snapshot { ref meta, .. } => meta.last_index,
            _ => return Ok(()),
        };
        if self.led != Some(term) {
            let does =
                format!("speaks to n{to} as the leader of term {term}, which it has not won");
            return Err((ElectionEvidence, does));
        }
        check_committed(commit, cx, || {
            format!("tells n{to} that {commit} is committed")
        })
    }

    fn acknowledges(&mut self, to: NodeId, index: Index, cx: Context) -> Judged {
        self.acked.raise(cx.term, index);
        let compared = self.compared.get(&cx.term).copied().unwrap_or_default();
        if index > compared.max(cx.model.committed.last()) {
            let does = format!(
                "acknowledges {index}, and has compared its log with n{to}'s up to {compared}"
            );
            return Err((AppendEvidence, does));
        }
        let leader = cx.model.node(to);
        if leader.leader_term == Some(cx.term)
            && let (Some(own), Some(theirs)) = (cx.node.store.term(index), leader.store.term(index))
            && own != theirs
        {
            let does = format!("acknowledges {own}/{index} to n{to}, which has {theirs}/{index}");
            return Err((AppendEvidence, does));
        }
        Ok(())
    }

    pub fn event(&mut self, event: &Event, cx: Context) -> Judged {
        match *event {
            Event::RoleChanged {
                term,
                role: Role::Leader,
                ..
            } => {
                self.led = Some(term);
                Ok(())
            }
            Event::Applied { entry } => {
                check_committed(entry.index, cx, || format!("applies {}", entry.index))
            }
            _ if cx.node.state != NodeState::Up => Ok(()),
            Event::SnapshotSaved { ref meta } => {
                let last = meta.last_index;
                check_committed(last, cx, || format!("saves a snapshot up to {last}"))
            }
            Event::SnapshotInstalled { ref meta, .. } => {
                check_term(meta.last_term, cx, "installs a snapshot")
            }
            Event::Committed { index, .. } => self.commits(index, cx),
            Event::Appended { ref entries } => match (entries.first(), entries.last()) {
                (Some(first), Some(last)) => self.appends(*first, *last, cx),
                _ => Ok(()),
            },
            Event::TruncateRequested { from } => self.drops(from, cx),
            _ => Ok(()),
        }
    }

    fn commits(&self, index: Index, cx: Context) -> Judged {
        let does = match cx.node.leader_term {
            Some(term) if cx.has_majority(|id| self.acked_by(id, term) >= index) => return Ok(()),
            Some(term) => {
                format!("commits {index} before a majority has acknowledged it in term {term}")
            }
            None if index <= self.told_commit.max(cx.node.store.snapshot_index()) => return Ok(()),
            None if self.is_in_repair => {
                return check_committed(index, cx, || format!("commits {index}"));
            }
            None => format!(
                "commits {index}, and its leaders have told it of {}",
                self.told_commit
            ),
        };
        Err((CommitEvidence, does))
    }

    fn appends(&self, first: EntryId, last: EntryId, cx: Context) -> Judged {
        check_term(last.term, cx, "appends an entry")?;
        let (term, index) = (first.term, first.index);
        let is_own = self.led == Some(term) && index > cx.node.store.last_index();
        let is_offered = self
            .offers
            .iter()
            .rev()
            .any(|it| it.has(index, last.index, cx));
        let does = if cx
            .node
            .store
            .entry(index)
            .is_some_and(|old| old.term == term)
        {
            format!("replaces its log from {term}/{index} on, where there is no conflict")
        } else if is_own || is_offered || self.is_in_repair {
            return self.drops(index, cx);
        } else {
            format!("appends {term}/{index}, which is in no append of its leader that fits its log")
        };
        Err((AppendEvidence, does))
    }

    /// The leader counts on what was acknowledged to it.
    fn drops(&self, from: Index, cx: Context) -> Judged {
        let acked = self.acked.get(cx.term).min(cx.node.store.last_index());
        if from > acked {
            return Ok(());
        }
        let does =
            format!("drops its log from {from} on, and has acknowledged {acked} in this term");
        Err((AppendEvidence, does))
    }
}

/// With a log that is newer than its term, a member would let a deposed leader overwrite it.
fn check_term(term: Term, cx: Context, does: &str) -> Judged {
    if term <= cx.term {
        return Ok(());
    }
    let does = format!("{does} of term {term}, and is itself in term {}", cx.term);
    Err((AppendEvidence, does))
}

fn check_committed(index: Index, cx: Context, does: impl FnOnce() -> String) -> Judged {
    let last = cx.model.committed.last();
    if index <= last {
        return Ok(());
    }
    Err((
        CommitEvidence,
        format!("{}, and no leader has committed more than {last}", does()),
    ))
}
