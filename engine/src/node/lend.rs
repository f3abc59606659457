//! Lends the state machine to the host, which runs it while other threads use the node. Heartbeats
//! and votes then wait for no `apply`, `query`, `snapshot` or `restore`, however slow.
//!
//! The node decides what is due, and hands that out with the replica as a [`Loan`]. It learns what
//! was done when the loan comes back.

use std::collections::VecDeque;
use std::{fmt, mem};

use crate::defensive::defensive;
use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::ids::{Index, Term};
use crate::store::{SnapshotSource, Store};

use super::ready::APPLY_BYTES;
use super::receive::Receiving;
use super::replica::{Replica, Restore};
use super::request::Reply;
use super::{Checkpoint, Node, StateMachine};

/// A loan has room for so many answers at first. It may be given back long before its last entry.
const APPLIED_RESERVED: usize = 256;

/// The node's replica, and what the node must know of it while it is lent.
pub(super) struct Lender<S> {
    /// `None` while it is lent.
    home: Option<Box<Assigned<S>>>,
    /// The last applied entry when it was lent.
    lent_at: (Index, Term),
    /// The state as of the last applied entry, if a loan has just frozen it.
    frozen: Option<Box<dyn SnapshotSource>>,
}

/// A replica with the work that it was given. What one loan leaves, the next one continues.
struct Assigned<S> {
    replica: Replica<S>,
    /// The bodies of reads that need no further entry, by their context.
    reads: VecDeque<(u64, Vec<u8>)>,
    /// The next entries. They are committed, so no truncation makes them outdated.
    entries: VecDeque<Entry>,
    /// Whether the last loan with the node's work has applied an entry.
    has_applied: bool,
}

impl<S: StateMachine> Lender<S> {
    pub fn new(replica: Replica<S>) -> Self {
        Lender {
            home: Some(Box::new(Assigned {
                replica,
                reads: VecDeque::new(),
                entries: VecDeque::new(),
                has_applied: false,
            })),
            lent_at: (Index(0), Term(0)),
            frozen: None,
        }
    }

    pub fn get(&self) -> &Replica<S> {
        let home = self.home.as_ref();
        &home.expect("the state machine is not lent").replica
    }

    pub fn get_mut(&mut self) -> &mut Replica<S> {
        let home = self.home.as_mut();
        &mut home.expect("the state machine is not lent").replica
    }

    pub fn into_replica(self) -> Option<Replica<S>> {
        Some(self.home?.replica)
    }

    pub fn is_at_home(&self) -> bool {
        self.home.is_some()
    }

    /// For a node that has failed: the loan's answers are dropped.
    pub fn take_back(&mut self, loan: Loan<S>) {
        self.home = Some(loan.assigned);
    }

    pub fn applied_index(&self) -> Index {
        (self.home.as_ref()).map_or(self.lent_at.0, |home| home.replica.applied_index())
    }

    pub fn applied_term(&self) -> Term {
        (self.home.as_ref()).map_or(self.lent_at.1, |home| home.replica.applied_term())
    }

    /// The state as of the last applied entry. Only if [`Node::can_snapshot`].
    pub fn snapshot(&mut self) -> Box<dyn SnapshotSource> {
        self.frozen.take().unwrap_or_else(|| self.get().snapshot())
    }
}

/// The state machine of a node, with work that is due. See [`Node::lend_machine`].
#[must_use = "the node applies nothing until it has the loan back"]
pub struct Loan<S> {
    assigned: Box<Assigned<S>>,
    purpose: Purpose,
    error: Option<Error>,
}

enum Purpose {
    Serve {
        answers: Vec<(u64, Vec<u8>)>,
        applied: Vec<(Entry, Reply)>,
        /// The entries up to this one are not in memory, and the first step reads some.
        unread: Option<(Index, Store)>,
    },
    Freeze(Option<Box<dyn SnapshotSource>>),
    /// The restore is `None` once it is complete.
    Restore(Option<Restore>, Store),
}

impl<S: StateMachine> Loan<S> {
    /// Applies one entry, answers one read, freezes the state or restores one piece of a snapshot.
    /// Returns whether there is more to do. The loan may be given back before that, and should be
    /// every few milliseconds: clients get their answers only then.
    pub fn step(&mut self) -> bool {
        self.error.is_none()
            && self.try_step().unwrap_or_else(|error| {
                self.error = Some(error);
                false
            })
    }

    /// See [`Node::machine_mut`].
    pub fn machine_mut(&mut self) -> &mut S {
        self.assigned.replica.machine_mut()
    }

    /// `None` in the middle of a restore, and after an error.
    pub fn checkpoint(&self) -> Option<Checkpoint> {
        let is_restoring = matches!(self.purpose, Purpose::Restore(Some(_), _));
        (self.error.is_none() && !is_restoring).then(|| self.assigned.replica.checkpoint())
    }

    fn try_step(&mut self) -> Result<bool> {
        let Assigned {
            replica,
            reads,
            entries,
            has_applied,
        } = &mut *self.assigned;
        match &mut self.purpose {
            Purpose::Serve {
                answers,
                applied,
                unread,
            } => {
                if let Some((goal, store)) = unread.take() {
                    // None, if a leader's snapshot has just replaced them.
                    let read = store
                        .entries_if_present(replica.applied_index().next(), APPLY_BYTES.get())?;
                    entries.extend(read.into_iter().take_while(|entry| entry.index <= goal));
                }
                if let Some((context, query)) = reads.pop_front() {
                    answers.push((context, replica.machine().query(&query)));
                } else if let Some(entry) = entries.pop_front() {
                    let answer = replica.apply(&entry)?;
                    applied.push((entry, answer));
                    *has_applied = true;
                }
                Ok(!reads.is_empty() || !entries.is_empty())
            }
            Purpose::Freeze(frozen) => {
                frozen.get_or_insert_with(|| replica.snapshot());
                Ok(false)
            }
            Purpose::Restore(unfinished, store) => {
                if let Some(restore) = unfinished
                    && restore.step(replica, store)?
                {
                    *unfinished = None;
                }
                Ok(unfinished.is_some())
            }
        }
    }
}

impl<S> fmt::Debug for Loan<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Loan").finish_non_exhaustive()
    }
}

impl<S: StateMachine> Node<S> {
    /// Hands out the state machine if it has work. Always `None` unless the node was opened with
    /// [`NodeBuilder::lend_machine`](super::NodeBuilder::lend_machine), and while it is lent.
    ///
    /// The host calls [`Loan::step`] on any thread, and then [`Node::take_machine_back`]. Meanwhile
    /// the node can be used as ever, except for [`Node::machine`]. Any call of the node may give the
    /// state machine work. An error is fatal for this node.
    pub fn lend_machine(&mut self) -> Result<Option<Loan<S>>> {
        if !self.has_machine_work() {
            return Ok(None);
        }
        let applied = self.replica.applied_index();
        self.replica.lent_at = (applied, self.replica.applied_term());
        let is_save_due = self.is_save_due();
        let mut assigned = self.replica.home.take().expect("it has work");
        self.replica.frozen = None;
        let purpose = if let Receiving::Restoring(restore) = &mut self.receiving {
            defensive!(
                "restore-overtakes-assigned-entries",
                !assigned.entries.is_empty()
            );
            assigned.entries.clear(); // The snapshot covers them.
            let restore = mem::replace(restore, Restore::new());
            Purpose::Restore(Some(restore), self.store.clone())
        } else if is_save_due {
            Purpose::Freeze(None)
        } else {
            // Reads come first. Stale reads need no entry, and would starve the entries if new ones
            // were handed out with each loan.
            if std::mem::take(&mut assigned.has_applied) || assigned.entries.is_empty() {
                self.clients.hand_out(applied, &mut assigned.reads);
            }
            let (goal, mut unread) = (self.applicable_index(), None);
            if assigned.entries.is_empty() {
                let at_hand = match self.reads {
                    Some(_) => {
                        self.store
                            .cached_entries(applied.next(), goal.next(), APPLY_BYTES.get())
                    }
                    None => Some(self.entries_to_apply()?),
                };
                unread = at_hand.is_none().then(|| (goal, self.store.clone()));
                assigned.entries = at_hand.unwrap_or_default().into();
            }
            Purpose::Serve {
                unread,
                answers: Vec::new(),
                applied: Vec::with_capacity(assigned.entries.len().min(APPLIED_RESERVED)),
            }
        };
        Ok(Some(Loan {
            assigned,
            purpose,
            error: None,
        }))
    }

    /// Whether [`Node::lend_for_queries`] would hand out the state machine.
    pub fn can_query(&self) -> bool {
        self.replica.is_at_home() && self.lends_machine() && self.receiving.may_apply()
    }

    /// Hands out the state machine without work, for queries that the host schedules itself: a fair
    /// share of time needs a clock. The host does not step this loan.
    pub fn lend_for_queries(&mut self) -> Option<Loan<S>> {
        if !self.can_query() {
            return None;
        }
        self.replica.lent_at = (self.applied_index(), self.replica.applied_term());
        Some(Loan {
            assigned: self.replica.home.take()?,
            purpose: Purpose::Serve {
                answers: Vec::new(),
                applied: Vec::new(),
                unread: None,
            },
            error: None,
        })
    }

    /// Takes back this node's loan, and answers the clients that waited for its work. If it has
    /// frozen the state, nothing is lent until the save has begun. An error is fatal for this node.
    pub fn take_machine_back(&mut self, loan: Loan<S>) -> Result<()> {
        let earlier = self.replica.home.replace(loan.assigned);
        assert!(earlier.is_none(), "the loan is that of another node");
        if let Some(error) = loan.error {
            defensive!("machine-loan-failed");
            return Err(error);
        }
        match loan.purpose {
            Purpose::Serve {
                answers, applied, ..
            } => {
                for (context, answer) in answers {
                    self.clients.answered(context, answer, &mut self.outputs);
                }
                for (entry, answer) in applied {
                    self.backlog.remove(&entry);
                    self.report_applied(&entry, answer);
                }
            }
            Purpose::Freeze(frozen) => self.replica.frozen = frozen,
            Purpose::Restore(Some(restore), _) => self.receiving = Receiving::Restoring(restore),
            Purpose::Restore(None, _) => self.restored()?,
        }
        self.release_appends()?;
        self.apply_committed()
    }

    /// Whether [`Node::lend_machine`] would hand out the state machine.
    pub fn has_machine_work(&self) -> bool {
        let Some(home) = self.replica.home.as_ref().filter(|_| self.lends_machine()) else {
            return false;
        };
        if matches!(self.receiving, Receiving::Restoring(_)) {
            return true;
        }
        if self.is_save_due() {
            return self.replica.frozen.is_none();
        }
        let applied = home.replica.applied_index();
        let has_reads = !home.reads.is_empty() || self.clients.can_serve(applied);
        self.receiving.may_apply() && (applied < self.applicable_index() || has_reads)
    }

    pub(super) fn lends_machine(&self) -> bool {
        self.settings.backlog_max.is_some()
    }

    /// Whether a save can begin without a call of a state machine that only the host may run.
    pub(super) fn can_snapshot(&self) -> bool {
        !self.lends_machine() || self.replica.frozen.is_some()
    }
}
