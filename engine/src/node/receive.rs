//! Receives a leader's snapshot. First its pieces are stored, then it is *installed* (it becomes
//! the store's current snapshot), then the state machine is restored from it.
//!
//! `ready.rs` passes in the pieces that the *core* (`self.raft`) has accepted. The disk work is
//! done in `step_install`, when the host runs `Task::Install`, or in an [`InstallLoan`]. `drain`
//! does what the core asks for.

use crate::defensive::defensive;
use crate::error::Result;
use crate::ids::{NodeId, Term};
use crate::job::Step;
use crate::raft::SnapshotPiece;
use crate::rule::rule;
use crate::sometimes::sometimes;
use crate::store::{Install, Installed};
use crate::tasks::LentStep;

use super::ready::Unsubmitted;
use super::replica::Restore;
use super::{Node, StateMachine};

/// How far the leader's snapshot has come.
#[derive(Debug, Default)]
pub(super) enum Receiving {
    #[default]
    Nothing,
    /// Pieces arrive, one at a time: the next one is requested once all before it are stored.
    Pieces {
        install: Install,
        /// The term of the leader that sends them.
        term: Term,
        /// The leader that waits to hear which piece is wanted next.
        reply_to: Option<NodeId>,
        /// Ticks since the next piece was requested.
        idle_ticks: u32,
    },
    /// All pieces have arrived. Nothing may be submitted to the store until the outcome, so
    /// batches that the core wants persisted are held here.
    Finishing {
        install: Install,
        held: Vec<Unsubmitted>,
    },
    /// The snapshot is installed, and the state machine is reading it.
    Restoring(Restore),
}

/// One file operation on a leader's snapshot. See [`Node::lend_install`].
#[derive(Debug)]
#[must_use = "the node receives no snapshot until it has the loan back"]
pub struct InstallLoan(LentStep);

impl InstallLoan {
    /// Runs the operation, which may block.
    pub fn run(&mut self) {
        self.0.run();
    }
}

impl Receiving {
    fn install(&mut self) -> Option<&mut Install> {
        match self {
            Receiving::Pieces { install, .. } | Receiving::Finishing { install, .. } => {
                Some(install)
            }
            Receiving::Nothing | Receiving::Restoring(_) => None,
        }
    }

    /// Whether entries may be applied. They may not while the log is being replaced, or the state
    /// machine's state is.
    pub fn may_apply(&self) -> bool {
        matches!(self, Receiving::Nothing | Receiving::Pieces { .. })
    }

    pub fn tick(&mut self) {
        if let Receiving::Pieces { idle_ticks, .. } = self {
            *idle_ticks = idle_ticks.saturating_add(1);
        }
    }
}

impl<S: StateMachine> Node<S> {
    /// Hands out the next step of [`Task::Install`](super::Task::Install), if that is a file
    /// operation. This is for a host that must not hold the node while a disk hangs: it calls
    /// [`InstallLoan::run`] on any thread, and then [`Node::take_install_back`].
    pub fn lend_install(&mut self) -> Option<InstallLoan> {
        if self.install_lent_ticks.is_some() || !rule!(InstallsRunOutsideTheNode) {
            return None;
        }
        let step = self.receiving.install()?.lend()?;
        self.install_lent_ticks = Some(0);
        Some(InstallLoan(step))
    }

    /// Goes on with the snapshot, unless it was given up meanwhile. An error is fatal for this node.
    pub fn take_install_back(&mut self, loan: InstallLoan) -> Result<()> {
        self.install_lent_ticks = None;
        // The core must hear of the durable batches before the install replaces their log.
        self.release_persisted()?;
        let install = self.receiving.install();
        match install.and_then(|install| install.take_back(loan.0)) {
            Some(stepped) => self.install_stepped(stepped).map(drop),
            None => Ok(()),
        }
    }

    pub(super) fn take_piece(&mut self, piece: SnapshotPiece) {
        match &self.receiving {
            // The core hands out no further piece until this node has answered the previous one.
            Receiving::Finishing { .. } => panic!("no piece comes after the last one"),
            // A newer snapshot, while this one is being read: the leader will try again.
            Receiving::Restoring(_) => {
                defensive!("piece-during-restore");
                self.raft.snapshot_failed();
                return;
            }
            Receiving::Pieces { install, .. }
                if *install.meta() == piece.meta && piece.offset > 0 => {}
            // The beginning of a snapshot. It may come again from another leader, where the same
            // state may have other bytes.
            Receiving::Nothing | Receiving::Pieces { .. } => {
                defensive!(
                    "install-replaced",
                    matches!(self.receiving, Receiving::Pieces { .. })
                );
                self.receiving = Receiving::Nothing; // drops the old install first
                self.receiving = Receiving::Pieces {
                    install: self.store.install(piece.meta),
                    term: self.raft.term(),
                    reply_to: None,
                    idle_ticks: 0,
                };
            }
        }
        let Receiving::Pieces {
            install, reply_to, ..
        } = &mut self.receiving
        else {
            unreachable!("set above");
        };
        install.set_terms(self.raft.offered_terms.clone());
        let taken = install.push(piece.offset, piece.data, piece.done);
        defensive!("piece-refused-by-install", !taken);
        *reply_to = Some(piece.from);
        if taken && piece.done {
            let Receiving::Pieces { install, .. } = std::mem::take(&mut self.receiving) else {
                unreachable!("checked above");
            };
            self.receiving = Receiving::Finishing {
                install,
                held: Vec::new(),
            };
            return;
        }
        // If this was not the wanted piece, the answer says which one is.
        self.ask_for_next_piece();
    }

    /// Tells the core which piece is wanted next, once the install has stored what it was given.
    fn ask_for_next_piece(&mut self) {
        if let Receiving::Pieces {
            install,
            reply_to,
            idle_ticks,
            ..
        } = &mut self.receiving
            && install.is_idle()
            && let Some(leader) = reply_to.take()
        {
            *idle_ticks = 0;
            let last_index = install.meta().last_index;
            self.raft
                .snapshot_stored(leader, last_index, install.wanted());
        }
    }

    /// Drops a partly received snapshot in three cases:
    /// - Its entries have been applied meanwhile.
    /// - A new term has begun, whose leader starts from the first piece. A fetch from a peer goes on.
    /// - The disk is full, so the log needs the pieces' space, and the next piece is long overdue.
    ///   The leader may have switched to sending entries, which only a timeout can detect.
    pub(super) fn drop_useless_pieces(&mut self) {
        let Receiving::Pieces {
            install,
            term,
            reply_to,
            idle_ticks,
        } = &self.receiving
        else {
            return;
        };
        let is_superfluous = install.meta().last_index <= self.replica.applied_index();
        let is_idle = reply_to.is_none() && *idle_ticks > self.settings.transfer_idle_ticks();
        let is_outdated = *term < self.raft.term()
            && !self.raft.is_fetching_snapshot()
            && rule!(PiecesComeFromOneSnapshot);
        let sender_stopped = is_outdated || (is_idle && self.store.stalled().is_some());
        let is_abandoned = sender_stopped && rule!(AbandonedSnapshotsAreDropped);
        sometimes!(PiecesSuperfluous, is_superfluous);
        sometimes!(PiecesAbandoned, is_abandoned);
        if is_superfluous || is_abandoned {
            self.receiving = Receiving::Nothing;
            // Otherwise the core would wait for the piece that the install was storing.
            if rule!(DroppedPiecesAreReported) {
                self.raft.snapshot_failed();
            }
        }
    }

    pub(super) fn has_install_work(&self) -> bool {
        match &self.receiving {
            Receiving::Nothing => false,
            Receiving::Pieces { install, .. } | Receiving::Finishing { install, .. } => {
                install.has_work() && self.install_lent_ticks.is_none()
            }
            Receiving::Restoring(_) => !self.lends_machine(),
        }
    }

    pub(super) fn step_install(&mut self) -> Result<Step> {
        let lends_machine = self.lends_machine();
        let install = match &mut self.receiving {
            Receiving::Nothing => return Ok(Step::Idle),
            Receiving::Restoring(_) if lends_machine => return Ok(Step::Idle),
            Receiving::Restoring(restore) => {
                if restore.step(self.replica.get_mut(), &self.store)? {
                    self.restored()?;
                }
                return Ok(Step::Ran);
            }
            Receiving::Pieces { install, .. } | Receiving::Finishing { install, .. } => install,
        };
        let stepped = install.step();
        self.install_stepped(stepped)
    }

    fn install_stepped(&mut self, stepped: Result<Step>) -> Result<Step> {
        match stepped {
            Ok(step) => {
                let install = self.receiving.install();
                if let Some(outcome) = install.and_then(|install| install.outcome()) {
                    self.installed(outcome)?;
                } else {
                    self.ask_for_next_piece();
                }
                self.drain()?;
                Ok(step)
            }
            // Nothing was changed. The leader begins again, perhaps after the cleaner has made
            // room.
            Err(error) => {
                defensive!("install-failed");
                self.report_if_retryable(error)?;
                self.space.has_failed_install |= self.store.stalled().is_some();
                if !rule!(HeldBatchesOutliveAFailedInstall) {
                    self.receiving = Receiving::Nothing;
                }
                self.release_held()?;
                self.raft.snapshot_failed();
                self.drain()?;
                Ok(Step::Stalled)
            }
        }
    }

    /// Handles a finished install. `taken` is false if the store's snapshot was at least as new.
    /// `kept_suffix`: the log after the snapshot was kept.
    fn installed(&mut self, Installed { taken, kept_suffix }: Installed) -> Result<()> {
        let Receiving::Finishing { install, .. } = &self.receiving else {
            panic!("an install ends after its last piece");
        };
        let meta = install.meta().clone();
        assert!(
            self.replica.applied_index() < meta.last_index,
            "the core installs only snapshots that are newer than the applied state"
        );
        // Held batches are submitted first, to keep the order in which the core numbered them.
        self.release_held()?;
        if !taken {
            defensive!("installed-snapshot-not-taken");
            // Not expected: a saved snapshot covers only applied entries, and this one is newer.
            // If it happens, the leader sends the snapshot again, and the core compares it.
            self.raft.snapshot_failed();
            return Ok(());
        }
        if !kept_suffix {
            // Clients that wait for a discarded entry are told that its outcome is unknown.
            let discarded = meta.last_index.next();
            self.clients.replaced(discarded, &mut self.outputs);
        }
        self.saved_index = meta.last_index;
        self.receiving = Receiving::Restoring(Restore::new());
        self.raft
            .snapshot_installed(&meta, kept_suffix, &self.store)
    }

    /// Submits the batches that were held back, and drops the install.
    fn release_held(&mut self) -> Result<()> {
        let held = match std::mem::take(&mut self.receiving) {
            Receiving::Finishing { held, .. } => held,
            _ => return Ok(()),
        };
        // The install is dropped, so batches may be submitted from here on.
        for batch in held {
            self.submit(batch)?;
        }
        Ok(())
    }

    /// The state machine has the snapshot's state. Clients that still wait for an entry that it
    /// covers are told that its outcome is unknown.
    pub(super) fn restored(&mut self) -> Result<()> {
        self.receiving = Receiving::Nothing;
        let applied = self.replica.applied_index();
        self.host.env.observe(self.replica.get().restored_event());
        self.clients.skipped(applied, &mut self.outputs);
        self.apply_committed()
    }
}
