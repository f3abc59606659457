//! Compares the members' states.
//!
//! The leader proposes a *marker*. Each member freezes its state when it applies that entry, hashes it
//! (`workers/digest.rs`), and shows the digest in its status. It then asks the voters for theirs
//! (`rounds`), and comes to its own `verdict`. So no member acts on another's conclusion.

pub mod rounds;
mod verdict;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use tokio::sync::Notify;
use tracing::{error, info};

pub use self::verdict::Verdict;

use crate::{Config, Index, NodeId, SnapshotSource, Status, lock, rt};

/// So many digests stay in the status, for the peers that hash more slowly.
const KEPT: usize = 8;

/// One member's part in a comparison: see [`Config::compare_every`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Comparison {
    /// The state is the one after this entry.
    pub index: Index,
    /// The member's [`Config::state_version`].
    pub state_version: u32,
    /// `None` while the member is hashing.
    pub digest: Option<u128>,
    /// The member's own conclusion.
    pub verdict: Verdict,
}

/// How far this server's state can be relied on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Trust {
    #[default]
    Whole,
    Disputed(Index),
    /// The node is to be closed, and opened without its state.
    Outvoted(Index),
    /// That is done, and no majority has agreed with the new state yet.
    Rebuilt,
    /// The cause is not in its data, so the server stops.
    OutvotedAgain(Index),
}

type Frozen = (Index, Box<dyn SnapshotSource>);

#[derive(Default)]
pub struct Comparisons {
    node: u64,
    /// `None` if this server takes no part.
    state_version: Option<u32>,
    last_marker: AtomicU64,
    /// Follows `trust`, and spares each call the lock.
    is_distrusted: AtomicBool,
    ledger: Mutex<Ledger>,
    frozen: Mutex<Option<Frozen>>,
    pub is_frozen: Notify,
}

#[derive(Default)]
struct Ledger {
    trust: Trust,
    /// Oldest first, each with the digests of the members that have shown one.
    rounds: VecDeque<(Comparison, BTreeMap<NodeId, u128>)>,
    /// The last marker at which the state was frozen.
    begun: Index,
    /// How often the state was replaced.
    epoch: u64,
    /// The members that had a digest when the dispute began.
    disputants: Vec<NodeId>,
    /// The last marker during whose comparison a peer was in a dispute.
    peer_disputed: Index,
    /// Why the last hashing gave no digest.
    failure: Option<String>,
}

impl Comparisons {
    pub fn new(config: &Config) -> Self {
        Comparisons {
            node: config.id.0,
            state_version: config.compare_every.map(|_| config.state_version),
            ..Comparisons::default()
        }
    }

    /// A marker is on its way into the log. Earlier ones are passed over, or a member that replays
    /// its log would freeze its state for each.
    pub fn note_marker(&self, index: Index) {
        self.last_marker.store(index.0, SeqCst);
    }

    pub fn last_marker(&self) -> Index {
        Index(self.last_marker.load(SeqCst))
    }

    /// The marker at `index` is being applied.
    pub fn begin(&self, index: Index, freeze: impl FnOnce() -> Box<dyn SnapshotSource>) {
        let is_due = index >= self.last_marker() && index > lock(&self.ledger).begun;
        let Some(state_version) = self.state_version.filter(|_| is_due) else {
            return;
        };
        let overtaken = lock(&self.frozen).take();
        let overtaken = overtaken.map(|(index, _)| index);
        let frozen = match rt::catch_panic(freeze) {
            Ok(frozen) => frozen,
            Err(panic) => return self.fail_hashing(&format!("it has panicked: {panic:?}")),
        };
        let mut ledger = lock(&self.ledger);
        ledger.begun = index;
        ledger
            .rounds
            .retain(|(own, _)| Some(own.index) != overtaken);
        if ledger.rounds.len() == KEPT {
            ledger.rounds.pop_front();
        }
        let own = Comparison {
            index,
            state_version,
            digest: None,
            verdict: Verdict::Pending,
        };
        ledger.rounds.push_back((own, BTreeMap::new()));
        *lock(&self.frozen) = Some((index, frozen));
        self.is_frozen.notify_one();
    }

    pub fn take_frozen(&self) -> Option<Frozen> {
        lock(&self.frozen).take()
    }

    pub fn is_wanted(&self, index: Index) -> bool {
        lock(&self.ledger)
            .rounds
            .iter()
            .any(|(own, _)| own.index == index)
    }

    pub fn hashed(&self, index: Index, digest: u128) {
        let Ledger {
            rounds, failure, ..
        } = &mut *lock(&self.ledger);
        if let Some((own, digests)) = rounds.iter_mut().find(|(own, _)| own.index == index) {
            (own.digest, *failure) = (Some(digest), None);
            digests.insert(NodeId(self.node), digest);
        }
    }

    /// The state is about to be replaced, which a frozen view need not outlast.
    pub fn abandon_hashing(&self) {
        drop(self.take_frozen());
        let mut ledger = lock(&self.ledger);
        ledger.epoch += 1;
        ledger.rounds.retain(|(own, _)| own.digest.is_some());
    }

    /// A comparison says nothing about a snapshot of another epoch.
    pub fn epoch(&self) -> u64 {
        lock(&self.ledger).epoch
    }

    /// A copy of one side of a dispute sees a majority, and learns of the dispute only from its peers.
    pub fn has_heard_of_dispute_after(&self, index: Index) -> bool {
        lock(&self.ledger).peer_disputed > index
    }

    /// Only an alarm: the cause may be a bug that would stop all members at each marker.
    pub fn fail_hashing(&self, why: &str) {
        let mut ledger = lock(&self.ledger);
        ledger.rounds.retain(|(own, _)| own.digest.is_some());
        let alarm = format!("its canonical snapshot gives no digest: {why}");
        if ledger.failure.as_ref() != Some(&alarm) {
            error!(node = self.node, "{alarm}");
        }
        ledger.failure = Some(alarm);
    }

    /// Takes a peer's digests.
    fn hear(&self, peer: &Status) {
        let ledger = &mut *lock(&self.ledger);
        let mut verdicts = peer.comparisons.iter().map(|it| it.verdict);
        if verdicts.rfind(|it| it.is_final() || *it == Verdict::Disputed) == Some(Verdict::Disputed)
        {
            ledger.peer_disputed = ledger.begun;
        }
        // One that returns and is sent the leader's snapshot would settle any dispute for the leader.
        let is_copy = peer.metrics.snapshots_installed > 0 && !ledger.disputants.contains(&peer.id);
        if is_copy && matches!(ledger.trust, Trust::Disputed(_)) {
            return;
        }
        for (own, digests) in &mut ledger.rounds {
            let mut theirs = peer.comparisons.iter();
            let same =
                theirs.find(|it| (it.index, it.state_version) == (own.index, own.state_version));
            digests.extend(same.and_then(|it| Some((peer.id, it.digest?))));
        }
    }

    /// Judges what is open. Without a majority, it waits while more digests of a marker `may_come`.
    fn judge(&self, voters: &[NodeId], may_come: impl Fn(Index) -> bool) {
        let Ledger {
            trust,
            rounds,
            disputants,
            ..
        } = &mut *lock(&self.ledger);
        let before = *trust;
        for at in 0..rounds.len() {
            let is_outdated = rounds.range(at..).any(|(own, _)| own.verdict.is_final());
            let (own, digests) = &mut rounds[at];
            let Some(digest) = own.digest.filter(|_| !own.verdict.is_final()) else {
                continue;
            };
            let of_voters = Vec::from_iter(voters.iter().map(|id| digests.get(id).copied()));
            let verdict = Verdict::of(digest, &of_voters);
            if verdict.is_final() || !may_come(own.index) {
                own.verdict = verdict;
                if (*trust, verdict) == (Trust::Whole, Verdict::Disputed) {
                    *disputants = digests.keys().copied().collect();
                }
                // A snapshot may have kept a wrong state that later commands have overwritten.
                if !is_outdated || verdict == Verdict::Outvoted {
                    *trust = trust.after(verdict, own.index);
                }
            }
        }
        if *trust != before {
            self.announce(*trust);
        }
    }

    /// The node was opened without the state that was outvoted.
    pub fn set_rebuilt(&self) {
        if self.state_version.is_some() {
            let mut ledger = lock(&self.ledger);
            // The open ones are digests of the old state.
            ledger.rounds.retain(|(own, _)| own.verdict.is_final());
            ledger.trust = Trust::Rebuilt;
            self.is_distrusted.store(true, SeqCst);
        }
    }

    fn announce(&self, trust: Trust) {
        let is_trusted = matches!(trust, Trust::Whole | Trust::Disputed(_));
        self.is_distrusted.store(!is_trusted, SeqCst);
        if let Some(alarm) = trust.alarm() {
            error!(node = self.node, "{alarm}");
        } else {
            info!(node = self.node, "its state agrees with a majority's again");
        }
    }

    pub fn trust(&self) -> Trust {
        lock(&self.ledger).trust
    }

    /// Whether no answer of the state machine may be given.
    pub fn is_distrusted(&self) -> bool {
        self.is_distrusted.load(SeqCst)
    }

    pub fn alarm(&self) -> Option<String> {
        let ledger = lock(&self.ledger);
        ledger.trust.alarm().or_else(|| ledger.failure.clone())
    }

    pub fn recent(&self) -> Vec<Comparison> {
        lock(&self.ledger)
            .rounds
            .iter()
            .map(|(own, _)| own.clone())
            .collect()
    }
}

impl Trust {
    fn after(self, verdict: Verdict, index: Index) -> Trust {
        match (self, verdict) {
            (Trust::Whole | Trust::Disputed(_), Verdict::Outvoted) => Trust::Outvoted(index),
            (Trust::Whole, Verdict::Disputed) => Trust::Disputed(index),
            (Trust::Disputed(since), Verdict::Agreed) if index >= since => Trust::Whole,
            (Trust::Rebuilt, Verdict::Agreed) => Trust::Whole,
            (Trust::Rebuilt, Verdict::Outvoted) => Trust::OutvotedAgain(index),
            _ => self,
        }
    }

    pub fn is_outvoted(self) -> bool {
        matches!(self, Trust::Outvoted(_) | Trust::OutvotedAgain(_))
    }

    fn alarm(self) -> Option<String> {
        Some(match self {
            Trust::Whole => return None,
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
