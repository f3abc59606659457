//! The part of a comparison that runs on the runtime: it asks for markers, and for the peers' digests.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tracing::{debug, warn};

use super::{Comparison, Verdict};
use crate::call::{Answer, Call};
use crate::net::{Shared, forward};
use crate::{Error, Index, NodeId, Status, lock, rt};

/// A member that applies nothing for so many election timeouts is not waited for.
const IDLE_TIMEOUTS: u32 = 10;
/// A restart, a snapshot or a newer marker can keep a peer out of one comparison.
const BACKUP_ATTEMPTS: usize = 3;

pub async fn run(shared: Arc<Shared>, every: Duration) {
    tokio::join!(
        biased;
        judge(&shared),
        propose_markers(&shared, every),
        settle_doubts(&shared, every)
    );
}

async fn judge(shared: &Shared) {
    let comparisons = &shared.comparisons;
    loop {
        rt::sleep(shared.config.poll_period()).await;
        let mut hashed = comparisons.recent();
        hashed.retain(|it| it.digest.is_some());
        // A peer that was away may still settle the last one.
        if hashed.last().is_none_or(|it| it.verdict.is_final())
            && hashed.iter().all(|it| it.verdict != Verdict::Pending)
            && !comparisons.trust().is_disputed()
        {
            continue;
        }
        // It fails while the node is opened again.
        let Ok(own) = shared.status().await else {
            continue;
        };
        let voters = &own.membership.voters;
        let ask = |&id: &NodeId| async move {
            let peer = forward::status_of(shared, id).await?;
            comparisons.hear(&peer);
            // A majority need not wait for a peer that is down.
            comparisons.judge(voters, |_| true);
            Some(peer)
        };
        let peers = join_all(voters.iter().filter(|id| **id != own.id).map(ask)).await;
        // Two, because a sole voter agrees with itself.
        let agreeing = peers
            .iter()
            .flatten()
            .filter(|peer| has_agreed_without(peer, &own));
        if agreeing.count() >= 2 {
            comparisons.yield_to_majority(own.last_index);
        }
        let all = Vec::from_iter(peers.iter().flatten().chain([&own]));
        let is_awaited = |peer: &Status, index| {
            is_hashing(peer, index) || (will_reach(peer, index, &all) && peer.stuck.is_none())
        };
        comparisons.judge(voters, |index| {
            let was_asked_for = hashed.iter().any(|it| it.index == index);
            !was_asked_for || peers.iter().flatten().any(|peer| is_awaited(peer, index))
        });
    }
}

/// Whether the peer has voted and agreed beyond the log of `member`, which is in a dispute.
fn has_agreed_without(peer: &Status, member: &Status) -> bool {
    let is_later =
        |it: &Comparison| it.index > member.last_index && peer.votes.contains(&it.index.0);
    member.is_disputed
        && member.repair.doubt.is_none()
        && peer
            .comparisons
            .iter()
            .any(|it| it.verdict == Verdict::Agreed && is_later(it))
}

fn is_hashing(member: &Status, index: Index) -> bool {
    (member.comparisons.iter()).any(|it| it.index == index && it.digest.is_none())
}

/// Whether the member is on its way to the marker at `index`. `all` may have the leader's status.
pub fn will_reach(member: &Status, index: Index, all: &[&Status]) -> bool {
    let follows = member.leader.is_some() && !member.is_removed && !member.is_disk_stalled;
    member.applied_index < index && follows && !waits_for_dispute(member, all)
}

/// Whether the member needs a snapshot, which a dispute keeps from it.
pub fn waits_for_dispute(member: &Status, all: &[&Status]) -> bool {
    all.iter().any(|leader| {
        let needs_snapshot = leader
            .members
            .iter()
            .any(|it| it.id == member.id && it.needs_snapshot);
        needs_snapshot && (leader.is_disputed || member.is_disputed) && !member.has_no_state()
    })
}

/// The time counts from the end of the last comparison, whoever has asked for that.
async fn propose_markers(shared: &Shared, every: Duration) {
    let comparisons = &shared.comparisons;
    let (mut seen, mut since) = (Index(0), rt::now());
    loop {
        rt::sleep(shared.config.poll_period()).await;
        let is_hashing = comparisons.recent().iter().any(|it| it.digest.is_none());
        if is_hashing || seen != comparisons.last_marker() {
            (seen, since) = (comparisons.last_marker(), rt::now());
        } else if shared.is_leader()
            && since.elapsed() >= every
            && let Err(error) = commit_marker(shared).await
        {
            debug!(
                node = shared.config.id.0,
                "no comparison has begun: {error}"
            );
        }
    }
}

/// Asks for comparisons of a new copy, a rebuilt state or a disputed one, at growing intervals.
async fn settle_doubts(shared: &Shared, every: Duration) {
    let period = shared.config.poll_period();
    let mut pause = period;
    loop {
        rt::sleep(period).await;
        let Some(from) = shared.comparisons.doubtful_from() else {
            pause = period;
            continue;
        };
        // Every member hashes its state for a marker, so none is asked for during a long restore, nor
        // during another comparison.
        let is_current = |it: Status| {
            it.repair.doubt.is_none()
                && it.applied_index >= from.max(it.snapshot_index)
                && it
                    .comparisons
                    .iter()
                    .all(|own| own.verdict != Verdict::Pending)
        };
        if !shared.status().await.is_ok_and(is_current) {
            continue;
        }
        match commit_marker(shared).await {
            Ok(marker) => {
                // `judge` acts on the verdict. The pause follows even if there is none.
                let verdict = await_verdict(shared, marker, Index(0)).await;
                debug!(
                    node = shared.config.id.0,
                    "its comparison gives {verdict:?}"
                );
                let began = rt::now();
                while began.elapsed() < pause && shared.comparisons.doubtful_from() == Some(from) {
                    rt::sleep(period).await;
                }
                pause = pause.saturating_mul(2).min(every);
            }
            Err(error) => debug!(
                node = shared.config.id.0,
                "its state is not compared: {error}"
            ),
        }
    }
}

/// Fails if the state from which this snapshot was saved may be wrong.
pub async fn vouch_for_snapshot(shared: &Shared, saved: Index, epoch: u64) -> Result<(), Error> {
    let mut verdict = Some(Verdict::Unconfirmed);
    for _ in 0..BACKUP_ATTEMPTS {
        if verdict.is_none_or(|it| it == Verdict::Unconfirmed) {
            verdict = await_verdict(shared, commit_marker(shared).await?, saved).await?;
        }
    }
    let node = shared.config.id.0;
    let why = match (verdict, shared.comparisons.alarm()) {
        (_, Some(alarm)) => alarm,
        _ if shared.comparisons.epoch() != epoch => "its state was replaced meanwhile".to_owned(),
        (None, _) => "its state was not hashed".to_owned(),
        (Some(Verdict::Agreed), _) => return Ok(()),
        // As in an upgrade, which is when a backup is wanted most.
        (Some(Verdict::Unconfirmed), _) => {
            warn!(node, "too few voters can compare the state of this backup");
            return Ok(());
        }
        _ => "its state has differed from another member's".to_owned(),
    };
    Err(Error::Unavailable(format!(
        "node {node} sends no backup: {why}"
    )))
}

async fn commit_marker(shared: &Shared) -> Result<Index, Error> {
    let answer = if shared.is_leader() {
        shared.call(Call::Compare, None).await?.0
    } else {
        forward::ask_leader(shared, &Call::Compare).await
    };
    match answer {
        Answer::Index(index) => Ok(Index(index)),
        other => Err(other.into_error()),
    }
}

/// This member's verdict on a state from the `marker` on, and after the entry `floor`.
/// `None` if it has hashed none.
async fn await_verdict(
    shared: &Shared,
    marker: Index,
    floor: Index,
) -> Result<Option<Verdict>, Error> {
    let (mut applied, mut since) = (Index(0), rt::now());
    loop {
        // Before the look at the comparisons: a marker is there before it counts as applied.
        let now_applied = *lock(&shared.applied);
        if now_applied != applied {
            (applied, since) = (now_applied, rt::now());
        }
        let mut recent = shared.comparisons.recent().into_iter();
        match recent.find(|it| it.index >= marker && it.index > floor) {
            Some(it) if it.verdict != Verdict::Pending => return Ok(Some(it.verdict)),
            None if applied >= marker.max(shared.comparisons.last_marker()) => return Ok(None),
            None if since.elapsed() > IDLE_TIMEOUTS * shared.config.election_timeout => {
                return Err(Error::Unavailable(format!("entry {marker} is not applied")));
            }
            _ => rt::sleep(shared.config.tick()).await,
        }
    }
}
