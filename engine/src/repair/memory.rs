//! What a member remembers of itself and of its peers, and how it tells from a peer's memory that
//! its own disk has gone back in time. There is no I/O here; `file.rs` stores the [`Memory`].

use std::collections::BTreeMap;

use super::{Doubt, Outlook, Position};
use crate::defensive::defensive;
use crate::ids::{Index, NodeId, Term};
use crate::raft::history::{History, TermStart};
use crate::rule::rule;

/// A member knows the nonces of this many of its last incarnations.
pub(crate) const HISTORY: usize = 16;
/// It knows what its disk had at the open of this many.
pub(crate) const OPENS: usize = 8;

/// These bits of a lineage stay when its member is repaired.
const DIRECTORY_BITS: u64 = 0xffff_ffff_0000_0000;

/// One run of a member, from an open to its end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Incarnation {
    /// Random. It is drawn with the directory, and its lower half again when the member has regained its vote.
    pub lineage: u64,
    /// Counts the opens.
    pub number: u64,
    /// Random, and never 0. Two copies of a directory reach the same number, but not this.
    pub nonce: u64,
    /// Its promises then say nothing of what the member had promised before.
    pub doubts_votes: bool,
}

/// What a member's disk had at one moment, and can never lose.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Promised {
    pub term: Term,
    /// The log has the entry of this index and this term as long as the term lasts; 0: none. A
    /// version without `Memory::opens` may name an entry of an older term.
    pub index: Index,
    /// The log reaches this index for ever.
    pub committed: Index,
}

impl Promised {
    pub fn position(self) -> Position {
        Position::new(self.term, self.index)
    }

    pub fn raise_to(&mut self, other: Promised) {
        let Position { term, index } = self.position().max(other.position());
        *self = Promised {
            term,
            index,
            committed: self.committed.max(other.committed),
        };
    }
}

/// How far a disk reaches, with the entries that its doubt stands in for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Extent {
    /// Its term, and its last entry of that term; index 0 if it has none.
    promised: Position,
    /// Its last index of any term.
    last_index: Index,
}

impl Extent {
    /// For a disk in this term, whose log ends at `last`.
    pub fn new(term: Term, last: Position, doubt: Option<Doubt>) -> Self {
        let bound = match doubt {
            Some(Doubt::Entries(bound)) => bound,
            _ => last,
        };
        let (end, last_index) = (last.max(bound), last.index.max(bound.index));
        let index = match end {
            _ if !rule!(PromisesNameTheirTerm) => last_index,
            _ if end.term == term => end.index,
            // A tail of an older term, however long, has none of this term's entries.
            _ => Index(0),
        };
        Extent {
            promised: Position::new(term, index),
            last_index,
        }
    }

    /// `names_its_term`: the promised index is known to be that of an entry of the promised term.
    fn keeps(self, promised: Promised, names_its_term: bool) -> bool {
        let mut has = self.promised;
        if !names_its_term {
            has.index = self.last_index;
        }
        promised.position() <= has && promised.committed <= self.last_index
    }
}

/// What a member remembers of a peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Peer {
    pub incarnation: Incarnation,
    pub promised: Promised,
}

/// The content of the file `member`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Memory {
    pub id: NodeId,
    pub lineage: u64,
    pub number: u64,
    /// That of incarnation `n` is at `n % HISTORY`.
    pub nonces: [u64; HISTORY],
    pub doubt: Option<Doubt>,
    /// Whatever it had promised up to here was made good, or given up by an operator.
    pub forgiven: Option<Position>,
    /// With `generation`, this shows that the end of the log or its last file has gone missing.
    pub promised: Promised,
    /// That of the last segment.
    pub generation: u64,
    /// It may have committed entries that its cluster never had, and opens no more.
    pub is_diverged: bool,
    /// An operator has agreed to give up what no member has, if the log is kept up to here.
    pub agreed_index: Option<Index>,
    /// From the last time that the cluster waited, and this member heard all others.
    pub outlook: Option<Outlook>,
    /// The most that the disk can have promised at each of the last opens, this one's last. A later
    /// term would hide what an earlier open lacked.
    pub opens: Vec<Position>,
    /// The last entry that it knew to be committed. Unlike its promise, this outlasts restarts.
    pub committed: Position,
    /// The log reaches this index as long as its last segment is that of `generation`, because each
    /// truncation begins a new one. Unlike a promise, this outlasts the term. Only a save sets it.
    pub durable_index: Index,
    pub peers: BTreeMap<NodeId, Peer>,
    /// The last terms of its log, the newest first. Damage can destroy the entries that have their nonces.
    pub terms: Vec<TermStart>,
}

impl Memory {
    pub fn new(id: NodeId, lineage: u64, doubt: Option<Doubt>) -> Self {
        Memory {
            id,
            lineage,
            doubt,
            ..Memory::default()
        }
    }

    pub fn begin_incarnation(&mut self, random: u64, disk: Extent) {
        if self.opens.len() == OPENS {
            self.opens.remove(0);
        }
        self.opens.push(disk.promised);
        self.durable_index = Index(0);
        self.number += 1;
        self.nonces[self.number as usize % HISTORY] = random.max(1);
    }

    /// Before files are set aside, whose loss a doubt now stands for.
    pub fn forget_log(&mut self) {
        (self.promised, self.generation) = (Promised::default(), 0);
        self.durable_index = Index(0);
    }

    pub fn incarnation(&self) -> Incarnation {
        Incarnation {
            lineage: self.lineage,
            number: self.number,
            nonce: self.nonces[self.number as usize % HISTORY],
            doubts_votes: self.doubt == Some(Doubt::Votes),
        }
    }

    /// Peers that were away still remember the lost incarnations, and must not start the repair
    /// again. The new lineage tells those incarnations from later ones.
    pub fn forgive(&mut self, upto: Position, random: u64) {
        self.forgiven = Some(upto);
        self.lineage = self.lineage & DIRECTORY_BITS | random & !DIRECTORY_BITS;
        self.opens.fill(Position::open_ended(Term(u64::MAX)));
    }

    /// What peers are to remember. It reaches the last repair, so that the disk of an earlier repair
    /// does not take this incarnation for one that it has made good.
    pub fn announced(&self) -> Promised {
        let mut promised = self.promised;
        if let Some(Position { term, index }) = self.forgiven
            && rule!(PeersRememberRepairs)
        {
            promised.raise_to(Promised {
                term,
                index,
                ..promised
            });
        }
        promised
    }

    /// Whether the member would wait for ever if the entries that it lacks had no copy.
    pub fn lacks_consent(&self) -> bool {
        self.doubt.is_some() && !self.accepts_loss()
    }

    /// An operator agrees to the loss.
    pub fn consent(&mut self) {
        let shown = self.outlook.map_or(Index(0), |outlook| outlook.kept);
        self.agreed_index = self.doubt.map(|_| shown);
    }

    /// An operator says that the directory is an old copy. A consent in that copy was given to another loss.
    pub fn mark_restored(&mut self) {
        self.doubt = Some(Doubt::Votes);
        (self.agreed_index, self.outlook) = (None, None);
        // Such a memory would put its peer in doubt again, if that peer has lost a disk since.
        self.peers.retain(|_, peer| !peer.incarnation.doubts_votes);
    }

    /// Whether an operator has agreed to the loss, as far as that is known.
    pub fn accepts_loss(&self) -> bool {
        let is_within = |agreed| self.outlook.is_none_or(|outlook| outlook.kept >= agreed);
        self.agreed_index.is_some_and(is_within)
    }

    /// The last entry that this member, or a peer that told it, knew to be committed.
    pub fn committed_anywhere(&self) -> Index {
        let of_peers = self.peers.values().map(|peer| peer.promised.committed);
        of_peers.fold(self.promised.committed, Index::max)
    }

    /// What must have been lost, if the files end at `last`, in this term and this generation.
    pub fn shortfall(&self, term: Term, last: Position, generation: u64) -> Option<Doubt> {
        if term < self.promised.term.max(last.term) && rule!(LostVotesAreDoubted) {
            return Some(Doubt::Votes);
        }
        let disk = Extent::new(term, last, self.doubt);
        let is_short = !disk.keeps(self.promised, !self.opens.is_empty())
            || generation < self.generation
            || (generation == self.generation
                && last.index < self.durable_index
                && rule!(MembersRememberTheirEnd));
        (is_short && rule!(MembersRememberTheirLog))
            .then_some(Doubt::Entries(Position::open_ended(term)))
    }

    /// Whether a peer remembers more of this member than its disk has had since. `own_log`: the terms
    /// of its log, if it is the only voter.
    pub fn has_forgotten(
        &self,
        remembered: &Peer,
        at_open: Extent,
        own_log: Option<&History>,
    ) -> bool {
        let Peer {
            incarnation: then,
            promised,
        } = remembered;
        let is_own_lineage = then.lineage == self.lineage;
        let age = self.number.saturating_sub(then.number);
        // Each new member is repaired once, and a peer may have been away since before that.
        let is_own_directory = (then.lineage ^ self.lineage) & DIRECTORY_BITS == 0;
        let is_known =
            self.nonces.contains(&then.nonce) || (is_own_directory && age >= HISTORY as u64);
        let case = [
            then.nonce == self.incarnation().nonce,
            is_known,
            then.doubts_votes && rule!(PeersRememberRepairs),
            is_own_lineage,
            self.forgiven >= Some(promised.position()) && rule!(RepairedMembersStayRepaired),
            self.has_kept(*promised, age, at_open, own_log),
        ];
        let row = FINDINGS.iter().find(|(row, _)| is_match(row, case));
        match row.expect("each case has a row").1 {
            Finding::Nothing => false,
            Finding::LostRepair => true,
            Finding::BrokenPromise => rule!(PeersRememberPromises),
            Finding::LostIncarnation => rule!(PeersRememberIncarnations),
        }
    }

    /// Whether each open since an incarnation has found its promise. That one was `age` opens ago.
    fn has_kept(
        &self,
        promised: Promised,
        age: u64,
        at_open: Extent,
        own_log: Option<&History>,
    ) -> bool {
        let age = usize::try_from(age).unwrap_or(usize::MAX);
        let is_recent = age < self.opens.len();
        let since = &self.opens[self.opens.len().saturating_sub(age)..];
        let has_it = |open: &Position| {
            promised.term < open.term
                || (promised.term == open.term && (!is_recent || promised.index <= open.index))
        };
        // A sole voter's restarts raise its term, until no open here shows the loss. But while it knows
        // no peer, only a loss can replace an entry, or let a later incarnation lead so old a term.
        let is_later = |nonce| {
            let mut later =
                (0..age.min(HISTORY)).map(|back| (self.number as usize).wrapping_sub(back));
            nonce != 0 && later.any(|number| self.nonces[number % HISTORY] == nonce)
        };
        let is_rewritten = |start: &TermStart| {
            if start.term > promised.term {
                start.first <= promised.committed
            } else {
                is_later(start.nonce)
            }
        };
        let shows_loss = |log: &History| {
            let term = log.term_at(promised.index);
            promised.index > log.last
                || term.is_some_and(|term| term != promised.term)
                || log.starts.iter().any(is_rewritten)
        };
        let is_unseen = age >= OPENS && self.opens.len() == OPENS;
        let is_stranger = is_unseen && self.peers.is_empty();
        defensive!("old-promise-of-unheard-peer", is_stranger);
        let has_lost = is_stranger && own_log.is_some_and(shows_loss);
        at_open.keeps(promised, is_recent)
            && ((since.iter().all(has_it) && !has_lost) || !rule!(OpensAreRemembered))
    }
}

#[derive(Debug, Clone, Copy)]
enum Finding {
    Nothing,
    /// The peer gave up its earlier memory for that of an incarnation in doubt. Only the disk on
    /// which that one was repaired, and so got a new lineage, makes up for it.
    LostRepair,
    BrokenPromise,
    LostIncarnation,
}

const YES: Option<bool> = Some(true);
const NO: Option<bool> = Some(false);
const ANY: Option<bool> = None;

/// What follows from a peer's memory. The columns say whether the incarnation that it remembers:
///
/// 1. is the present one,
/// 2. is in this disk's history,
/// 3. doubted its votes,
/// 4. is of the present lineage, so that no repair has ended since,
/// 5. promised no more than a repair has made good,
/// 6. promised no more than each open since has found.
#[rustfmt::skip]
const FINDINGS: [([Option<bool>; 6], Finding); 12] = [
    // present known doubted lineage forgiven kept
    ([YES,     ANY,  ANY,    ANY,    ANY,     ANY], Finding::Nothing),
    ([NO,      NO,   YES,    ANY,    ANY,     ANY], Finding::LostRepair),
    ([NO,      NO,   NO,     YES,    ANY,     ANY], Finding::LostIncarnation),
    ([NO,      NO,   NO,     NO,     NO,      ANY], Finding::LostIncarnation),
    ([NO,      NO,   NO,     NO,     YES,     ANY], Finding::Nothing),
    ([NO,      YES,  YES,    YES,    ANY,     ANY], Finding::LostRepair),
    ([NO,      YES,  YES,    NO,     YES,     ANY], Finding::Nothing),
    ([NO,      YES,  YES,    NO,     NO,      YES], Finding::Nothing),
    ([NO,      YES,  YES,    NO,     NO,      NO ], Finding::BrokenPromise),
    ([NO,      YES,  NO,     ANY,    YES,     ANY], Finding::Nothing),
    ([NO,      YES,  NO,     ANY,    NO,      YES], Finding::Nothing),
    ([NO,      YES,  NO,     ANY,    NO,      NO ], Finding::BrokenPromise),
];

fn is_match(row: &[Option<bool>; 6], case: [bool; 6]) -> bool {
    let mut cells = row.iter().zip(case);
    cells.all(|(cell, fact)| cell.is_none_or(|wanted| wanted == fact))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn promised(term: u64, index: u64, committed: u64) -> Promised {
        Promised {
            term: Term(term),
            index: Index(index),
            committed: Index(committed),
        }
    }

    fn at(term: u64, index: u64) -> Position {
        Position::new(Term(term), Index(index))
    }

    /// In term 3, with a log up to entry 10 of that term.
    fn found() -> Extent {
        Extent::new(Term(3), at(3, 10), None)
    }

    fn opened(memory: Memory, nonce: u64) -> Memory {
        opened_on(memory, nonce, found())
    }

    fn opened_on(mut memory: Memory, nonce: u64, disk: Extent) -> Memory {
        memory.begin_incarnation(nonce, disk);
        memory
    }

    fn with_a_peer() -> Memory {
        let mut memory = Memory::new(NodeId(1), 7, None);
        memory.peers.insert(NodeId(2), Peer::default());
        memory
    }

    fn met(memory: &Memory, promised: Promised) -> Peer {
        Peer {
            incarnation: memory.incarnation(),
            promised,
        }
    }

    #[test]
    fn only_a_lost_incarnation_or_a_broken_promise_counts_as_forgotten() {
        let first = opened(with_a_peer(), 101);
        let second = opened(first.clone(), 102);
        let restored = opened(first.clone(), 103);
        let wiped = opened(Memory::new(NodeId(1), 8, None), 104);
        let much_later = (200..240).fold(second.clone(), opened);
        let (nothing, disk) = (promised(0, 0, 0), promised(3, 10, 10));
        for (now, remembered, is_forgotten) in [
            (&second, met(&second, promised(9, 99, 99)), false),
            (&second, met(&first, disk), false),
            (&second, met(&first, promised(2, 50, 10)), false),
            (&much_later, met(&first, disk), false),
            (&second, met(&first, promised(3, 11, 0)), true),
            (&second, met(&first, promised(4, 0, 0)), true),
            (&second, met(&first, promised(2, 50, 11)), true),
            (&restored, met(&second, nothing), true),
            (&wiped, met(&first, nothing), true),
        ] {
            let is_found = now.has_forgotten(&remembered, found(), None);
            assert_eq!(is_found, is_forgotten, "{remembered:?}");
        }
    }

    #[test]
    fn each_case_has_exactly_one_finding() {
        for bits in 0..1 << 6 {
            let case = std::array::from_fn(|column| bits >> column & 1 == 1);
            let rows = FINDINGS.iter().filter(|(row, _)| is_match(row, case));
            assert_eq!(rows.count(), 1, "{case:?}");
        }
    }

    #[test]
    fn entries_of_an_older_term_keep_no_promise_of_this_one() {
        let first = opened(with_a_peer(), 101);
        let entries = |term, index| Some(Doubt::Entries(at(term, index)));
        for (last, doubt, is_forgotten) in [
            (at(2, 50), None, true),
            (at(2, 5), entries(2, 50), true),
            (at(2, 5), entries(2, u64::MAX), true),
            (at(2, 50), entries(3, 9), true),
            (at(2, 50), entries(3, 10), false),
            (at(2, 5), entries(3, u64::MAX), false),
        ] {
            let disk = Extent::new(Term(3), last, doubt);
            let second = opened_on(first.clone(), 102, disk);
            let remembered = met(&first, promised(3, 10, 4));
            let is_found = second.has_forgotten(&remembered, disk, None);
            assert_eq!(is_found, is_forgotten, "{last:?} {doubt:?}");
        }
    }

    #[test]
    fn an_older_version_may_have_promised_an_entry_of_an_older_term() {
        let mut old = opened(with_a_peer(), 101);
        (old.opens, old.promised) = (Vec::new(), promised(3, 10, 10));
        assert_eq!(old.shortfall(Term(3), at(2, 10), 0), None);
        let disk = Extent::new(Term(3), at(2, 10), None);
        let mut new = old.clone();
        for nonce in 200..220 {
            new = opened_on(new, nonce, disk);
            assert!(!new.has_forgotten(&met(&old, old.promised), disk, None));
            assert!(new.has_forgotten(&met(&old, promised(3, 11, 10)), disk, None));
        }
    }

    /// A log of term 3 up to `end`, and of `term` from there to 50, whose leader has this nonce.
    fn log(end: u64, term: u64, nonce: u64) -> History {
        let start = |(first, term)| TermStart {
            first: Index(first),
            term: Term(term),
            nonce,
        };
        History {
            starts: [(1, 3), (end + 1, term)].map(start).to_vec(),
            last: Index(50),
        }
    }

    #[test]
    fn restarts_in_later_terms_hide_no_rollback_of_a_sole_voter() {
        let copy = opened(Memory::new(NodeId(1), 7, None), 101);
        let (mut now, log) = (copy.clone(), log(10, 4, 101));
        for term in 3..40 {
            let disk = Extent::new(Term(term), at(term, term + 7), None);
            now = opened_on(now, 200 + term, disk);
            assert!(now.has_forgotten(&met(&copy, promised(3, 11, 0)), disk, Some(&log)));
        }
    }

    #[test]
    fn an_entry_of_a_later_incarnation_keeps_no_promise() {
        let first = opened(Memory::new(NodeId(1), 7, None), 101);
        let now = (200..216).fold(first.clone(), opened);
        let remembered = met(&first, promised(3, 10, 10));
        for (nonce, is_forgotten) in [(101, false), (0, false), (200, true), (215, true)] {
            let is_found = now.has_forgotten(&remembered, found(), Some(&log(20, 4, nonce)));
            assert_eq!(is_found, is_forgotten, "{nonce}");
        }
    }

    #[test]
    fn an_old_promise_without_an_entry_of_its_term_counts_too() {
        let first = opened(Memory::new(NodeId(1), 7, None), 101);
        let now = (200..216).fold(first.clone(), opened);
        let mut purged = log(20, 4, 101);
        purged.starts.remove(0);
        for (promised, log, is_forgotten) in [
            (promised(3, 0, 9), log(9, 4, 101), false),
            (promised(3, 0, 10), log(9, 4, 101), true),
            (promised(2, 0, 0), log(9, 4, 200), false),
            (promised(3, 0, 0), log(9, 4, 200), true),
            // A term that the log no longer knows shows no loss.
            (promised(3, 10, 10), purged, false),
        ] {
            let is_found = now.has_forgotten(&met(&first, promised), found(), Some(&log));
            assert_eq!(is_found, is_forgotten, "{promised:?} {log:?}");
        }
    }

    #[test]
    fn a_member_that_has_heard_nobody_may_have_been_heard() {
        let first = opened(Memory::new(NodeId(1), 7, None), 101);
        let (mut now, log) = (first.clone(), log(10, 4, 101));
        for term in 4..40 {
            let disk = Extent::new(Term(term), at(4, 50), None);
            now = opened_on(now, 200 + term, disk);
            for promised in [promised(0, 0, 0), promised(3, 0, 0), promised(3, 10, 10)] {
                for own_log in [None, Some(&log)] {
                    assert!(!now.has_forgotten(&met(&first, promised), disk, own_log));
                }
            }
        }
    }

    #[test]
    fn a_repair_covers_the_incarnations_before_it_and_none_after_it() {
        let lost = opened(Memory::new(NodeId(1), 7, None), 101);
        let mut repaired = opened(Memory::new(NodeId(1), 8, None), 102);
        repaired.forgive(Position::new(Term(3), Index(10)), 9);
        let later = opened(repaired.clone(), 103);
        let restored = opened(repaired.clone(), 104);
        let disk = found();
        assert!(!later.has_forgotten(&met(&lost, promised(3, 9, 9)), disk, None));
        assert!(later.has_forgotten(&met(&lost, promised(4, 0, 0)), disk, None));
        assert!(restored.has_forgotten(&met(&later, promised(3, 0, 0)), disk, None));
    }

    #[test]
    fn a_memory_from_before_a_repair_causes_no_doubt_after_any_number_of_restarts() {
        let new = opened(Memory::new(NodeId(1), 7 << 32, Some(Doubt::Votes)), 101);
        let in_doubt = met(&new, new.announced());
        let mut now = new.clone();
        now.doubt = None;
        now.forgive(at(3, 10), u64::MAX);
        let mut other = Memory::new(NodeId(1), 8 << 32, None);
        for nonce in 200..240 {
            (now, other) = (opened(now, nonce), opened(other, nonce));
            assert!(!now.has_forgotten(&in_doubt, found(), None));
            assert!(other.has_forgotten(&in_doubt, found(), None));
        }
    }

    #[test]
    fn a_repair_does_not_cover_a_later_wipe() {
        let mut backup = opened(Memory::new(NodeId(1), 7, None), 101);
        backup.forgive(Position::new(Term(3), Index(10)), 8);
        let (restored, disk) = (opened(backup, 104), found());
        let unaware = opened(Memory::new(NodeId(1), 9, None), 102);
        let mut wiped = unaware.clone();
        wiped.doubt = Some(Doubt::Votes);
        let in_doubt = met(&wiped, wiped.announced());
        assert!(restored.has_forgotten(&in_doubt, disk, None));
        assert!(opened(unaware, 105).has_forgotten(&in_doubt, disk, None));

        wiped.doubt = None;
        wiped.forgive(Position::new(Term(3), Index(20)), 10);
        let repaired = met(&wiped, wiped.announced());
        assert!(restored.has_forgotten(&repaired, disk, None));
        let next = opened(wiped, 103);
        assert!(
            !next.has_forgotten(&in_doubt, disk, None)
                && !next.has_forgotten(&repaired, disk, None)
        );
    }
}
