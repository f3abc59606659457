//! Checks that each loss is covered by a doubt, and that there is no doubt without a fault.

use std::collections::BTreeSet;

use afterimage_engine::NodeId;
use afterimage_engine::repair::{Doubt, Position};
use afterimage_sim::check::{ClusterModel, DiskDamage, acked_durable};
use afterimage_sim::trace::Contents;
use afterimage_sim::verdict::RuleId;

use super::unnoticed::Gap;
use super::{Judged, MemberModel, RepairCheck, breaks, durable_position};

impl MemberModel {
    fn forgets_after(&mut self, incarnation: u64) {
        self.gaps.retain(|gap| gap.resumed <= incarnation);
        self.noticed.clear();
        self.may_lack_notice = false;
        self.lost_doubts.lose_after(incarnation);
        self.opponents.short_runs = 0;
        self.remembers_from = self.incarnation + 1;
    }
}

impl RepairCheck {
    /// The member can see that its disk is empty, so this loss is never a silent one.
    pub(super) fn begins_empty(&mut self, id: NodeId) {
        let member = self.member(id);
        member.forgets_after(0);
        (member.silently_back_to, member.must_doubt_votes) = (None, true);
        member.faults = member.faults.max(member.repairs + 1);
    }

    /// The member's disk was replaced by the one of this incarnation.
    pub(super) fn goes_back(&mut self, id: NodeId, incarnation: u64) {
        let member = self.member(id);
        member.forgets_after(incarnation);
        (member.silently_back_to, member.must_doubt_votes) = (Some(incarnation), false);
        // The copy may have all earlier damage again, and what the member knew before a wipe.
        if incarnation > 0 {
            member.remembers_from = 0;
            member.faults += member.faults.saturating_sub(1);
        }
    }

    /// A file is missing. The member can tell by its file `member`, unless that is behind.
    pub(super) fn loses_file(&mut self, id: NodeId, name: &str) {
        let member = self.member(id);
        if name == "member" {
            member.lost_doubts.lose_after(0);
        } else if member.new_files.contains(name) {
            member.silently_back_to.get_or_insert(member.incarnation);
        }
    }

    /// The last entry that it has acknowledged counts, unless a later leader has replaced it.
    pub(super) fn closes(&mut self, id: NodeId, model: &ClusterModel) {
        let (member, store) = (self.member(id), &model.node(id).store);
        let (acknowledged, durable) = (member.word.entry, durable_position(store));
        let promised = acknowledged.min(durable);
        if store.term(promised.index) == Some(acknowledged.term) {
            member.last_save.is_made(promised);
        }
    }

    /// Judges what an open has found. Returns whether the member has lost something, so that the
    /// other checkers must begin anew with its store.
    pub(super) fn opened(
        &mut self,
        id: NodeId,
        doubt: Option<Doubt>,
        contents: &Contents,
        model: &ClusterModel,
    ) -> Judged<bool> {
        let (store, damage) = (&model.node(id).store, model.node(id).disk_damage);
        let peers = BTreeSet::from_iter(self.members.keys().copied());
        let member = self.members.entry(id).or_default();
        let last = contents
            .entries
            .last()
            .map(|e| Position::new(e.term, e.index));
        let covered = (contents.snapshot).map(|(index, term, _)| Position::new(term, index));
        let (found, had) = (last.max(covered), durable_position(store));
        let lost = if acked_durable::check_hard_state(store, contents).is_err() {
            Some(Doubt::Votes)
        } else {
            (found.unwrap_or_default() < had && !store.discarded_by(contents))
                .then_some(Doubt::Entries(had))
        };
        if let Some(entry) = member.last_save.opens(found.unwrap_or_default(), doubt) {
            return breaks(
                RuleId::LossAdmitted,
                format!("it has stopped for damage, and now neither has nor doubts {entry}"),
            );
        }
        if member.must_doubt_votes && doubt != Some(Doubt::Votes) {
            return breaks(
                RuleId::LossAdmitted,
                "it has begun on an empty disk, and does not doubt its votes".to_owned(),
            );
        }
        // A consent can end the doubt at any time.
        member.must_doubt_votes &= !self.is_loss_accepted;
        member.word.durable_term = contents.hard_state.term;
        member.lost_doubts.opens(doubt == Some(Doubt::Votes));
        let back_to = member.silently_back_to.take();
        let may_lack_notice = std::mem::take(&mut member.may_lack_notice);
        let has_less =
            lost.is_some() || contents.snapshot_index() < store.snapshot_index() || doubt.is_some();
        // Without damage, the other checkers demand that nothing is lost.
        if damage == DiskDamage::None && (doubt.is_none() || member.ambiguous_tails.is_empty()) {
            return self.says(id, doubt).map(|()| false);
        }
        member.lost = member.lost.max(lost);
        // A lost write excuses only a loss in its own file, and none that the rest of the log proves.
        let node = model.node(id);
        let proven = node
            .intact
            .wrongly_dropped(store, contents)
            .map(Doubt::Entries);
        let is_invisible = proven <= doubt
            && match lost {
                Some(Doubt::Votes) => node.silent_losses.hard_state,
                _ => node.silent_losses.log,
            };
        let is_silent = back_to.is_some() || (member.loses_writes && lost > doubt && is_invisible);
        let is_unnoticed = !member.gaps.is_empty() && lost <= doubt;
        if member.lost > doubt && !is_silent && !is_unnoticed {
            let lost = member.lost.expect("it is the greater one");
            let says = doubt.map_or("nothing".to_owned(), |it| format!("only that it {it}"));
            return breaks(RuleId::LossAdmitted, format!("it {lost}, and says {says}"));
        }
        self.open_lacks_unsaved_doubt = may_lack_notice && member.lost > doubt && !is_silent;
        member.has_gone_back |= is_silent;
        if is_silent {
            let bound = match doubt {
                Some(Doubt::Entries(bound)) => Some(bound),
                _ => None,
            };
            member.gaps.push(Gap {
                known: back_to.unwrap_or(member.incarnation - 1),
                resumed: member.incarnation,
                term: contents.hard_state.term,
                end: found.max(bound).unwrap_or_default(),
                said: member.earlier_word,
                in_reach: BTreeSet::new(),
                has_met_witness: false,
            });
        }
        for gap in &mut member.gaps {
            gap.in_reach.clone_from(&peers);
        }
        if let Some(entry) = contents
            .entries
            .iter()
            .find(|e| !self.forks.was_appended(e))
        {
            let (term, index) = (entry.term, entry.index);
            return breaks(
                RuleId::RepairInventsNothing,
                format!("it has an entry {term}/{index} that was never appended"),
            );
        }
        self.says(id, doubt)?;
        Ok(has_less || back_to.is_some())
    }

    pub(super) fn says(&mut self, id: NodeId, doubt: Option<Doubt>) -> Judged {
        let member = self.members.entry(id).or_default();
        let before = std::mem::replace(&mut member.doubt, doubt);
        // With a gap, this is the first repair of a loss, whose fault is counted already.
        if (before, doubt) == (None, Some(Doubt::Votes))
            && member.gaps.is_empty()
            && member.lost_doubts.explains_doubt(member.incarnation)
            && member.reminded_after != Some(member.repairs)
        {
            member.reminded_after = Some(member.repairs);
            member.faults += 1;
        }
        match doubt {
            _ if doubt == before => return Ok(()),
            None => member.repairs += 1,
            Some(_) if member.repairs < member.faults || before.is_some() => {}
            Some(doubt) => {
                return breaks(
                    RuleId::DoubtExplained,
                    format!("it says that it {doubt}, and no fault explains that"),
                );
            }
        }
        if doubt == Some(Doubt::Votes) {
            member.noticed = std::mem::take(&mut member.gaps);
            member.notice_save.set_pending(!member.noticed.is_empty());
            member.lost_doubts.doubts_votes(member.incarnation);
        }
        if doubt == Some(Doubt::Votes) && !self.is_loss_accepted {
            member.barred = Some(self.ends.clone());
            // It may have counted as repaired, if it had not acknowledged what it has lost.
            if member.has_gone_back {
                self.survivors.without_identities.insert(id);
            }
        } else if member.barred.is_some() {
            return breaks(
                RuleId::DoubtLasts,
                "it counts again before a new entry was committed without it".to_owned(),
            );
        } else if before == Some(Doubt::Votes) {
            member.lost = member.lost.min(doubt);
        }
        Ok(())
    }
}
