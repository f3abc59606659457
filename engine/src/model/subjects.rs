//! The searches. `docs/internals/model-checking.md` explains their steps and faults.

use super::bounds::{Bounds, THREE};
use super::damage::Damage;
use super::step::Cost::*;

/// The first election, in which a pre-vote is late.
pub(super) const VOTES: Bounds = Bounds {
    opening: &["3 campaigns [2 3], holding pre-vote-reply 2>3"],
    limits: &[(Elections, 1), (Cuts, 1), (Delays, 1)],
    ..THREE
};

/// Leaders that are cut off, and go on.
pub(super) const ELECTIONS: Bounds = Bounds {
    steps: 4,
    limits: &[(Elections, 2), (Proposals, 1), (Reads, 1)],
    more: &[(Elections, 1), (Handovers, 1)],
    ..THREE
};

/// Members 1 and 3 each have another entry 2, as in figure 8 of the Raft paper.
pub(super) const FIGURE_8: Bounds = Bounds {
    opening: &[
        "1 campaigns [1 2 3]",
        "1 proposes [1]",
        "3 campaigns [2 3], cut before heartbeat 3>2",
        "time passes [1 2]",
    ],
    steps: 3,
    limits: &[(Elections, 3), (Cuts, 1)],
    ..THREE
};

/// Single messages that are lost, late or repeated.
pub(super) const MESSAGES: Bounds = Bounds {
    limits: &[
        (Proposals, 1),
        (Reads, 1),
        (Handovers, 1),
        (Losses, 1),
        (Delays, 1),
    ],
    ..THREE
};

/// Restarts with unsynced writes. Without damage, no member may come to doubt.
pub(super) const UNSYNCED: Bounds = Bounds {
    victims: &[1, 2, 3],
    limits: &[(Elections, 1), (Proposals, 1), (Restarts, 1), (Stalls, 1)],
    ..THREE
};

/// Member 2 has no space for an entry, and a new term waits behind that entry.
pub(super) const FULL_LOG: Bounds = Bounds {
    opening: &[
        "1 campaigns [1 2 3]",
        "1 proposes [1 2], stall before 2 writes",
        "1 campaigns [1 2 3]",
    ],
    steps: 3,
    victims: &[2],
    limits: &[(Drops, 1), (Elections, 1), (Restarts, 1)],
    more: &[(Proposals, 1), (Delays, 1)],
    ..THREE
};

/// Member 3 needs entries that may be purged, and a copy of one is on its way.
pub(super) const SNAPSHOTS: Bounds = Bounds {
    opening: &[
        "1 campaigns [1 2 3]",
        "1 proposes [1 2 3], duplicating append 1>3",
        "1 proposes [1 2]",
        "1 proposes [1 2]",
    ],
    limits: &[(Snapshots, 2), (Restarts, 1), (Delays, 1)],
    more: &[(Elections, 1)],
    ..THREE
};

/// A fourth member is being promoted.
pub(super) const CHANGES: Bounds = Bounds {
    members: 4,
    learners: 1,
    opening: &["1 campaigns [1 2 3 4]", "1 promotes 4 [1 4]"],
    limits: &[(Elections, 1), (Changes, 1), (Snapshots, 1)],
    more: &[(Elections, 1)],
    ..THREE
};

/// Only member 1 has the promotion of member 4, and 4 has refused it for an entry of a later term.
pub(super) const STAND_IN: Bounds = Bounds {
    opening: &[
        "1 campaigns [1 2 3 4]",
        "1 promotes 4 [1]",
        "2 campaigns [2 3], cut before heartbeat 2>3",
        "time passes [2 4]",
        "1 campaigns [1 3]",
        "1 campaigns [1 4]",
    ],
    limits: &[(Elections, 2), (Changes, 1), (Proposals, 1), (Cuts, 1)],
    more: &[(Restarts, 1)],
    more_steps: 0,
    ..CHANGES
};

/// A sole founder grows.
pub(super) const GROWTH: Bounds = Bounds {
    voters: 1,
    opening: &["1 campaigns [1]", "1 adds 2 [1 2]"],
    steps: 3,
    limits: &[(Elections, 1), (Changes, 3), (Snapshots, 1), (Restarts, 1)],
    ..THREE
};

/// A sole founder adds its second voter, whose writes may stall and be lost.
pub(super) const SECOND_VOTER: Bounds = Bounds {
    members: 2,
    voters: 1,
    opening: &["1 campaigns [1]"],
    steps: 3,
    limits: &[(Changes, 2), (Stalls, 1), (Restarts, 1)],
    more: &[(Elections, 1), (Cuts, 1)],
    ..THREE
};

/// Member 4 has replaced member 2 while member 3 was away, and may lose its disk or get an old copy.
pub(super) const REPLACEMENT: Bounds = Bounds {
    members: 4,
    opening: &[
        "1 campaigns [1 2 3]",
        "1 adds 4 [1 2 4]",
        "1 promotes 4 [1 2 4]",
        "1 removes 2 [1 2 4]",
        "time passes [1 3]",
        "1 proposes [1 4], backup before 4 writes",
    ],
    victims: &[4],
    damages: |it| matches!(it, Damage::Wipe | Damage::Restore(_)),
    limits: &[(Damages, 1), (Elections, 1)],
    more: &[(Restarts, 1)],
    ..THREE
};

/// Member 3 lacks a committed entry, and member 2 suffers any damage.
pub(super) const ONE_DAMAGE: Bounds = Bounds {
    opening: &[
        "1 campaigns [1 2 3]",
        "1 proposes [1 2], backup before 2 writes",
    ],
    victims: &[2],
    limits: &[(Elections, 1), (Damages, 1)],
    more: &[(Proposals, 1), (Restarts, 1)],
    ..THREE
};

/// Member 3 lacks entries that the others have purged.
pub(super) const TWO_DAMAGES: Bounds = Bounds {
    opening: &[
        "1 campaigns [1 2 3]",
        "1 proposes [1 2]",
        "1 proposes [1 2]",
        "1 saves a snapshot [1]",
        "2 saves a snapshot [2]",
        "1 proposes [1 2]",
    ],
    victims: &[1, 2],
    limits: &[(Damages, 2)],
    more: &[(Elections, 1)],
    ..THREE
};

/// Member 3 has a dead tail, of a later term than the committed entry beside it. Member 2 will
/// forget that commit.
pub(super) const DEAD_TAIL: Bounds = Bounds {
    opening: &[
        "1 campaigns [1 2 3]",
        "1 proposes [1]",
        "3 campaigns [2 3], cut before heartbeat 3>2",
        "time passes [1 2]",
        "1 campaigns [1 2], stall before 2 saves `member`",
    ],
    victims: &[1, 2, 3],
    damages: |it| matches!(it, Damage::Entry(_)),
    limits: &[(Damages, 2)],
    more: &[(Elections, 1)],
    ..THREE
};

/// Starts after a rollback that are interrupted.
pub(super) const ROLLBACK: Bounds = Bounds {
    // A third step takes more than 5 GB.
    more_steps: 0,
    opening: &[
        "1 campaigns [1 2 3]",
        "1 proposes [1 2], backup before 2 writes",
    ],
    victims: &[2],
    damages: |it| matches!(it, Damage::RollBack(_)),
    limits: &[
        (Elections, 1),
        (Damages, 1),
        (Restarts, 1),
        (Cuts, 1),
        (Stalls, 1),
    ],
    ..THREE
};

/// Member 3 has joined and has a committed entry, and member 2 has neither met it nor got that entry.
/// No witness need be in reach after its wipe.
pub(super) const WIPED_JOINER: Bounds = Bounds {
    voters: 2,
    opening: &[
        "1 campaigns [1 2]",
        "1 adds 3 [1 2]",
        "time passes [1 3]",
        "1 proposes [1 2]",
        "time passes [1 3]",
        "1 promotes 3 [1 2]",
        "1 proposes [1 3]",
        "3 is wiped [3]",
    ],
    victims: &[3],
    limits: &[(Elections, 2), (Cuts, 2)],
    more: &[(Restarts, 1)],
    ..THREE
};

/// Member 2 may go back to when it was a learner, and knew only member 1, which has not heard it since.
/// No peer names the witness, so only the whole wait protects the member.
pub(super) const FORMER_LEARNER: Bounds = Bounds {
    names_members: false,
    voters: 1,
    opening: &[
        "1 campaigns [1]",
        "1 adds 2 [1 2]",
        "1 adds 3 [1 3]",
        "1 promotes 3 [1 3]",
        "3 campaigns [1 3]",
        "time passes [2 3], backup before 2 writes",
        "3 promotes 2 [1 3]",
        "3 proposes [2 3]",
    ],
    limits: &[(Elections, 1), (Damages, 1), (Cuts, 2)],
    ..ROLLBACK
};

/// Voter 2 may go back to before member 4 joined, and only that member has heard it since.
pub(super) const UNKNOWN_WITNESS: Bounds = Bounds {
    members: 4,
    opening: &[
        "3 campaigns [1 2 3]",
        "3 adds 4 [1 3 4]",
        "3 promotes 4 [1 3 4]",
        "3 removes 1 [1 3 4]",
        "4 campaigns [3 4]",
        "time passes [2 4], backup before 2 writes",
        "4 proposes [2 4]",
    ],
    limits: &[(Elections, 1), (Damages, 1), (Cuts, 2)],
    ..ROLLBACK
};

/// A backup of member 1 may have its dead tail, and the new term.
pub(super) const ROLLBACK_OVER_TAIL: Bounds = Bounds {
    opening: &[
        "1 campaigns [1 2 3]",
        "1 proposes [1]",
        "1 proposes [1]",
        "2 campaigns [2 3]",
    ],
    victims: &[1],
    damages: |it| matches!(it, Damage::RollBack(_)),
    limits: &[(Elections, 1), (Backups, 1), (Damages, 1)],
    more: &[(Proposals, 1), (Restarts, 1)],
    ..THREE
};

/// Only member 1 knows what member 2 has lost, and may return late.
pub(super) const LATE_WITNESS: Bounds = Bounds {
    opening: &[
        "1 campaigns [1 2 3]",
        "1 proposes [1 2], backup before 2 writes",
        "2 is rolled back [2 3]",
    ],
    victims: &[2],
    damages: |it| matches!(it, Damage::RollBack(_)),
    has_late_witnesses: true,
    limits: &[(Elections, 1), (Restarts, 1)],
    more: &[(Elections, 1), (Restarts, 1), (Proposals, 1)],
    ..THREE
};

/// Term 2 was used twice. Member 1 has the first history, and the others have a longer one.
pub(super) const REUSED_TERM: Bounds = Bounds {
    opening: &[
        "1 campaigns [1 2 3]",
        "1 campaigns [1 2], backup before 2 writes",
        "1 proposes [1 2]",
        "2 is rolled back [2 3]",
        "3 campaigns [2 3]",
        "3 proposes [2 3]",
        "3 proposes [2 3]",
    ],
    steps: 3,
    limits: &[(Elections, 1), (Snapshots, 1), (Restarts, 1)],
    more: &[(Proposals, 1), (Snapshots, 1)],
    ..LATE_WITNESS
};

/// Members of both histories are damaged before they meet, and may accept the loss.
pub(super) const DAMAGED_FORK: Bounds = Bounds {
    steps: 2,
    victims: &[1, 2, 3],
    damages: |it| !it.leaves_valid_files(),
    spares_last_nonce: true,
    limits: &[(Damages, 2), (Consents, 1)],
    more: &[(Consents, 1), (Elections, 1)],
    ..REUSED_TERM
};

/// Only the first entry of a term, in a file that was set aside, still has its nonce. Nothing has it if
/// that entry is lost together with the file `member`, which `docs/internals/repair.md` states as a limit.
pub(super) const NONCE_ASIDE: Bounds = Bounds {
    steps: 3,
    more_steps: 0,
    victims: &[2],
    damages: |it| matches!(it, Damage::Entry(1) | Damage::MemberFile),
    spares_last_nonce: false,
    limits: &[(Damages, 2), (Elections, 1)],
    ..DAMAGED_FORK
};

/// Member 3 has won a new term without an entry that member 1 has committed, and has sent nothing yet.
pub(super) const INCOMPLETE_LEADER: Bounds = Bounds {
    opening: &[
        "1 campaigns [1 2 3]",
        "1 proposes [1 2], backup before 2 writes",
        "2 is rolled back [2 3]",
        "3 campaigns [2 3], cut before heartbeat 3>2",
    ],
    ..REUSED_TERM
};

/// Member 1 may lose the last of its commits, and member 3 has an entry of a later term before those.
pub(super) const DAMAGED_WITNESS: Bounds = Bounds {
    opening: &[
        "1 campaigns [1 2 3]",
        "1 proposes [1 2], backup before 2 writes",
        "1 campaigns [1 2]",
        "2 is rolled back [2 3]",
        "3 campaigns [2 3], cut before vote-reply 2>3",
        "3 campaigns [2 3], cut before heartbeat 3>2",
    ],
    victims: &[1],
    limits: &[(Damages, 1), (Restarts, 1), (Consents, 1)],
    ..DAMAGED_FORK
};

/// Member 2 has an entry of term 3. Member 3 has forgotten its vote for that, and has let member 1
/// commit and purge other entries in term 1.
pub(super) const OLDER_SNAPSHOT: Bounds = Bounds {
    opening: &[
        "1 campaigns [1 2 3]",
        "2 campaigns [2 3], holding vote 2>3",
        "vote 2>3 [3], backup before 3 writes",
        "2 campaigns [2 3], cut before heartbeat 2>3",
        "3 is rolled back [1 3]",
        "1 proposes [1 3]",
        "1 proposes [1 3]",
        "1 saves a snapshot [1]",
    ],
    steps: 2,
    victims: &[2],
    damages: |it| !it.leaves_valid_files(),
    limits: &[(Damages, 1), (Elections, 1), (Restarts, 1), (Stalls, 1)],
    more: &[],
    more_steps: 0,
    ..REUSED_TERM
};

/// A member that was repaired loses its disk again.
pub(super) const SECOND_LOSS: Bounds = Bounds {
    opening: &[
        "1 campaigns [1 2 3]",
        "2 is wiped [1 2 3]",
        "1 proposes [1 2 3], backup before 2 writes",
    ],
    victims: &[2],
    damages: Damage::leaves_valid_files,
    limits: &[(Damages, 2)],
    more: &[(Elections, 1), (Restarts, 1)],
    ..THREE
};

/// A learner may miss a repair, or be its only witness.
pub(super) const LEARNER: Bounds = Bounds {
    members: 4,
    learners: 1,
    opening: &["1 campaigns [1 2 3 4]"],
    victims: &[2],
    damages: |it| it == Damage::Wipe,
    limits: &[(Damages, 1), (Restarts, 1)],
    more: &[(Elections, 1)],
    ..THREE
};

/// A founder goes back to when it was the only voter.
pub(super) const FOUNDER: Bounds = Bounds {
    voters: 1,
    opening: &[
        "1 campaigns [1]",
        "1 adds 2 [1 2], backup before 1 writes",
        "1 promotes 2 [1 2]",
        "1 adds 3 [1 2 3]",
        "1 promotes 3 [1 2 3]",
    ],
    victims: &[1],
    damages: Damage::leaves_valid_files,
    limits: &[(Elections, 1), (Damages, 1), (Restarts, 1)],
    more: &[(Proposals, 1)],
    ..THREE
};

/// Member 2 has heard a sole voter, which has heard nobody, and has since started as often as it remembers.
pub(super) const UNHEARD_PEER: Bounds = Bounds {
    members: 2,
    voters: 1,
    opening: &[
        "1 campaigns [1]",
        "1 adds 2 [1]",
        "1 restarts [1 2], cut before hello 2>1",
        "1 restarts [1]",
        "1 restarts [1]",
        "1 restarts [1]",
        "1 restarts [1]",
        "1 restarts [1]",
        "1 restarts [1]",
        "1 restarts [1]",
        "1 restarts [1]",
    ],
    steps: 3,
    victims: &[1],
    limits: &[(Elections, 1), (Snapshots, 1), (Restarts, 1), (Cuts, 1)],
    ..THREE
};

/// A sole voter has gone back to before it met member 2, which has no entry yet. No open that it
/// remembers shows that.
pub(super) const FORGOTTEN_PEER: Bounds = Bounds {
    opening: &[
        "1 campaigns [1]",
        "1 proposes [1], backup before 1 writes",
        "1 adds 2 [1 2], stall before 2 writes",
        "2 restarts [2]",
        "1 is rolled back [1]",
        "1 campaigns [1]",
        "1 proposes [1]",
        "1 restarts [1]",
        "1 restarts [1]",
        "1 restarts [1]",
        "1 restarts [1]",
        "1 restarts [1]",
        "1 restarts [1]",
        "1 restarts [1]",
        "1 restarts [1]",
    ],
    has_late_witnesses: true,
    ..UNHEARD_PEER
};

/// It has gone back to before its election, and has the same indexes and terms again.
pub(super) const FORGOTTEN_TERM: Bounds = Bounds {
    opening: &[
        "1 campaigns [1], backup before 1 writes",
        "1 adds 2 [1 2], stall before 2 writes",
        "2 restarts [2]",
        "1 is rolled back [1]",
        "1 campaigns [1]",
        "1 proposes [1]",
        "1 restarts [1]",
        "1 restarts [1]",
        "1 restarts [1]",
        "1 restarts [1]",
        "1 restarts [1]",
        "1 restarts [1]",
        "1 restarts [1]",
        "1 restarts [1]",
    ],
    ..FORGOTTEN_PEER
};

/// A founder was wiped, and has committed an entry alone.
pub(super) const DIVERGED_FOUNDER: Bounds = Bounds {
    voters: 1,
    opening: &[
        "1 campaigns [1]",
        "1 adds 2 [1 2]",
        "1 promotes 2 [1 2]",
        "1 adds 3 [1 2 3]",
        "1 promotes 3 [1 2 3]",
        "1 is wiped and founds again [1]",
        "1 campaigns [1]",
        "1 proposes [1]",
    ],
    victims: &[1],
    damages: Damage::leaves_valid_files,
    has_late_witnesses: true,
    limits: &[(Elections, 2), (Proposals, 1), (Restarts, 1)],
    ..THREE
};

/// Entry 3 is lost everywhere, and only member 1 has entry 2.
pub(super) const ACCEPTED_LOSS: Bounds = Bounds {
    opening: &[
        "1 campaigns [1 2 3]",
        "1 proposes [1 2]",
        "1 proposes [1 2]",
        "1 loses entry 3 [1]",
        "2 loses its log from 2 on [2]",
    ],
    steps: 3,
    victims: &[1, 2],
    limits: &[(Elections, 1), (Consents, 2)],
    more: &[(Restarts, 1)],
    ..THREE
};

/// Two members may lose their votes, and accept the loss.
pub(super) const LOST_MAJORITY: Bounds = Bounds {
    opening: &[
        "1 campaigns [1 2 3]",
        "1 proposes [1 2]",
        "2 loses its vote [2]",
    ],
    victims: &[1, 3],
    damages: |it| matches!(it, Damage::Wipe | Damage::Vote),
    limits: &[(Damages, 1), (Consents, 2)],
    more: &[(Elections, 1)],
    ..THREE
};

/// A dead tail of member 1 removes member 3, which has the last copy of a committed entry. Nobody
/// else remembers that entry's term.
pub(super) const DEAD_REMOVAL: Bounds = Bounds {
    opening: &[
        "1 campaigns [1 2 3]",
        "1 removes 3 [1]",
        "2 campaigns [2 3]",
        "2 loses its log from 2 on [2]",
        "2 loses `member` [2]",
        "1 loses its vote [1]",
    ],
    victims: &[1, 2],
    limits: &[(Elections, 1), (Consents, 2)],
    more: &[(Restarts, 1)],
    ..THREE
};

/// The founder 3 was replaced by member 4. The founder 2 and the joiner 4 are wiped, and member 1 has
/// everything.
pub(super) const REPLACED_FOUNDER: Bounds = Bounds {
    members: 4,
    opening: &[
        "1 campaigns [1 2 3]",
        "1 adds 4 [1 2 3 4]",
        "1 promotes 4 [1 2 3 4]",
        "1 removes 3 [1 2 4]",
        "2 is wiped [2]",
        "4 is wiped [4]",
    ],
    victims: &[2, 4],
    survivor: Some(1),
    limits: &[(Snapshots, 1), (Restarts, 1), (Consents, 1)],
    more: &[(Cuts, 1)],
    more_steps: 0,
    ..THREE
};

/// Member 1 is removed, and has the only snapshot that is left, but not its term.
pub(super) const REMOVED_HOLDER: Bounds = Bounds {
    members: 2,
    voters: 2,
    opening: &[
        "1 campaigns [1 2]",
        "1 proposes [1 2]",
        "1 removes 1 [1 2]",
        "1 saves a snapshot [1]",
        "1 loses its vote [1]",
        "2 loses its log from 1 on [2]",
        "2 loses its vote [2]",
    ],
    steps: 3,
    victims: &[1, 2],
    limits: &[(Consents, 1), (Restarts, 1), (Delays, 1)],
    more: &[(Elections, 1), (Cuts, 1)],
    ..THREE
};

/// Member 2 has the only snapshot of term 2, but not its term. Member 1 still leads term 1.
pub(super) const SNAPSHOT_WITHOUT_TERM: Bounds = Bounds {
    opening: &[
        "1 campaigns [1 2 3]",
        "1 proposes [1]",
        "2 campaigns [2 3]",
        "2 saves a snapshot [2]",
        "2 loses its vote [2]",
        "3 loses its log from 1 on [3]",
        "3 loses its vote [3]",
    ],
    victims: &[2, 3],
    limits: &[(Consents, 1), (Delays, 1)],
    more: &[(Cuts, 1)],
    more_steps: 0,
    ..THREE
};

/// Member 3 has acknowledged the tail of the deposed leader 1 in doubt, and member 4 has repaired it
/// since. The acknowledgement of member 2 is on its way.
pub(super) const ANSWER_IN_DOUBT: Bounds = Bounds {
    members: 5,
    voters: 5,
    opening: &[
        "1 campaigns [1 2 3 4 5]",
        "1 proposes [1 2], holding append-accepted 2>1",
        "4 campaigns [3 4 5]",
        "3 is wiped [1 3]",
        "time passes [2 3 4 5]",
    ],
    victims: &[3],
    limits: &[(Cuts, 1)],
    more: &[(Losses, 1)],
    more_steps: 0,
    ..THREE
};

/// Member 2 knows of its removal. The sole voter may add it again, and go back to before that.
pub(super) const ADDED_AGAIN: Bounds = Bounds {
    members: 2,
    voters: 1,
    opening: &[
        "1 campaigns [1]",
        "1 adds 2 [1 2]",
        "1 removes 2 [1 2]",
        "1 proposes [1], backup before 1 writes",
    ],
    steps: 3,
    victims: &[1],
    damages: Damage::leaves_valid_files,
    limits: &[(Changes, 1), (Cuts, 1), (Damages, 1)],
    more: &[(Elections, 1), (Restarts, 1)],
    ..THREE
};

/// Members 2 and 3 are removed, and know it. Member 3 may go back to before it knew member 2.
pub(super) const REMOVED_WITNESS: Bounds = Bounds {
    opening: &[
        "1 campaigns [1]",
        "1 adds 3 [1 3]",
        "1 proposes [1 3], backup before 3 writes",
        "1 adds 2 [1 2 3]",
        "1 removes 3 [1 2 3]",
        "1 removes 2 [1 2]",
    ],
    ..ADDED_BY_STRANGER
};

/// Member 2 has missed its removal, and is added again by a sole voter that its log does not name.
pub(super) const ADDED_BY_STRANGER: Bounds = Bounds {
    voters: 1,
    opening: &[
        "1 campaigns [1]",
        "1 adds 2 [1 2]",
        "1 removes 2 [1]",
        "1 adds 3 [1 3]",
        "1 promotes 3 [1 3]",
        "1 removes 1 [1 3]",
        "3 adds 2 [3], backup before 3 writes",
    ],
    victims: &[3],
    damages: Damage::leaves_valid_files,
    limits: &[(Cuts, 1), (Damages, 1)],
    more: &[(Elections, 1), (Restarts, 1)],
    ..THREE
};

/// Member 2 was the only voter once, and was removed. Member 4 has never met it, and may add it
/// again on an empty directory.
pub(super) const REUSED_ID: Bounds = Bounds {
    // A third step takes more than 12 GB.
    more_steps: 0,
    members: 4,
    voters: 1,
    opening: &[
        "1 campaigns [1]",
        "1 adds 2 [1 2]",
        "1 promotes 2 [1 2]",
        "1 removes 1 [1 2]",
        "2 adds 3 [2 3]",
        "2 promotes 3 [2 3]",
        "2 removes 2 [2 3]",
        "3 adds 4 [3 4]",
        "3 promotes 4 [3 4]",
        "3 removes 3 [3 4]",
        "2 is wiped [2]",
    ],
    victims: &[2],
    damages: |it| it == Damage::Wipe,
    limits: &[(Changes, 1), (Cuts, 1), (Elections, 1), (Restarts, 1)],
    more: &[(Stalls, 1)],
    ..THREE
};

/// Member 2 of that cluster has begun to catch up, and an operator accepts a loss on it, although
/// member 4 has lost nothing.
pub(super) const JOINER_CONSENTS: Bounds = Bounds {
    more_steps: 1,
    opening: &[
        "1 campaigns [1]",
        "1 adds 2 [1 2]",
        "1 promotes 2 [1 2]",
        "1 removes 1 [1 2]",
        "2 adds 3 [2 3]",
        "2 promotes 3 [2 3]",
        "2 removes 2 [2 3]",
        "3 adds 4 [3 4]",
        "3 promotes 4 [3 4]",
        "3 removes 3 [3 4]",
        "2 is wiped [2]",
        "4 adds 2 [2 4], cut before append-accepted 2>4",
    ],
    limits: &[(Cuts, 1), (Consents, 1), (Elections, 1)],
    more: &[],
    ..REUSED_ID
};
