//! Checks members that repair themselves. `docs/internals/repair.md`
//! states the guarantees. `cluster/repair.rs` supplies what only the simulator knows: what it has
//! destroyed, and each member's [`Doubt`].
//!
//! - `doubts`: each loss is covered by a doubt, and there is no doubt without a fault.
//! - `new_files`: which files may go missing without a trace.
//! - `last_save`: what a member that stops for damage must remember.
//! - `notice_save`: from when on a member must remember a doubt that a witness has caused.
//! - `word`: what a member in doubt may vote for, and when it counts again.
//! - `witness`: which peer remembers more of a member than its disk does.
//! - `starts`: whom a member must hear before it takes a message.
//! - `unnoticed`: a loss that the member does not know of, and what it does without the lost data.
//! - `lost_doubts`: when one loss costs a second repair.
//! - `telling`: each voter gets the chance to be such a witness.
//! - `survivors`: whether enough is left for the cluster to recover.
//! - `forks`: what must hold even outside the fault model.
//! - `opponents`: when a member may ignore a peer, or stop for good.
//! - `aftermath`: the end of a run with a fork, and the consent to a loss.

pub(crate) mod aftermath;
mod doubts;
mod facts;
mod forks;
mod last_save;
mod lost_doubts;
mod new_files;
mod notice_save;
mod opponents;
mod starts;
mod survivors;
mod telling;
mod unnoticed;
mod witness;
mod word;

use std::collections::{BTreeMap, BTreeSet};

use afterimage_engine::repair::{Doubt, Position};
use afterimage_engine::{Event, HardState, Index, NodeId, Term};

pub(crate) use self::facts::RepairFact;
use self::forks::Forks;
use self::last_save::LastSave;
use self::lost_doubts::LostDoubts;
use self::new_files::NewFiles;
use self::notice_save::NoticeSave;
use self::opponents::Opponents;
pub(crate) use self::starts::known_members;
use self::starts::{Servers, Start};
pub(crate) use self::survivors::{Held, Survivors};
use self::telling::Telling;
pub(crate) use self::unnoticed::Act;
use self::unnoticed::Gap;
use self::witness::Witnesses;
pub(crate) use self::witness::Word;
use afterimage_sim::check::{ClusterModel, DiskDamage, StoreModel, acked_durable};
use afterimage_sim::disk::{FaultKind, OpKind, OpOutcome, OpRecord};
use afterimage_sim::member::Claim;
use afterimage_sim::report::Finding;
use afterimage_sim::trace::names::file_name;
use afterimage_sim::trace::{Complaint, Contents, Record, TraceEvent};
use afterimage_sim::verdict::RuleId;

/// A leader that answers each rejection with the same append would flood the run with messages.
const REJECTIONS_MAX: u32 = 2000;

/// The error says what a member has done wrong.
type Judged<T = ()> = Result<T, (RuleId, String)>;

#[cold]
fn breaks<T>(rule: RuleId, how: String) -> Judged<T> {
    Err((rule, how))
}

/// For each term, the last index that any member has appended.
type Ends = BTreeMap<Term, Index>;

#[derive(Clone, Default)]
pub(crate) struct RepairCheck {
    members: BTreeMap<NodeId, MemberModel>,
    witnesses: Witnesses,
    ends: Ends,
    pub forks: Forks,
    pub survivors: Survivors,
    timeout_ticks: u64,
    /// Each term with the member that has won it.
    leaders: BTreeSet<(Term, NodeId)>,
    /// By the term and the member that they support.
    acts: BTreeMap<(Term, NodeId), Act>,
    /// The last committed entry.
    committed: Position,
    /// An operator has given up what is lost, so a doubt may end without being made good.
    pub is_loss_accepted: bool,
    /// The latest open has lost data, so the other checkers must begin anew with its store.
    pub open_has_lost: bool,
    /// The latest open has admitted too little, which only a restart before a save of the doubt excuses.
    pub open_lacks_unsaved_doubt: bool,
    /// The first violation of a rule of `opponents`. Those rules also hold outside the fault model.
    pub needless_caution: Option<Finding>,
}

#[derive(Clone, Default)]
struct MemberModel {
    /// What it says of itself.
    doubt: Option<Doubt>,
    /// What it has really lost, and not yet made good.
    lost: Option<Doubt>,
    /// It has begun on an empty disk, and no entry has been committed since without it.
    must_doubt_votes: bool,
    /// Each fault can explain one repair, and so can a start as a new member.
    faults: u32,
    /// Each of these segments counts as one fault.
    ambiguous_tails: BTreeSet<String>,
    repairs: u32,
    lost_doubts: LostDoubts,
    /// The value of `repairs` when one of those last counted as a fault.
    reminded_after: Option<u32>,
    incarnation: u64,
    /// Its next open may find a loss that the disk can't show. The disk knows this incarnation.
    silently_back_to: Option<u64>,
    /// Its disk has dropped a write, and has not been found complete since.
    loses_writes: bool,
    /// The end of its log at that fault. The disk looks complete until the write is acknowledged.
    dropped_upto: Index,
    /// The last hard state that it has given to its store, until that is acknowledged.
    unsaved_state: Option<HardState>,
    has_gone_back: bool,
    /// The first incarnation after its last wipe.
    remembers_from: u64,
    /// The losses that it does not know of.
    gaps: Vec<Gap>,
    /// Those that it has learned of in this incarnation, perhaps not durably.
    noticed: Vec<Gap>,
    notice_save: NoticeSave,
    /// A restart since its last open has made those losses unnoticed again.
    may_lack_notice: bool,
    /// Of this incarnation, and of all earlier ones.
    word: Word,
    earlier_word: Word,
    /// It has forgotten its votes, and no entry after these is committed yet.
    barred: Option<Ends>,
    /// The highest acknowledgement that it has got from each peer, as a term and an index.
    acknowledged_by: BTreeMap<NodeId, (Term, Index)>,
    /// The end of its durable log at the last two multiples of the election timeout, the older first.
    durable_before: [Position; 2],
    /// The end of the log of the candidate that asked last.
    candidate: Position,
    /// Its rejections of appends since it last accepted one, while it lacked what it has lost.
    rejections: u32,
    new_files: NewFiles,
    last_save: LastSave,
    telling: Telling,
    opponents: Opponents,
    /// `None` once this incarnation has taken more than a hello.
    start: Option<Start>,
    /// The newest incarnation of each peer from which this one has taken a message.
    newest_heard: BTreeMap<NodeId, u64>,
}

impl MemberModel {
    fn gets(&mut self, from: NodeId, claim: Claim) {
        if let Some(start) = &mut self.start {
            start.greeted_by.insert(from);
        }
        if let Claim::Accepts(term, index) = claim {
            let highest = self.acknowledged_by.entry(from).or_default();
            *highest = (term, index).max(*highest);
        }
    }

    /// Whether it may yet acknowledge a write that its disk has dropped.
    fn may_be_deceived(&self, store: &StoreModel) -> bool {
        let is_unacknowledged = store.durable_index() < self.dropped_upto.min(store.last_index());
        self.loses_writes && (is_unacknowledged || self.unsaved_state.is_some())
    }

    fn boot(&mut self, incarnation: u64) {
        let noticed = std::mem::take(&mut self.noticed);
        // A clearance may come before the doubt is saved. Its witnesses then remember, and must tell it again.
        let is_forgotten = std::mem::take(&mut self.notice_save).is_pending()
            && self.doubt.is_some()
            && self.lost.is_some();
        if self.barred.take().is_some() || is_forgotten {
            self.may_lack_notice |= !noticed.is_empty();
            self.gaps.extend(noticed);
        } else if self.doubt == Some(Doubt::Votes) {
            // The end of its doubt may have just become durable.
            self.lost = None;
        }
        (self.incarnation, self.doubt) = (incarnation, None);
        (self.telling, self.durable_before) = Default::default();
        (self.dropped_upto, self.unsaved_state) = Default::default();
        self.start = Some(Start::default());
        self.last_save.boot();
        self.newest_heard.clear();
        self.opponents.heard.clear();
        self.earlier_word.raise(std::mem::take(&mut self.word));
        (self.word.incarnation, self.word.remembers_from) = (incarnation, self.remembers_from);
    }
}

fn durable_position(store: &StoreModel) -> Position {
    let index = store.durable_index();
    Position::new(store.term(index).unwrap_or_default(), index)
}

impl RepairCheck {
    pub fn new(timeout_ticks: u64) -> Self {
        RepairCheck {
            timeout_ticks,
            ..RepairCheck::default()
        }
    }

    fn member(&mut self, id: NodeId) -> &mut MemberModel {
        self.members.entry(id).or_default()
    }

    pub fn doubt(&self, id: NodeId) -> Option<Doubt> {
        self.members.get(&id)?.doubt
    }

    /// The number of the member's ticks since its start.
    pub fn ticks(&self, id: NodeId) -> u64 {
        self.members.get(&id).map_or(0, |it| it.telling.ticks)
    }

    fn tick(&mut self, id: NodeId, model: &ClusterModel) {
        let member = self.members.entry(id).or_default();
        if !model.lists_as_member(id, id) {
            member.telling.is_removed();
        }
        // A founder that has joined again is not told the first members.
        if let Some(members) = known_members(id, /* joins */ true, model) {
            member.word.members = Servers::of(members);
        }
        member.telling.ticks += 1;
        if member.telling.ticks.is_multiple_of(self.timeout_ticks) {
            let durable = durable_position(&model.node(id).store);
            member.durable_before = [member.durable_before[1], durable];
        }
    }

    /// What a message from `from` can tell `to`. The sender may not have reported its `doubt` yet.
    pub fn word(&self, from: NodeId, to: NodeId, doubt: Option<Doubt>) -> Word {
        let word = self.members.get(&from).map(|it| it.word);
        let has_heard_doubt =
            (self.members.get(&to)).is_some_and(|it| it.lost_doubts.was_heard_by(from));
        Word {
            oldest_recalled: self.witnesses.oldest_recalled(from, to),
            has_heard_doubt,
            doubts_votes: doubt == Some(Doubt::Votes),
            ..word.unwrap_or_default()
        }
    }

    /// Even a message that `to` does not take is part of a handshake.
    fn receives(&mut self, to: NodeId, from: NodeId, word: Word) {
        let heard_in = self.member(to).incarnation;
        self.member(from).lost_doubts.is_heard(word, to, heard_in);
        let member = self.member(to);
        member.lost_doubts.meets(member.incarnation, from, word);
        if let Some(start) = &mut member.start {
            start.is_told_of(word.members);
        }
    }

    pub fn loses_writes(&self, id: NodeId) -> bool {
        self.members.get(&id).is_some_and(|it| it.loses_writes)
    }

    /// Call this before `opened`, for a member that `loses_writes`.
    fn count_unwritten(&mut self, id: NodeId, held: &Held, model: &ClusterModel) {
        let had = durable_position(&model.node(id).store);
        self.survivors.lose_unwritten(had, held);
    }

    /// Whether the member has all that it ever lost again, and none of `peers` can put it in doubt.
    pub fn has_made_good(
        &self,
        id: NodeId,
        mut peers: impl Iterator<Item = NodeId>,
        model: &ClusterModel,
    ) -> bool {
        let store = &model.node(id).store;
        let is_made_good =
            |gap: &Gap| gap.is_made_good(store.hard_state().term, durable_position(store));
        let member = self.members.get(&id);
        member.is_some_and(|it| {
            it.doubt.is_none() && it.gaps.iter().all(is_made_good) && !it.may_be_deceived(store)
        }) && !peers.any(|peer| self.is_witness(peer, id))
    }

    /// Whether a disk with these contents has all that the store has acknowledged.
    pub fn is_complete(contents: &Contents, store: &StoreModel) -> bool {
        contents.unreadable.is_none() && acked_durable::check(store, contents).is_ok()
    }

    /// From now on, the member's earlier damage excuses nothing.
    fn mark_repaired(&mut self, id: NodeId) {
        let member = self.member(id);
        (member.lost, member.loses_writes) = (None, false);
        member.gaps.clear();
        self.survivors.without_identities.remove(&id);
    }

    /// The first committed entry that no member has. All are up, and have had time to find a damaged
    /// snapshot.
    pub fn first_lost(&self, mut held: Held, model: &ClusterModel) -> Option<Index> {
        let members = model.nodes.iter().filter(|(id, _)| model.is_member(**id));
        let covered = members.map(|(_, node)| node.store.snapshot_index());
        held.covered.index = covered.fold(held.covered.index, Index::max);
        self.survivors.first_missing(self.committed, &held)
    }

    fn accept_loss(&mut self) {
        self.is_loss_accepted = true;
        for member in self.members.values_mut() {
            member.must_doubt_votes = false;
            (member.lost, member.barred, member.lost_doubts.repair) = (None, None, None);
            member.gaps.clear();
            member.last_save.hinder();
        }
    }

    /// `model` is the state before the record.
    #[inline]
    fn check_record(&mut self, record: &Record, model: &ClusterModel) -> Judged {
        if let TraceEvent::Dropped { from, to, .. } = record.event {
            self.disturbs(from, to);
        }
        let Some(id) = record.node else { return Ok(()) };
        if DiskDamage::of(&record.event) != DiskDamage::None {
            self.suffers(id, &record.event, model);
        }
        if let TraceEvent::Engine(event) = &record.event {
            self.forks.observe(id, event);
            self.member(id).new_files.observe(event);
        }
        if let TraceEvent::Sent(sent) = &record.event {
            self.member(id).telling.sends_to(sent.to);
            self.sends(id, sent.to, sent.claim, model)?;
        }
        match &record.event {
            TraceEvent::Boot { incarnation } => {
                self.review(id, model);
                self.count_run(id);
                self.member(id).boot(*incarnation);
                self.forks.boots(id, *incarnation);
            }
            TraceEvent::Died { corrupt: true, .. } => self.stops(id),
            TraceEvent::Died { error, .. } if blames_mark(error) => self.stops(id),
            TraceEvent::Killed | TraceEvent::PowerCut(_) | TraceEvent::Died { .. } => {
                self.stops(id);
                self.survivors.lose_memory(id);
            }
            TraceEvent::Delivered { from, claim, .. } => self.member(id).gets(*from, *claim),
            TraceEvent::Fault { kind: "pause" } => self.is_out_of_reach(id),
            TraceEvent::Disk(op) => self.file_operation(id, op),
            TraceEvent::Engine(Event::Durable { index }) => {
                let term = model.node(id).store.term(*index);
                self.has_on_disk(id, Position::new(term.unwrap_or_default(), *index));
            }
            TraceEvent::Engine(Event::HardStateSubmitted { hard_state }) => {
                self.member(id).unsaved_state = Some(*hard_state);
            }
            TraceEvent::Engine(Event::HardStateDurable { hard_state }) => {
                let member = self.member(id);
                member.word.durable_term = hard_state.term;
                member.unsaved_state.take_if(|it| it == hard_state);
            }
            TraceEvent::Engine(Event::Appended { entries }) => {
                let index = entries.first().map_or(Index(0), |first| first.index.prev());
                let term = model.node(id).store.term(index);
                let mut before = Position::new(term.unwrap_or_default(), index);
                for entry in entries {
                    self.survivors.appends(entry.term, before);
                    before = Position::new(entry.term, entry.index);
                    let end = self.ends.entry(entry.term).or_default();
                    *end = entry.index.max(*end);
                    self.member(id).telling.appends(entry.index);
                }
            }
            TraceEvent::Engine(Event::MembershipChanged { membership, .. }) => {
                self.member(id).word.members.keep_only(membership);
            }
            TraceEvent::Engine(
                Event::SnapshotSaved { meta } | Event::SnapshotInstalled { meta, .. },
            ) => {
                self.survivors.saves_snapshot(id, meta.last_index);
            }
            TraceEvent::Engine(Event::RoleChanged { .. }) => {
                let member = self.member(id);
                member.telling.changes_role();
                if let Some(term) = record.event.leads() {
                    // A sole voter's vote for itself is in no message.
                    member.word.term = member.word.term.max(term);
                    self.leaders.insert((term, id));
                }
            }
            TraceEvent::Engine(Event::Voted { term, candidate }) => {
                return self.votes(id, (*term, *candidate), model);
            }
            TraceEvent::Engine(Event::Committed { index, .. }) => {
                return self.commits(id, *index, model);
            }
            TraceEvent::Sent(sent) if let Claim::Accepts(_, index) = sent.claim => {
                let member = self.members.entry(id).or_default();
                member.rejections = 0;
                if let Some((_, members)) = &model.node(id).membership {
                    return member
                        .telling
                        .accepts(index, id, members, self.timeout_ticks);
                }
            }
            TraceEvent::Sent(sent) if sent.message.kind() == "append-rejected" => {
                let member = self.member(id);
                member.rejections += u32::from(member.lost.is_some());
                if member.rejections > REJECTIONS_MAX {
                    return breaks(
                        RuleId::LostEntriesResent,
                        format!("n{} never sends it the entries that it has lost", sent.to),
                    );
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn suffers(&mut self, id: NodeId, fault: &TraceEvent, model: &ClusterModel) {
        self.member(id).faults += 1;
        self.witnesses.damaged(id);
        if let TraceEvent::Disk(_) = fault {
            let member = self.member(id);
            member.loses_writes = true;
            member.dropped_upto = model.node(id).store.last_index();
            self.survivors.without_identities.insert(id);
        } else {
            self.member(id).last_save.undo();
        }
    }

    fn stops(&mut self, id: NodeId) {
        self.witnesses.stops(id);
        self.is_out_of_reach(id);
    }

    fn is_out_of_reach(&mut self, id: NodeId) {
        for other in Vec::from_iter(self.members.keys().copied()) {
            self.disturbs(id, other);
        }
    }

    fn file_operation(&mut self, id: NodeId, op: &OpRecord) {
        let member = self.member(id);
        member.last_save.observe(op);
        member.notice_save.observe(op);
        match (op.kind, op.outcome) {
            (OpKind::Rename, _) => {
                let member = self.member(id);
                if let Some(to) = &op.to {
                    member.new_files.gets_name(file_name(to));
                }
                member.opponents.has_files_aside |= op.path.contains("/log-");
            }
            (OpKind::Sync, OpOutcome::Ok) if op.path.ends_with("/member") => {
                self.member(id).new_files.saves();
                self.witnesses.saves(id);
                self.forks.saves(id);
            }
            // The applied state can be saved without this mark.
            (OpKind::Create, OpOutcome::Injected(fault))
                if fault != FaultKind::Erofs && is_mark(&op.path) => {}
            (_, OpOutcome::Injected(_)) => self.survivors.lose_memory(id),
            _ => {}
        }
    }

    /// `to` takes a message. `last`: if it asks for a vote, the end of the candidate's log.
    fn hears(&mut self, to: NodeId, from: NodeId, word: Word, last: Option<Position>) -> Judged {
        if let Some(last) = last {
            self.member(to).candidate = last;
        }
        self.is_of_newest(to, from, word.incarnation)?;
        self.takes_word(to, from, word)
    }
}

/// Whether this is the file that makes the next open read everything.
fn is_mark(path: &str) -> bool {
    file_name(path) == "suspect"
}

fn blames_mark(error: &Complaint) -> bool {
    error.blamed.as_ref().is_some_and(|it| is_mark(&it.path))
}
