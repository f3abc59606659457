//! Compares the members' states.
//!
//! The leader proposes a *marker*. Each member freezes its state when it applies that entry, hashes it
//! (`workers/digest.rs`), and shows the digest in its status. It then asks the voters for theirs
//! (`rounds`), and comes to its own `verdict`. So no member gives up its state on another's word.

#[cfg(madsim)]
pub mod model;
pub mod rounds;
#[cfg(test)]
mod tests;
mod trust;
mod verdict;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use afterimage_engine::rule::Rule;
use tokio::sync::Notify;
use tracing::{error, info};

pub use self::trust::{Marks, Trust};
pub use self::verdict::Verdict;

use self::trust::Reputation;
use self::verdict::Ballot;
use crate::{Config, Index, NodeId, SnapshotSource, Status, lock, rt};

/// So many digests stay in the status, for the peers that hash more slowly.
const KEPT: usize = 8;
/// Enough to give up a dead connection, and to ask on a new one.
const SNAPSHOT_DELAY_TIMEOUTS: u32 = 5;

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

type Frozen = (Index, Box<dyn SnapshotSource>);

#[derive(Default)]
pub struct Comparisons {
    node: u64,
    /// `None` if this server takes no part.
    state_version: Option<u32>,
    /// How long a snapshot waits for its sender's digest.
    snapshot_delay: Duration,
    last_marker: AtomicU64,
    /// Follows `trust`, and spares each call the lock.
    is_distrusted: AtomicBool,
    ledger: Mutex<Ledger>,
    frozen: Mutex<Option<Frozen>>,
    pub is_frozen: Notify,
}

#[derive(Default)]
struct Ledger {
    reputation: Reputation,
    /// Oldest first.
    rounds: VecDeque<Round>,
    /// The last marker at which the state was frozen, or that is to be skipped.
    begun: Index,
    /// A majority has agreed after this entry, without this member.
    superseded: Index,
    /// The end of the newest snapshot that has left, and the last marker at which this member has agreed.
    sent_upto: Index,
    agreed_upto: Index,
    /// How often the state was replaced.
    epoch: u64,
    /// The peers that were in a dispute when they were heard, since the last marker.
    disputing: BTreeSet<NodeId>,
    /// The peers that have no state to lose.
    discarded: BTreeSet<NodeId>,
    /// Why the last hashing gave no digest.
    failure: Option<String>,
}

struct Round {
    own: Comparison,
    /// This member had a vote when it froze its state.
    is_vote: bool,
    /// Of the members that have shown a digest.
    ballots: BTreeMap<NodeId, Ballot>,
    /// When a snapshot first had to wait for this round.
    offered_at: Option<rt::Instant>,
}

impl Comparisons {
    pub fn new(config: &Config) -> Self {
        Comparisons {
            node: config.id.0,
            state_version: config.compare_every.map(|_| config.state_version),
            snapshot_delay: SNAPSHOT_DELAY_TIMEOUTS * config.election_timeout,
            ..Comparisons::default()
        }
    }

    /// A marker is on its way into the log. Earlier ones are passed over, or a member that replays
    /// its log would freeze its state for each.
    pub fn note_marker(&self, index: Index) {
        self.last_marker.store(index.0, SeqCst);
    }

    /// The log had this marker at the open. Another program may have hashed the state for it.
    pub fn skip_marker(&self, index: Index) {
        let begun = &mut lock(&self.ledger).begun;
        *begun = index.max(*begun);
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
        let mut ledger = lock(&self.ledger);
        ledger.begun = index;
        ledger.rounds.retain(|it| Some(it.own.index) != overtaken);
        if ledger.rounds.len() == KEPT {
            ledger.rounds.pop_front();
        }
        let own = Comparison {
            index,
            state_version,
            digest: None,
            verdict: Verdict::Pending,
        };
        let (is_vote, ballots) = (ledger.reputation.has_vote(), BTreeMap::new());
        // Before the freeze, which may take long: the peers must see that a digest is coming.
        ledger.rounds.push_back(Round {
            offered_at: None,
            own,
            is_vote,
            ballots,
        });
        ledger.disputing.clear();
        drop(ledger);
        match rt::catch_panic(freeze) {
            Ok(frozen) => *lock(&self.frozen) = Some((index, frozen)),
            Err(panic) => return self.fail_hashing(&format!("it has panicked: {panic:?}")),
        }
        self.is_frozen.notify_one();
    }

    pub fn take_frozen(&self) -> Option<Frozen> {
        lock(&self.frozen).take()
    }

    pub fn is_wanted(&self, index: Index) -> bool {
        lock(&self.ledger)
            .rounds
            .iter()
            .any(|it| it.own.index == index)
    }

    pub fn hashed(&self, index: Index, digest: u128) {
        let Ledger {
            rounds, failure, ..
        } = &mut *lock(&self.ledger);
        if let Some(round) = rounds.iter_mut().find(|it| it.own.index == index) {
            (round.own.digest, *failure) = (Some(digest), None);
            let is_vote = round.is_vote;
            round
                .ballots
                .insert(NodeId(self.node), Ballot { digest, is_vote });
        }
    }

    /// The state is about to be replaced, which a frozen view need not outlast.
    pub fn abandon_hashing(&self) {
        drop(self.take_frozen());
        let mut ledger = lock(&self.ledger);
        ledger.epoch += 1;
        ledger.rounds.retain(|it| it.own.digest.is_some());
    }

    /// A comparison says nothing about a snapshot of another epoch.
    pub fn epoch(&self) -> u64 {
        lock(&self.ledger).epoch
    }

    /// The node was opened on a directory with these marks.
    pub fn open(&self, marks: Marks, has_snapshot: bool) {
        if self.state_version.is_some() {
            self.update(|ledger| ledger.reputation.open(marks, has_snapshot));
        }
    }

    pub fn marks(&self) -> Marks {
        lock(&self.ledger).reputation.marks()
    }

    /// See [`Reputation::admit_snapshot`]. A member that was cut off during a comparison must first
    /// have the time to learn whether it differs from the sender.
    pub fn admit_snapshot(&self, from: NodeId, last: Index) -> bool {
        let Ledger {
            rounds, reputation, ..
        } = &mut *lock(&self.ledger);
        let open = rounds
            .back_mut()
            .filter(|it| !it.own.verdict.is_final() && !it.ballots.contains_key(&from));
        open.is_none_or(|it| {
            it.offered_at.get_or_insert_with(rt::now).elapsed() >= self.snapshot_delay
        }) && reputation.admit_snapshot(last)
    }

    /// During a dispute, a member that falls behind can catch up only from the log. And until a copy has
    /// been agreed, a snapshot could replace the last independent state.
    pub fn holds_log(&self) -> bool {
        let ledger = lock(&self.ledger);
        let is_copied = ledger.sent_upto.max(ledger.reputation.copied_upto) > ledger.agreed_upto;
        (ledger.reputation.trust.is_disputed() || (is_copied && self.state_version.is_some()))
            && Rule::DisputesStopSnapshots.is_kept()
    }

    /// Whether a piece of the snapshot up to `last` may leave. If so, it counts as sent.
    pub fn release_snapshot(&self, to: NodeId, last: Index) -> bool {
        let mut ledger = lock(&self.ledger);
        let may_leave = ledger
            .reputation
            .may_send_snapshot(ledger.discarded.contains(&to));
        if may_leave {
            ledger.sent_upto = ledger.sent_upto.max(last);
        }
        may_leave
    }

    /// If the state is to be compared now, the entry that must be applied first.
    fn doubtful_from(&self) -> Option<Index> {
        let Ledger {
            reputation, begun, ..
        } = *lock(&self.ledger);
        let is_new_copy = reputation.copied_upto > begun;
        (is_new_copy || matches!(reputation.trust, Trust::Rebuilt | Trust::Disputed(_)))
            .then_some(reputation.copied_upto)
    }

    /// Only an alarm: the cause may be a bug that would stop all members at each marker.
    pub fn fail_hashing(&self, why: &str) {
        let mut ledger = lock(&self.ledger);
        ledger.rounds.retain(|it| it.own.digest.is_some());
        let alarm = format!("its canonical snapshot gives no digest: {why}");
        if ledger.failure.as_ref() != Some(&alarm) {
            error!(node = self.node, "{alarm}");
        }
        ledger.failure = Some(alarm);
    }

    /// Takes a peer's digests.
    fn hear(&self, peer: &Status) {
        let ledger = &mut *lock(&self.ledger);
        for (peers, belongs) in [
            (&mut ledger.disputing, peer.is_disputed),
            (&mut ledger.discarded, peer.has_no_state()),
        ] {
            peers.remove(&peer.id);
            peers.extend(belongs.then_some(peer.id));
        }
        for Round { own, ballots, .. } in &mut ledger.rounds {
            let mut theirs = peer.comparisons.iter();
            let same =
                theirs.find(|it| (it.index, it.state_version) == (own.index, own.state_version));
            if let Some(digest) = same.and_then(|it| it.digest) {
                let is_vote = peer.votes.contains(&own.index.0);
                ballots.insert(peer.id, Ballot { digest, is_vote });
            }
        }
    }

    /// Judges what is open. Without a majority, a verdict stays pending while more digests of its
    /// marker `may_come`. A dispute begins with the first difference all the same.
    fn judge(&self, voters: &[NodeId], may_come: impl Fn(Index) -> bool) {
        self.update(
            |Ledger {
                 reputation,
                 rounds,
                 disputing,
                 begun,
                 superseded,
                 agreed_upto,
                 ..
             }| {
                for at in 0..rounds.len() {
                    let is_outdated = rounds[at].own.index <= *superseded
                        || rounds.range(at..).any(|it| it.own.verdict.is_final());
                    let Round { own, ballots, .. } = &mut rounds[at];
                    let Some(digest) = own.digest.filter(|_| !own.verdict.is_final()) else {
                        continue;
                    };
                    let of_voters =
                        Vec::from_iter(voters.iter().map(|id| ballots.get(id).copied()));
                    let is_complete = !may_come(own.index);
                    let verdict = match Verdict::of(digest, &of_voters) {
                        // The other side of a peer's dispute may be out of reach.
                        Verdict::Unconfirmed
                            if is_complete && own.index == *begun && !disputing.is_empty() =>
                        {
                            Verdict::Disputed
                        }
                        verdict => verdict,
                    };
                    if verdict.is_final() || is_complete {
                        own.verdict = verdict;
                    }
                    if verdict == Verdict::Agreed {
                        *agreed_upto = own.index.max(*agreed_upto);
                    }
                    // A snapshot may have kept a wrong state that later commands have overwritten.
                    if !is_outdated || verdict == Verdict::Outvoted {
                        reputation.take(verdict, own.index);
                    }
                }
            },
        );
    }

    /// See [`Reputation::yield_to_majority`].
    fn yield_to_majority(&self, last_index: Index) {
        self.update(|ledger| {
            ledger.reputation.yield_to_majority();
            // Or the open rounds would begin the dispute again.
            ledger.superseded = last_index;
        });
    }

    /// Changes the ledger, and announces a change of the trust.
    fn update(&self, change: impl FnOnce(&mut Ledger)) {
        let ledger = &mut *lock(&self.ledger);
        let before = ledger.reputation.trust;
        change(ledger);
        if ledger.reputation.trust != before {
            // What was heard during one dispute must not let a snapshot out during the next.
            ledger.discarded.clear();
            self.announce(ledger.reputation.trust);
        }
    }

    /// The node was opened without the state that was outvoted.
    pub fn set_rebuilt(&self) {
        if self.state_version.is_some() {
            let mut ledger = lock(&self.ledger);
            // The open ones are digests of the old state.
            ledger.rounds.retain(|it| it.own.verdict.is_final());
            ledger.reputation.trust = Trust::Rebuilt;
            self.is_distrusted.store(true, SeqCst);
        }
    }

    fn announce(&self, trust: Trust) {
        let is_trusted = matches!(trust, Trust::Whole | Trust::Disputed(_));
        self.is_distrusted.store(!is_trusted, SeqCst);
        if let Some(alarm) = trust.alarm() {
            error!(node = self.node, "{alarm}");
        } else {
            info!(node = self.node, "a majority agrees on the state again");
        }
    }

    pub fn trust(&self) -> Trust {
        lock(&self.ledger).reputation.trust
    }

    /// Whether no answer of the state machine may be given.
    pub fn is_distrusted(&self) -> bool {
        self.is_distrusted.load(SeqCst)
    }

    pub fn alarm(&self) -> Option<String> {
        let ledger = lock(&self.ledger);
        ledger
            .reputation
            .trust
            .alarm()
            .or_else(|| ledger.failure.clone())
    }

    pub fn votes(&self) -> Vec<u64> {
        let rounds = &lock(&self.ledger).rounds;
        rounds
            .iter()
            .filter(|it| it.is_vote)
            .map(|it| it.own.index.0)
            .collect()
    }

    pub fn recent(&self) -> Vec<Comparison> {
        lock(&self.ledger)
            .rounds
            .iter()
            .map(|it| it.own.clone())
            .collect()
    }
}
