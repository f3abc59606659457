//! Checks the rule `corruption-reported`: latent corruption, which shows only when data is read,
//! leads to a named error or a repaired copy, never to silent loss or a wrong byte.

use std::collections::BTreeMap;

use afterimage_host::{Event, Index, NodeId};

use super::{
    CheckResult, Checker, ClusterModel, DiskDamage, NodeModel, NodeState, StoreModel,
    acked_durable, broken, no_resurrection,
};
use crate::model::trace::{Contents, TraceEvent};

/// For a store whose disk has gone bad, this replaces `acked-durable` and `recovery-available`.
/// Such a store may
/// - refuse to open, or give up, or stop reading, with an error that names the file and the offset;
/// - come up without the last acknowledged entries, or with an older hard state, if its report says
///   that this may be so: a record that was damaged before anything was written after it looks like
///   a torn one.
///
/// What the store shows must be right in any case. If a disk acknowledged a write and lost it
/// ([`DiskDamage::Silent`]), no checksum of one node can tell that the data was ever there. The end
/// of the log may then be missing without a report, unless `intact.rs` finds a trace of it.
#[derive(Default, Clone)]
pub struct CorruptionReported {
    nodes: BTreeMap<NodeId, Tracked>,
}

#[derive(Default, Clone)]
struct Tracked {
    reported: Reported,
    /// The number of latent faults so far.
    faults: u32,
    proof: Proof,
}

/// Tracks which entries recovery can't mistake for a torn tail. Each log record stores the durable
/// index at the time it was written, which *proves* that all entries up to there existed.
#[derive(Default, Clone)]
struct Proof {
    /// For each batch that is not durable yet, its first index and the durable index when it was
    /// appended.
    batches: Vec<(Index, Index)>,
    /// The last entry that a durable record proves.
    upto: Index,
}

impl Proof {
    fn apply(&mut self, event: &Event, store: &StoreModel) {
        match event {
            Event::Appended { entries } => {
                if let Some(first) = entries.first() {
                    self.truncate(first.index);
                    let durable = store.durable_index().min(first.index.prev());
                    self.batches.push((first.index, durable));
                }
            }
            Event::TruncateRequested { from } => self.truncate(*from),
            Event::Durable { index } => {
                let synced = self.batches.partition_point(|(first, _)| first <= index);
                for (_, durable) in self.batches.drain(..synced) {
                    self.upto = self.upto.max(durable);
                }
            }
            _ => {}
        }
    }

    fn truncate(&mut self, from: Index) {
        self.batches.retain(|(first, _)| *first < from);
        self.upto = self.upto.min(from.prev());
    }
}

/// What may be missing, as the current open reported.
#[derive(Default, Clone, Copy)]
struct Reported {
    /// The end of the log may have been damaged or never written.
    ambiguous_tail: bool,
    /// One of the two slots for the hard state is bad, so the hard state may be an older one.
    bad_slot: bool,
}

impl CorruptionReported {
    pub(crate) fn forget(&mut self, id: NodeId) {
        self.nodes.entry(id).or_default().proof = Proof::default();
    }
}

impl Checker for CorruptionReported {
    #[inline(always)]
    fn on_node(&mut self, id: NodeId, what: &TraceEvent, model: &ClusterModel) -> CheckResult {
        let node = model.node(id);
        let tracked = self.nodes.entry(id).or_default();
        tracked.faults += u32::from(DiskDamage::of(what) != DiskDamage::None);
        match what {
            TraceEvent::Boot { .. } => tracked.reported = Reported::default(),
            TraceEvent::Engine(Event::Recovered(report)) => {
                tracked.reported.ambiguous_tail = report.ambiguous_tail;
                tracked.reported.bad_slot = report.bad_hard_state_slot;
            }
            TraceEvent::Engine(event) if node.state == NodeState::Up => {
                tracked.proof.apply(event, &node.store);
            }
            _ => {}
        }
        // An open is judged by the proof from before it. Only then is the proof cut to the new log.
        let checked = tracked.judge(what, node);
        if let TraceEvent::Up(contents) = what {
            tracked.proof.batches.clear();
            tracked.proof.truncate(contents.last_index.next());
        }
        checked
    }
}

impl Tracked {
    fn judge(&mut self, what: &TraceEvent, node: &NodeModel) -> CheckResult {
        if node.disk_damage == DiskDamage::None {
            return Ok(());
        }
        match what {
            TraceEvent::Up(contents) => self.check_contents(node, contents),
            // What an open reported does not excuse a later loss.
            TraceEvent::Read(contents) => {
                self.reported = Reported::default();
                self.check_contents(node, contents)
            }
            // `excused`: an injected I/O fault is to blame. `corrupt`: the error names the file and
            // the offset. Either one makes the error acceptable.
            TraceEvent::OpenFailed {
                error,
                excused: false,
                corrupt: false,
            }
            | TraceEvent::Died {
                error,
                excused: false,
                corrupt: false,
            } => broken(format!("an error that names no corruption: {error}")),
            _ => Ok(()),
        }
    }

    fn check_contents(&self, node: &NodeModel, contents: &Contents) -> CheckResult {
        let store = &node.store;
        no_resurrection::check(store, contents)?;
        if !self.reported.bad_slot && !node.silent_losses.hard_state {
            acked_durable::check_hard_state(store, contents)
                .map_err(|detail| detail.prefixed("no bad slot was reported"))?;
        }
        match &contents.unreadable {
            // Reading stopped with an error; what was read before it was right.
            Some(_) if contents.corrupt => return Ok(()),
            Some(why) => return broken(format!("an error that names no corruption: {why}")),
            None => {}
        }
        // The acknowledged entries up to `upto` must be there. With `found`, the log may end early,
        // but must be right up to its end. `why` only prefixes the message of a violation.
        let found = contents.last_index;
        if let Some(at) = node.intact.wrongly_dropped(store, contents) {
            return broken(format!(
                "the log ends at {found}, although the acked {at} is intact and is no torn tail"
            ));
        }
        if found < node.intact.hint.min(store.durable_index()) {
            return broken(format!(
                "the log ends at {found}, before the commit hint {}",
                node.intact.hint
            ));
        }
        // Records after the gap show the open that something is missing.
        let is_invisible =
            node.silent_losses.log && node.intact.dropped(store, contents).next().is_none();
        let (upto, why) = if is_invisible {
            (found, "the disk lost a write")
        } else if !self.reported.ambiguous_tail {
            (store.durable_index(), "no ambiguous tail was reported")
        } else if self.faults == 1 && !node.silent_losses.log {
            // One fault can damage a record or the later record that proves it, not both.
            let proven = self.proof.upto;
            (found.max(proven), "more than an ambiguous tail is lost")
        } else {
            (found, "the tail is ambiguous")
        };
        acked_durable::check_log(store, contents, upto).map_err(|detail| detail.prefixed(why))
    }
}

#[cfg(test)]
mod tests {
    // The first argument of a `Stream` method is the node.
    use super::super::testing::Warning::{BadSlot, CutTail};
    use super::super::testing::*;
    use crate::model::trace::Contents;
    use crate::model::verdict::Invariant;
    use crate::model::verdict::Invariant::CorruptionReported as RULE;

    /// Entries 1 to 3 of term 1 and a vote were acknowledged. Then a bit on the disk flipped.
    fn rotten() -> Stream {
        acked().rotten(1).reboot(1)
    }

    fn acked() -> Stream {
        new_store()
            .hard_state(1, 2, None)
            .hard_state(1, 3, Some(2))
            .append(1, "1/1..3")
            .durable(1, 3)
    }

    fn whole() -> Contents {
        voted(log("1/1..3"), 3, Some(2))
    }

    /// The same without the last entry.
    fn short() -> Contents {
        voted(log("1/1..2"), 3, Some(2))
    }

    fn unreadable(corrupt: bool) -> Contents {
        Contents {
            unreadable: Some("log-1 is corrupt at offset 600".to_owned().into()),
            corrupt,
            last_index: afterimage_host::Index(3),
            ..short()
        }
    }

    #[test]
    fn an_error_that_names_the_place_is_allowed() {
        rotten().open_refused(1).passes();
        rotten().open_failed(1, NO_FAULT).breaks(RULE);
        // There was also a runtime fault, such as a sector that can't be read.
        rotten().open_failed(1, BY_FAULT).passes();
        rotten().up(1, unreadable(true)).passes();
        rotten().up(1, unreadable(false)).breaks(RULE);
        let up = rotten().up(1, whole());
        up.died(1, NO_FAULT).breaks(RULE);
        up.read_back(1, unreadable(true)).passes();
    }

    #[test]
    fn without_corruption_such_an_error_is_a_failure() {
        let healthy = acked().reboot(1);
        healthy.open_refused(1).breaks(Invariant::RecoveryAvailable);
        healthy
            .up(1, unreadable(true))
            .breaks(Invariant::AckedDurable);
    }

    #[test]
    fn a_loss_must_be_reported() {
        rotten().up(1, whole()).passes();
        rotten().up(1, short()).breaks(RULE);
        rotten()
            .recovered(1, &[BadSlot])
            .up(1, short())
            .breaks(RULE);
        rotten().recovered(1, &[CutTail]).up(1, short()).passes();
        // An ambiguous tail excuses neither a loss in the next open, nor a missing first entry.
        let again = rotten().recovered(1, &[CutTail]).reboot(1);
        again.recovered(1, &[]).up(1, short()).breaks(RULE);
        let headless = voted(log("1/2..3"), 3, Some(2));
        let tail = rotten().recovered(1, &[CutTail]);
        tail.up(1, headless).breaks(RULE);
    }

    #[test]
    fn an_ambiguous_tail_ends_where_a_later_record_proves_the_log() {
        // 1/4 was written when 1..3 were durable, and is durable itself.
        let proven = || acked().append(1, "1/4").durable(1, 4);
        let rot = |stream: Stream| stream.rotten(1).reboot(1).recovered(1, &[CutTail]);
        rot(proven()).up(1, whole()).passes();
        rot(proven()).up(1, short()).breaks(RULE);
        // A second fault may have damaged the proof.
        rot(proven().rotten(1)).up(1, short()).passes();
        // Entry 3 is unproven if entry 4 never became durable, or if both were replaced.
        rot(acked().append(1, "1/4")).up(1, short()).passes();
        let replaced = proven().append(1, "2/3").durable(1, 3);
        rot(replaced).up(1, short()).passes();
    }

    #[test]
    fn the_report_of_an_open_does_not_excuse_a_later_loss() {
        let up = rotten().recovered(1, &[CutTail]).up(1, whole());
        up.read_back(1, whole()).passes();
        up.read_back(1, short()).breaks(RULE);
    }

    #[test]
    fn an_older_hard_state_must_be_reported() {
        let older = || voted(whole(), 2, None);
        rotten().up(1, older()).breaks(RULE);
        rotten()
            .recovered(1, &[CutTail])
            .up(1, older())
            .breaks(RULE);
        rotten().recovered(1, &[BadSlot]).up(1, older()).passes();
    }

    #[test]
    fn a_wrong_byte_is_never_excused() {
        let forged = || voted(log("1/1..2 1/3-forged"), 3, Some(2));
        let all_reported = |stream: Stream| stream.recovered(1, &[CutTail, BadSlot]);
        all_reported(rotten()).up(1, forged()).breaks(RULE);
        let lost = acked().lost_write(1).reboot(1);
        all_reported(lost).up(1, forged()).breaks(RULE);
        let other = snapshot(whole(), "1/2", 8);
        let saved = acked()
            .saved(1, "1/2")
            .boot(1)
            .up(1, snapshot(whole(), "1/2", 7));
        let rotten = saved.rotten(1).boot(1);
        all_reported(rotten).up(1, other).breaks(RULE);
    }

    #[test]
    fn a_lost_write_excuses_only_its_own_file() {
        let lost = |file| acked().lost_write_of(1, file).reboot(1);
        lost("log-1").up(1, short()).passes();
        lost("log-1").up(1, voted(whole(), 2, None)).breaks(RULE);
        lost("hardstate").up(1, voted(whole(), 2, None)).passes();
        lost("hardstate").up(1, short()).breaks(RULE);
        lost("log-1").open_failed(1, NO_FAULT).breaks(RULE);
    }
}
