//! What the scenario `member-store` adds: the store is opened as a cluster's member opens it, saves
//! the file `member`, and salvages a damaged directory. `check/one_store/ledger.rs` checks the result.

use std::io::Cursor;
use std::path::Path;

use afterimage_engine::raft::LogView;
use afterimage_engine::store::{MemberStore, Options, Report, SnapshotSource, Store};
use afterimage_engine::{Error, HardState, Host, Index, Job, SnapshotMeta, Step, Term};
use afterimage_sim::check::Exemption;
use afterimage_sim::plan::NodeSetup;
use afterimage_sim::report::Finding;
use afterimage_sim::trace::Contents;

use super::data::{meta, snapshot};
use super::{DIR, Ledger, NODE, STEPS_MAX, Single};
use crate::check::repair::RepairFact;
use crate::check::{EngineFact, tell};
use crate::contents;

/// The size of the state that a member saves when it meets damage.
const STATE_BYTES: u64 = 300;

/// Opens a member's store if there is a `ledger`, and otherwise a plain one.
pub(crate) fn open_store(
    host: Host,
    options: Options,
    ledger: Option<&Ledger>,
) -> Job<Result<(Store, Report), Error>> {
    let dir = Path::new(DIR);
    let Some(has_damage) = ledger.map(Ledger::has_damage) else {
        return Store::open(host, dir, options);
    };
    let snapshot_bytes = NodeSetup::default().snapshot_bytes;
    Job::new(async move {
        let open = || {
            MemberStore::open(
                host.clone(),
                dir,
                options.clone(),
                NODE,
                /* began_alone */ false,
                snapshot_bytes,
            )
        };
        let (store, report) = open().await?;
        // An open reads only the end of the log. A node goes on to read the rest.
        match has_damage.then(|| contents::read_unless_damaged(&store)) {
            Some(Err(damage)) if damage.is_damage() => {
                let job = MemberStore(&store).prepare_repair(damage, Index(0), None);
                job.await?;
                drop(store);
                open().await
            }
            _ => Ok((store, report)),
        }
    })
}

/// What a member stores before any entry or snapshot of this term, as Raft does. Its next open would
/// otherwise take the term for lost.
pub(crate) fn term_to_enter(store: &Store, term: Term) -> Option<HardState> {
    (store.hard_state().term < term).then_some(HardState { term, vote: None })
}

impl Single {
    pub(super) fn term_to_enter(&self, term: Term) -> Option<HardState> {
        self.ledger.as_ref()?;
        term_to_enter(self.up.as_ref()?.store(), term)
    }

    /// Checks what a member's open has found, before the other checkers see it.
    pub(super) fn check_salvage(&mut self, store: &Store, contents: &Contents) {
        let Some(ledger) = &mut self.ledger else {
            return;
        };
        let opens = RepairFact::Opens(MemberStore(store).doubt(), contents);
        tell(&mut self.recorder, NODE, EngineFact::Repair(&opens));
        let acked = &self.recorder.model().node(NODE).store;
        match ledger.opened(store, contents, acked, &self.disk) {
            Ok(true) => self
                .recorder
                .exempt(Exemption::StoreRestarts(NODE, contents)),
            Ok(false) => {}
            Err(violation) => self.violate(Some(violation)),
        }
    }

    /// Ends the run if a check has found a violation.
    pub(super) fn violate(&mut self, found: Option<Finding>) {
        if let Some(mut violation) = found {
            violation.about.node = Some(NODE);
            self.recorder.violate(violation);
        }
    }

    /// A member's store in which no task waits, so that all it was given is durable.
    fn settled_member(&self) -> Option<Store> {
        let up = self.up.as_ref().filter(|_| self.ledger.is_some())?;
        let store = up.store();
        (!up.is_stalled() && store.persisted() == store.written()).then(|| store.clone())
    }

    /// Saves the term, the commit index and the last segment in the file `member`.
    pub(super) fn remember(&mut self) {
        let (Some(store), Some(up)) = (self.settled_member(), &self.up) else {
            return;
        };
        MemberStore(&store).remember(up.applied);
        self.run_upkeep(store, |_| true);
    }

    /// Reads all of a member's files from the disk, and ends its process if one is damaged.
    pub(super) fn scrub(&mut self) {
        if let Some(store) = self.settled_member() {
            let passes = MemberStore(&store).scrub(0);
            self.run_upkeep(store, move |store| {
                MemberStore(store).scrub(u64::MAX) == passes
            });
        }
    }

    /// Runs the upkeep while it has work, and is wanted.
    fn run_upkeep(&mut self, store: Store, is_wanted: impl Fn(&Store) -> bool + Send + 'static) {
        let job = Job::new(async move {
            let mut upkeep = store.upkeep();
            for _ in 0..STEPS_MAX {
                if !is_wanted(&store) || upkeep.step()? != Step::Ran {
                    break;
                }
                afterimage_engine::job::yield_now().await;
            }
            MemberStore(&store).scrub(0);
            Ok::<(), Error>(())
        });
        if let Some(Err(error)) = self.run_job(job) {
            self.died(&error);
        }
    }

    /// What a member does when it meets damage, before its process ends. Returns false if a crash or
    /// another error has ended it first.
    pub(super) fn prepare_repair(&mut self, damage: &Error) -> bool {
        let Some(store) = self.settled_member().filter(|_| damage.is_damage()) else {
            return true;
        };
        // This drops the other tasks.
        let applied = self.up.take().map_or(Index(0), |up| up.applied);
        let state = self.applied_state(&store, applied);
        let job = MemberStore(&store).prepare_repair(damage.clone(), applied, state);
        drop(store);
        match self.run_job(job) {
            Some(Ok(())) => return true,
            Some(Err(error)) => self.died(&error),
            None => {}
        }
        false
    }

    fn applied_state(
        &mut self,
        store: &Store,
        applied: Index,
    ) -> Option<(SnapshotMeta, Box<dyn SnapshotSource>)> {
        let acked = &self.recorder.model().node(NODE).store;
        let term = acked.term(applied).filter(|_| applied > Index(0))?;
        if applied < acked.snapshot_index() || applied > store.last_index() {
            return None;
        }
        // The same entries give the same state.
        let saved = store.open_snapshot().ok().flatten();
        let saved = saved.filter(|it| it.meta().last_index == applied);
        let (data, given) = snapshot(
            applied,
            term,
            saved.map_or(STATE_BYTES, |it| it.data_len()),
            self.plan.node.host,
        );
        self.record(given);
        Some((
            meta(applied, term, self.plan.node.host),
            Box::new(Cursor::new(data)),
        ))
    }
}
