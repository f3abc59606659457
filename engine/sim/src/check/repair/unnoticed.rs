//! Losses that a member's disk can't show, and whether a violation that follows from one is outside
//! the fault model (`docs/internals/fault-model.md`). All of it is decided from what the member really voted
//! for and acknowledged, and from what reached its peers.

use std::collections::BTreeSet;

use afterimage_engine::repair::{Doubt, Position};
use afterimage_engine::{NodeId, Term};
use afterimage_sim::check::ClusterModel;
use afterimage_sim::fault_model::UnnoticedLoss;
use afterimage_sim::report::Finding;
use afterimage_sim::verdict::{Invariant, RuleId};

use super::witness::Word;
use super::{Judged, RepairCheck, breaks};

/// A witness must be heeded for this many starts of the member after its loss.
const STARTS_REMEMBERED: u64 = 8;

/// The rules that a forgotten vote or entry can break. None is about a single store.
const CONSEQUENCES: [Invariant; 6] = [
    Invariant::ElectionSafety,
    Invariant::LogMatching,
    Invariant::LeaderCompleteness,
    Invariant::MembershipSafety,
    Invariant::StateMachineSafety,
    Invariant::FreshReads,
];

/// What a member's disk lacks, although the member does not know.
#[derive(Debug, Clone)]
pub(super) struct Gap {
    /// The last incarnation before the loss that the disk knows, and the first one after it.
    pub known: u64,
    pub resumed: u64,
    /// The term on the disk, and the end of the log by which the member judges candidates.
    pub term: Term,
    pub end: Position,
    /// All that the member had said before the loss.
    pub said: Word,
    /// The witnesses that have been in reach since its start, for up to one election timeout.
    pub in_reach: BTreeSet<NodeId>,
    /// A witness has completed its handshake with the member.
    pub has_met_witness: bool,
}

impl Gap {
    /// Whether the word is one that the disk does not bear out.
    pub fn is_shown_by(&self, word: Word) -> bool {
        word.incarnation < self.resumed
            && (word.incarnation > self.known || word.term > self.term || word.entry > self.end)
    }

    /// Whether that is so beyond doubt. A leader of a later term may have removed an entry rightly.
    fn is_proven_by(&self, word: Word) -> bool {
        let mut lasting = word;
        if word.entry.term < self.term {
            lasting.entry = Position::default();
        }
        self.is_shown_by(lasting)
    }

    /// Whether a member with this term and log can do no harm for lack of what is lost.
    pub fn is_made_good(&self, term: Term, end: Position) -> bool {
        end >= self.said.entry && (term > self.said.term || end.term >= self.said.term)
    }

    fn forgets_term(&self, term: Term) -> bool {
        self.term < self.said.term && term <= self.said.term
    }
}

/// A member has supported a leader or a candidate that it would have refused without its loss.
#[derive(Debug, Clone)]
pub(crate) struct Act {
    pub member: NodeId,
    pub cause: UnnoticedLoss,
    /// What was lost, and what the member did.
    pub what: String,
}

impl RepairCheck {
    /// `to` takes a message of `from`.
    pub(super) fn takes_word(&mut self, to: NodeId, from: NodeId, word: Word) -> Judged {
        let Some(earlier) = self.witnesses.hears(to, from, word) else {
            return Ok(());
        };
        for gap in &mut self.member(from).gaps {
            if word.incarnation < gap.resumed || !gap.is_shown_by(earlier) {
                continue;
            }
            gap.has_met_witness = true;
            let is_recent = word.incarnation < gap.resumed + STARTS_REMEMBERED;
            if gap.is_proven_by(earlier) && is_recent && !word.doubts_votes {
                return breaks(
                    RuleId::WitnessHeeded,
                    format!(
                        "it remembers more of n{from} than that member's disk has, and takes its word"
                    ),
                );
            }
        }
        Ok(())
    }

    /// Whether the member has a loss that it does not know of, and has just started.
    pub fn awaits_witnesses(&self, id: NodeId) -> bool {
        let member = self.members.get(&id);
        member.is_some_and(|it| !it.gaps.is_empty() && it.telling.ticks <= self.timeout_ticks)
    }

    /// The peers that need not talk to this server. Each is a member, has a log that reaches all that
    /// the server has told it, and neither of the two lists the other.
    pub fn parted_from(&self, id: NodeId, model: &ClusterModel) -> Vec<NodeId> {
        let has_parted = |&(peer, word): &(NodeId, Word)| {
            model.lists_as_member(peer, peer)
                && word.entry <= model.node(peer).store.last_position()
                && !model.lists_as_member(peer, id)
                && !model.lists_as_member(id, peer)
        };
        let parted = self.witnesses.of(id).filter(has_parted);
        parted.map(|(peer, _)| peer).collect()
    }

    /// Only these peers can talk to the member now.
    pub fn keep_in_reach(&mut self, id: NodeId, is_in_reach: impl Fn(NodeId) -> bool) {
        if !self.awaits_witnesses(id) {
            return;
        }
        let member = self.members.entry(id).or_default();
        for gap in &mut member.gaps {
            let witnesses = self
                .witnesses
                .of(id)
                .filter(|(_, word)| gap.is_shown_by(*word));
            let witnesses = BTreeSet::from_iter(witnesses.map(|(witness, _)| witness));
            (gap.in_reach).retain(|peer| witnesses.contains(peer) && is_in_reach(*peer));
        }
    }

    /// A message between the two is lost or late.
    pub fn disturbs(&mut self, one: NodeId, other: NodeId) {
        self.keep_in_reach(one, |peer| peer != other);
        self.keep_in_reach(other, |peer| peer != one);
    }

    /// The member votes for `leader` in `term`, whose log ends at `last`.
    pub(super) fn may_act_by_vote(
        &mut self,
        id: NodeId,
        (term, leader): (Term, NodeId),
        last: Position,
        model: &ClusterModel,
    ) -> Judged {
        let is_act = |gap: &Gap| {
            gap.forgets_term(term) || (gap.end < gap.said.entry && last < gap.said.entry)
        };
        self.may_act(id, (term, leader), "votes for", is_act, model)
    }

    /// The member answers `leader` in `term`.
    #[inline]
    pub(super) fn may_act_by_answer(
        &mut self,
        id: NodeId,
        (term, leader): (Term, NodeId),
        model: &ClusterModel,
    ) -> Judged {
        let leads = model.node(leader).leader_term == Some(term);
        let is_act = |gap: &Gap| leads && gap.forgets_term(term) && term < gap.said.term;
        self.may_act(id, (term, leader), "follows", is_act, model)
    }

    fn may_act(
        &mut self,
        id: NodeId,
        (term, leader): (Term, NodeId),
        does: &str,
        is_act: impl Fn(&Gap) -> bool,
        model: &ClusterModel,
    ) -> Judged {
        let gaps = &self.members.entry(id).or_default().gaps;
        for gap in gaps.iter().filter(|gap| is_act(gap)) {
            let what = format!("{}, and {does} n{leader} in term {term}", losses(gap));
            let mut witnesses = self.witnesses.of(id);
            let proves = |(peer, word): &_| gap.in_reach.contains(peer) && gap.is_proven_by(*word);
            if let Some((witness, _)) = witnesses.find(proves) {
                return breaks(
                    RuleId::WitnessHeeded,
                    format!("it {what}, although n{witness} knows better and was in reach"),
                );
            }
            if gap.has_met_witness || !gap.in_reach.is_empty() {
                continue;
            }
            let cause = if model.is_only_voter(id) {
                UnnoticedLoss::FounderAlone
            } else if self.witnesses.of(id).any(|(_, word)| gap.is_shown_by(word)) {
                UnnoticedLoss::WitnessesAway
            } else if self
                .witnesses
                .ever_told(id)
                .any(|word| gap.is_shown_by(word))
            {
                UnnoticedLoss::WitnessesForgot
            } else {
                UnnoticedLoss::NobodyTold
            };
            let act = Act {
                member: id,
                cause,
                what: format!("n{id} {what}"),
            };
            self.acts.insert((term, leader), act);
        }
        Ok(())
    }

    /// The act that explains the violation, if that is outside the fault model. The candidate must
    /// have won. Its entries can come back in any later term.
    pub fn excuse(&self, violation: &Finding) -> Option<&Act> {
        let mut acts = self.acts.iter().rev();
        let (_, act) = acts.find(|(election, _)| self.leaders.contains(election))?;
        CONSEQUENCES
            .contains(&violation.rule.invariant())
            .then_some(act)
    }

    /// Whether the member's disk has ever lost data without a trace.
    pub fn has_gone_back(&self, id: NodeId) -> bool {
        self.members.get(&id).is_some_and(|it| it.has_gone_back)
    }

    /// Like `has_gone_back`, but also if no open has succeeded on that disk yet.
    pub fn is_on_older_disk(&self, id: NodeId) -> bool {
        (self.members.get(&id)).is_some_and(|it| it.has_gone_back || it.silently_back_to.is_some())
    }

    pub fn has_had_two_leaders(&self, term: Term) -> bool {
        self.leaders.iter().filter(|(led, _)| *led == term).count() > 1
    }

    /// The member's doubt changes while it runs.
    pub fn learns(&mut self, id: NodeId, doubt: Option<Doubt>, model: &ClusterModel) -> Judged {
        self.may_lower_doubt(id, doubt, model)?;
        self.says(id, doubt)
    }

    /// Whether `peer` remembers something that the member's disk lacks.
    pub fn is_witness(&self, peer: NodeId, id: NodeId) -> bool {
        let gaps = self.members.get(&id).map_or(&[][..], |it| &it.gaps);
        let shows = |word| gaps.iter().any(|gap| gap.is_shown_by(word));
        (self.witnesses.of(id)).any(|(witness, word)| witness == peer && shows(word))
    }
}

fn losses(gap: &Gap) -> String {
    let Gap { said, end, .. } = gap;
    let term = (gap.term < said.term).then(|| format!("its votes up to term {}", said.term));
    let entries = (*end < said.entry).then(|| {
        let (first, last) = (end, said.entry);
        format!(
            "the entries after {}/{} up to {}/{}",
            first.term, first.index, last.term, last.index
        )
    });
    let parts = Vec::from_iter(term.into_iter().chain(entries));
    format!("has lost {}", parts.join(" and "))
}
