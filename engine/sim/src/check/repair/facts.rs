//! What the simulator tells the checker of repairs about a member, besides the records.

use afterimage_engine::repair::{Doubt, Position};
use afterimage_engine::{Index, NodeId};
use afterimage_sim::check::{Checked, Checker, ClusterModel, Exemption, Fact, Observation};
use afterimage_sim::report::Finding;
use afterimage_sim::trace::Contents;
use afterimage_sim::trace::names::file_name;
use afterimage_sim::verdict::RuleId;

use super::{Held, Judged, RepairCheck, Word};

#[derive(Clone, Copy)]
pub(crate) enum RepairFact<'a> {
    /// Its disk has dropped writes, and the cluster is left with these entries.
    LosesWrites(&'a Held),
    /// A short write has left the same bytes in this segment as a flipped bit would.
    HasAmbiguousTail(&'a str),
    Opens(Option<Doubt>, &'a Contents),
    /// It has met damage, and its preparation of the repair has ended, perhaps with an error.
    Closes,
    /// Its doubt changes while it runs.
    Doubts(Option<Doubt>),
    Ticks,
    /// These peers run, and their links to the member work.
    Reaches(&'a [NodeId]),
    SendsLateTo(NodeId),
    /// It takes a piece of this peer's snapshot.
    TakesPiece(NodeId),
    Takes {
        from: NodeId,
        word: Word,
        /// If the message asks for a vote, the end of the candidate's log.
        last: Option<Position>,
        /// The member was a founder, and is no longer told the first members.
        joins: bool,
        is_hello: bool,
    },
    /// It gets a message of this peer, and does not take it.
    Drops {
        from: NodeId,
        word: Word,
    },
    /// It says that this peer has another history.
    Ignores(NodeId),
    StopsForGood {
        voters: usize,
    },
    /// It starts on an empty disk, and does not found the cluster: it is new, or was wiped.
    BeginsEmpty,
    /// Its disk is replaced by that of this incarnation; 0: by the one before its first start.
    GoesBack(u64),
    LosesFile(&'a str),
    LosesSnapshot,
    /// A fault on its disk has changed which entries the cluster holds.
    IsDamaged {
        before: &'a Held,
        after: &'a Held,
        applied: Index,
        /// The member can still tell where its log ended.
        is_identified: bool,
    },
    /// It has acted on a loss, and the run has left the fault model.
    LeavesFaultModel,
}

impl Checker for RepairCheck {
    #[inline(always)]
    fn observe(&mut self, seen: Observation, model: &ClusterModel) -> Checked {
        match seen {
            Observation::Record(record) => {
                let judged = self.check_record(record, model);
                return self.report(record.node, judged);
            }
            Observation::Exemption(Exemption::Repaired(id)) => self.mark_repaired(id),
            Observation::Exemption(Exemption::LossAccepted { .. }) => self.accept_loss(),
            Observation::Fact(id, Fact::FileIsDamaged(path, _), _)
                if file_name(path) == "member" =>
            {
                self.member(id).lost_doubts.is_file_damaged = true;
            }
            _ => {}
        }
        Ok(())
    }
}

impl RepairCheck {
    pub fn learn(&mut self, id: NodeId, fact: &RepairFact, model: &ClusterModel) -> Checked {
        let judged = self.check_fact(id, fact, model);
        self.report(Some(id), judged)
    }

    #[inline]
    fn report(&mut self, node: Option<NodeId>, judged: Judged) -> Checked {
        judged.map_err(|(rule, how)| {
            let id = node.expect("only a member breaks a rule");
            let found = Finding::of_node(id, rule, format!("n{id}: {how}"));
            if matches!(rule, RuleId::IgnoringExplained | RuleId::StopExplained) {
                self.needless_caution.get_or_insert_with(|| found.clone());
            }
            Box::new(found)
        })
    }

    fn check_fact(&mut self, id: NodeId, fact: &RepairFact, model: &ClusterModel) -> Judged {
        match *fact {
            RepairFact::LosesWrites(held) => self.count_unwritten(id, held, model),
            RepairFact::HasAmbiguousTail(segment) => {
                let member = self.member(id);
                member.faults += u32::from(member.ambiguous_tails.insert(segment.to_owned()));
            }
            RepairFact::Opens(doubt, contents) => {
                let is_silent = self.member(id).silently_back_to.is_some() || self.loses_writes(id);
                self.forks
                    .opens(id, contents, is_silent || doubt == Some(Doubt::Votes));
                self.open_lacks_unsaved_doubt = false;
                let has_lost = self.opened(id, doubt, contents, model);
                // An open finds its doubt on the disk, or saves it there.
                self.member(id).notice_save.set_pending(false);
                self.open_has_lost = has_lost == Ok(true);
                has_lost?;
            }
            RepairFact::Closes => self.closes(id, model),
            RepairFact::Doubts(doubt) => self.learns(id, doubt, model)?,
            RepairFact::Ticks => self.tick(id, model),
            RepairFact::Reaches(peers) => {
                let parted = self.parted_from(id, model);
                self.keep_in_reach(id, |peer| peers.contains(&peer) && !parted.contains(&peer));
            }
            RepairFact::SendsLateTo(to) => self.disturbs(id, to),
            RepairFact::Takes {
                from,
                word,
                last,
                joins,
                is_hello,
            } => {
                self.receives(id, from, word);
                self.has_waited(id, from, joins, model)?;
                // A hello binds it to nothing, and a later message may name another member.
                self.member(id).start.take_if(|_| !is_hello);
                self.hears(id, from, word, last)?;
            }
            RepairFact::Drops { from, word } => {
                self.receives(id, from, word);
                self.drops_message(id, from, word.incarnation);
            }
            RepairFact::Ignores(peer) => self.ignores(id, peer)?,
            RepairFact::StopsForGood { voters } => self.stops_for_good(id, voters)?,
            RepairFact::BeginsEmpty => self.begins_empty(id),
            RepairFact::GoesBack(incarnation) => self.goes_back(id, incarnation),
            RepairFact::LosesFile(name) => self.loses_file(id, name),
            RepairFact::LosesSnapshot => {
                let covered = model.node(id).store.snapshot_index();
                self.survivors.bad_snapshots.insert((id, covered));
            }
            RepairFact::IsDamaged {
                before,
                after,
                applied,
                is_identified,
            } => {
                self.survivors.compare(before, after, (id, applied));
                if !is_identified {
                    self.survivors.without_identities.insert(id);
                }
            }
            RepairFact::TakesPiece(from) => self.forks.takes_piece(id, from),
            RepairFact::LeavesFaultModel => self.forks.is_watched = true,
        }
        Ok(())
    }
}
