//! Checks that `verdict.rs` and `trust.rs` outvote no right state in any order of events, for three
//! voters, two markers and one flipped bit. Members apply, judge with any subset of the ballots,
//! send snapshots, restart and rebuild. The marks are taken to be stored at once.

use std::collections::BTreeSet;

use super::trust::Reputation;
use super::verdict::Ballot;
use super::{Trust, Verdict};
use crate::Index;

const MARKERS: usize = 2;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Member {
    is_wrong: bool,
    /// The markers are the even entries.
    applied: u64,
    reputation: Reputation,
    ballots: [Option<Ballot>; MARKERS],
}

/// The members, and whether the bit has flipped.
type World = ([Member; 3], bool);

fn successors((members, has_flipped): World) -> Result<Vec<World>, &'static str> {
    let mut worlds = Vec::new();
    for (at, old) in members.into_iter().enumerate() {
        let mut add = |new: Member| {
            if new == old {
                return;
            }
            let mut all = members;
            all[at] = new;
            all.sort();
            worlds.push((all, has_flipped || new.is_wrong));
        };
        if old.reputation.trust.is_outvoted() {
            let mut new = Member::default();
            new.reputation.trust = Trust::Rebuilt;
            new.reputation.open(old.reputation.marks(), false);
            add(new);
            continue;
        }
        if !has_flipped {
            add(Member {
                is_wrong: true,
                ..old
            });
        }
        let mut restarted = Member {
            reputation: Reputation::default(),
            ballots: [None; MARKERS],
            ..old
        };
        restarted.reputation.open(old.reputation.marks(), true);
        add(restarted);
        // At any time, which includes the times at which the server does this.
        let mut yielding = old;
        yielding.reputation.yield_to_majority();
        add(yielding);
        let mut new = old;
        if let Some(ballot) = new.ballots.get_mut(old.applied as usize / 2) {
            ballot.get_or_insert(Ballot {
                digest: old.is_wrong.into(),
                is_vote: old.reputation.has_vote(),
            });
            add(Member {
                applied: old.applied / 2 * 2 + 2,
                ..new
            });
        }
        for sender in members.iter().filter(|it| it.applied | 1 > old.applied) {
            let has_discarded = old.applied == 0;
            let mut new = Member {
                is_wrong: sender.is_wrong,
                applied: sender.applied | 1,
                ..old
            };
            if sender.reputation.may_send_snapshot(has_discarded)
                && new.reputation.admit_snapshot(Index(new.applied))
                && new.applied < 2 * MARKERS as u64
            {
                add(new);
            }
        }
        for marker in 0..MARKERS {
            let Some(own) = old.ballots[marker] else {
                continue;
            };
            for unheard in 0..members.len() {
                let view = [0, 1, 2]
                    .map(|it| members[it].ballots[marker].filter(|_| it == at || it != unheard));
                let (verdict, mut new) = (Verdict::of(own.digest, &view), old);
                if (verdict, own.digest) == (Verdict::Outvoted, 0) {
                    return Err("a right state is outvoted");
                }
                new.reputation.take(verdict, Index(2 * marker as u64 + 2));
                add(new);
            }
        }
    }
    Ok(worlds)
}

/// The number of states, or the first violation.
pub fn explore_comparisons() -> Result<usize, &'static str> {
    let mut founder = Member::default();
    founder.reputation.open(founder.reputation.marks(), false);
    let (mut seen, mut open) = (BTreeSet::new(), vec![([founder; 3], false)]);
    while let Some(world) = open.pop() {
        open.extend(successors(world)?.into_iter().filter(|it| seen.insert(*it)));
    }
    Ok(seen.len())
}
