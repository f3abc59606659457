//! The part of a comparison that runs on the runtime: it asks for markers, and for the peers' digests.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tracing::{debug, warn};

use super::{Trust, Verdict};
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
        confirm_rebuilds(&shared, every)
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
        comparisons.judge(voters, |index| {
            let was_asked_for = hashed.iter().any(|it| it.index == index);
            !was_asked_for || peers.iter().flatten().any(|peer| will_hash(peer, index))
        });
    }
}

/// Whether the member has no digest of this marker yet, but is on its way to one.
pub fn will_hash(member: &Status, index: Index) -> bool {
    let is_hashing = (member.comparisons.iter()).any(|it| it.index == index && it.digest.is_none());
    let follows = member.leader.is_some() && !member.is_removed && !member.is_disk_stalled;
    is_hashing || (member.applied_index < index && follows && member.stuck.is_none())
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

async fn confirm_rebuilds(shared: &Shared, every: Duration) {
    let period = shared.config.poll_period();
    let mut pause = period;
    loop {
        rt::sleep(period).await;
        if shared.comparisons.trust() != Trust::Rebuilt {
            pause = period;
            continue;
        }
        // Every member hashes its state for a marker, so none is asked for during a long restore.
        let is_current =
            |it: Status| it.repair.doubt.is_none() && it.applied_index >= it.snapshot_index;
        if !shared.status().await.is_ok_and(is_current) {
            continue;
        }
        match compare_after(shared, Index(0)).await {
            Ok(Some(verdict)) if verdict.is_final() => {}
            Ok(_) => {
                rt::sleep(pause).await;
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
    // The backup has just asked the leader for its commit index, so there is a connection.
    let leader = lock(&shared.raft_leadership).leader;
    let line = leader.and_then(|id| shared.lines.get(id));
    let has_old_leader = line.is_some_and(|line| line.check_has(&Call::Compare).is_err());
    for _ in 0..BACKUP_ATTEMPTS {
        if verdict.is_none_or(|it| it == Verdict::Unconfirmed) && !has_old_leader {
            verdict = compare_after(shared, saved).await?;
        }
    }
    let node = shared.config.id.0;
    let why = match (verdict, shared.comparisons.alarm()) {
        (_, Some(alarm)) => alarm,
        _ if shared.comparisons.epoch() != epoch => "its state was replaced meanwhile".to_owned(),
        _ if shared.comparisons.has_heard_of_dispute_after(saved) => {
            "the states of other members differ, and no majority has settled that".to_owned()
        }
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
        forward::ask_leader(shared, &Call::Compare, None).await
    };
    match answer {
        Answer::Index(index) => Ok(Index(index)),
        other => Err(other.into_error()),
    }
}

/// Begins a comparison, and returns this member's verdict on a state after the entry `floor`.
/// `None` if it has hashed none.
async fn compare_after(shared: &Shared, floor: Index) -> Result<Option<Verdict>, Error> {
    let marker = commit_marker(shared).await?;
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
