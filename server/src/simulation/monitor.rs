//! Watches all servers of a run, across their restarts. It panics as soon as they disagree, and
//! counts what has happened.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::availability::{self, Waits};
use super::health::Health;
use super::history::History;
use super::replicas::Replicas;
use crate::engine::{EntryId, Event};
use crate::{Index, Membership, NodeId, Observer, Role, Term};

macro_rules! seen {
    ($($name:ident,)*) => {
        /// What a campaign must have met, or its pass would be vacuous.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Seen { $($name,)* }

        impl Seen {
            pub const ALL: &[Seen] = &[$(Seen::$name,)*];
        }
    };
}

seen! {
    ThreeServers,
    FiveServers,
    WriteDone,
    ReadDone,
    LocalCallDone,
    ReadAnywhereDone,
    StaleReadDone,
    SharedClient,
    BalancedClient,
    StateChanged,
    SnapshotOnDemand,
    BackupTaken,
    WriteUnknown,
    WriteWithoutEffect,
    RetryDone,
    Election,
    Truncation,
    SnapshotSaved,
    SnapshotInstalled,
    LearnerAdded,
    LearnerPromoted,
    MemberRemoved,
    LeadershipTransferred,
    Partition,
    Pause,
    PowerCutOfAll,
    CrashInWrite,
    CrashBeforeRename,
    CleanShutdown,
    StoppedByDiskError,
    PowerCut,
    LostChange,
    TornFile,
    ProcessCrash,
    FailedSync,
    IoError,
    FullDisk,
    DiskHangsForGood,
    DiskFullForGood,
    OneWayLinkForGood,
    DeadForGood,
    ReadsHangForGood,
    MachineHangsForGood,
    MachineLimpsForGood,
    MachineStalled,
    StoppedByPanic,
    QueryPanicked,
    StatesAgreed,
    ServedByAMajorityAlone,
    RecoveredWithoutRepair,
    StatusDone,
    LiveVoterToBeRemoved,
    DistantLearnerPromotedUnderLoad,
    InstallOverAThinLink,
    LargeCommand,
    DiskWrittenOver,
    Backlog,
    SlowApply,
    SlowQuery,
    SlowSnapshot,
    SlowRestore,
    CrowdServed,
    // From here on, only with `Resources::has_damage`.
    Rot,
    Unreadable,
    FileDeleted,
    Wiped,
    EmptiedWhileRunning,
    RolledBack,
    WriteLost,
    OnlyOtherCopyLost,
    DamageScattered,
    StateRebuilt,
    FlawedBackupRefused,
    DisputeDecided,
}

pub type Coverage = BTreeMap<Seen, u64>;

#[derive(Default)]
pub struct Monitor(Mutex<State>);

#[derive(Default)]
pub struct State {
    pub coverage: Coverage,
    pub leaders: BTreeMap<Term, NodeId>,
    /// The committed memberships.
    pub memberships: BTreeMap<Index, Membership>,
    /// Where each write has taken effect, by its unique name.
    pub writes: BTreeMap<String, Index>,
    pub health: Health,
    pub waits: Waits,
    pub replicas: Replicas,
    pub history: History,
    /// The servers whose state has had a flaw.
    pub flawed: BTreeSet<NodeId>,
    /// How often a slow query has begun.
    pub slow_queries: u64,
    committed: BTreeMap<Index, Term>,
    entries: BTreeMap<Index, EntryId>,
}

impl State {
    /// The newest committed membership.
    pub fn members(&self) -> (Index, Membership) {
        let (index, members) = self.memberships.last_key_value().expect("the founders");
        (*index, members.clone())
    }
}

impl Monitor {
    pub fn state(&self) -> MutexGuard<'_, State> {
        // A failed check leaves it poisoned, and destructors still use it.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn count(&self, seen: Seen) {
        *self.state().coverage.entry(seen).or_default() += 1;
    }

    /// A state machine has applied the write of this name.
    pub fn applied(&self, index: Index, name: &str) {
        agree(
            "indexes of the write",
            &mut self.state().writes,
            name.to_owned(),
            index,
        );
    }

    /// The observer for one start of a server.
    pub fn observer(self: &Arc<Self>, id: NodeId) -> Observer {
        self.state().health.member(id).process = Default::default();
        let monitor = self.clone();
        let uncommitted = Mutex::default();
        Observer::new(move |event| monitor.observe(id, event, &mut uncommitted.lock().unwrap()))
    }

    fn observe(&self, id: NodeId, event: &Event, uncommitted: &mut Option<(Index, Membership)>) {
        availability::check_event(&self.state(), id, event);
        self.state().health.observe(id, event);
        match *event {
            Event::RoleChanged {
                term,
                role: Role::Leader,
                ..
            } => {
                agree("leaders of term", &mut self.state().leaders, term, id);
                self.count(Seen::Election);
            }
            Event::MembershipChanged {
                index,
                ref membership,
            } => {
                // Only the newest: the event does not say whether earlier ones were truncated.
                *uncommitted = Some((index, membership.clone()));
            }
            Event::Committed { index, term } => {
                let all = &mut *self.state();
                agree("terms of committed entry", &mut all.committed, index, term);
                // A server that has joined does not know the founders.
                if let Some((index, membership)) = uncommitted.take_if(|(at, _)| *at <= index)
                    && !membership.voters.is_empty()
                {
                    agree("memberships at", &mut all.memberships, index, membership);
                }
            }
            Event::Applied { entry } => {
                agree(
                    "applied entries",
                    &mut self.state().entries,
                    entry.index,
                    entry,
                );
            }
            Event::Truncated { .. } => self.count(Seen::Truncation),
            Event::SnapshotSaved { .. } => self.count(Seen::SnapshotSaved),
            Event::SnapshotInstalled { .. } => self.count(Seen::SnapshotInstalled),
            _ => {}
        }
    }
}

fn agree<K: Ord + Debug, V: PartialEq + Debug>(
    what: &str,
    all: &mut BTreeMap<K, V>,
    at: K,
    new: V,
) {
    match all.get(&at) {
        Some(old) => assert!(*old == new, "two {what} {at:?}: {old:?} and {new:?}"),
        None => drop(all.insert(at, new)),
    }
}
