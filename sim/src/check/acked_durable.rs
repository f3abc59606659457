//! Checks the rule `acked-durable`: data that was acknowledged as durable survives every crash. It
//! compares the `Contents` read from a store with the `StoreModel` built from earlier events.

use afterimage_host::{Event, Index, NodeId, SnapshotMeta};

use super::{CheckResult, Checker, ClusterModel, DiskDamage, StoreModel, ViolationDetail, broken};
use crate::model::trace::{Contents, TraceEvent};

/// A store acknowledges an entry with its `Durable` event. From then on the entry must exist, until
/// a truncation is requested or a durable snapshot covers it. The hard state and the snapshot must
/// exist until a newer one is durable. Data that a recovery returns counts as acknowledged too.
#[derive(Default, Clone)]
pub struct AckedDurable;

impl Checker for AckedDurable {
    #[inline(always)]
    fn on_node(&mut self, id: NodeId, what: &TraceEvent, model: &ClusterModel) -> CheckResult {
        let node = || model.node(id);
        match what {
            // `Up` has the contents after an open, `Read` those of a running store. Damaged disks
            // are left to the rule `corruption-reported`.
            TraceEvent::Up(contents) | TraceEvent::Read(contents)
                if node().disk_damage == DiskDamage::None =>
            {
                check(&node().store, contents)
            }
            TraceEvent::Engine(Event::SnapshotSaved { meta }) => {
                check_not_older(&node().store, meta)
            }
            TraceEvent::Engine(Event::SnapshotInstalled { meta, kept_suffix }) => {
                check_not_older(&node().store, meta)?;
                check_install(&node().store, meta, *kept_suffix)
            }
            _ => Ok(()),
        }
    }
}

/// Checks that `contents` has everything that `store` acknowledged.
pub fn check(store: &StoreModel, contents: &Contents) -> CheckResult {
    check_hard_state(store, contents)?;
    check_log(store, contents, store.durable_index())
}

/// Checks that the snapshot is there, and every acknowledged entry after it, up to the index
/// `upto`. `corruption_reported.rs` lowers `upto` if damage excuses the loss of the log's end.
pub(super) fn check_log(store: &StoreModel, contents: &Contents, upto: Index) -> CheckResult {
    check_snapshot(store, contents)?;
    // An install of a leader's snapshot discarded the whole log, and was interrupted before it
    // reported that. The model still has the old entries, but they need not exist.
    if store.discarded_by(contents) {
        return Ok(());
    }
    check_snapshot_matches_log(store, contents)?;
    let from = contents.snapshot_index().next();
    let mut needed = from;
    let first = contents.entries.first().map_or(Index(1), |e| e.index);
    while needed <= store.durable_index().min(upto) {
        let offset = needed.0.checked_sub(first.0).map(|n| n as usize);
        let found = offset.and_then(|n| contents.entries.get(n)).copied();
        if let Some(expected) = store.entry(needed)
            && found != Some(expected)
        {
            let fate = match found {
                None => "gone".to_owned(),
                Some(other) if other.term == expected.term => {
                    format!("another {}/{needed}", other.term)
                }
                Some(other) => format!(
                    "{}/{needed} instead of {}/{needed}",
                    other.term, expected.term
                ),
            };
            let (acked, recovered) = (store.durable_index(), extent(contents));
            let mut text =
                format!("acked {from}..{acked}, recovered {recovered}: {needed} is {fate}");
            if let Some(why) = &contents.unreadable {
                text += &format!(" ({why})");
            }
            return Err(ViolationDetail::of(&expected, text));
        }
        needed = needed.next();
    }
    Ok(())
}

pub fn check_hard_state(store: &StoreModel, contents: &Contents) -> CheckResult {
    let (acked, found) = (store.hard_state(), contents.hard_state);
    if found.term < acked.term {
        return broken(format!(
            "acked term {}, recovered {}",
            acked.term, found.term
        ));
    }
    if found.term == acked.term && acked.vote.is_some() && found.vote != acked.vote {
        return broken(format!("the vote in term {} was lost", acked.term));
    }
    Ok(())
}

fn check_snapshot(store: &StoreModel, contents: &Contents) -> CheckResult {
    let Some(acked) = store.snapshot() else {
        return Ok(());
    };
    let Some((last_index, last_term, crc)) = contents.snapshot else {
        return broken(format!(
            "acked a snapshot up to {}, recovered none",
            acked.last_index
        ));
    };
    if last_index < acked.last_index {
        return broken(format!(
            "acked a snapshot up to {}, recovered one up to {last_index}",
            acked.last_index
        ));
    }
    let same = last_term == acked.last_term && acked.crc.is_none_or(|acked| acked == crc);
    if last_index == acked.last_index && !same {
        return broken(format!("the snapshot up to {last_index} is another"));
    }
    Ok(())
}

/// A recovered snapshot that was never acknowledged may stand in for acknowledged entries only if
/// its last entry matches the log.
fn check_snapshot_matches_log(store: &StoreModel, contents: &Contents) -> CheckResult {
    let Some((last_index, last_term, _)) = contents.snapshot else {
        return Ok(());
    };
    let acked = store.durable_index();
    let covers_acked = last_index > store.snapshot_index() && acked > store.snapshot_index();
    if covers_acked && store.term(last_index) != Some(last_term) {
        return broken(format!(
            "acked up to {acked}, recovered a snapshot {last_term}/{last_index} of another log"
        ));
    }
    Ok(())
}

fn check_not_older(store: &StoreModel, meta: &SnapshotMeta) -> CheckResult {
    if meta.last_index < store.snapshot_index() {
        return broken(format!(
            "the snapshot up to {} was replaced by one up to {}",
            store.snapshot_index(),
            meta.last_index
        ));
    }
    Ok(())
}

/// If the log contains the snapshot's last entry, an install must keep the entries after it: the
/// cluster may have committed them because this node acknowledged them.
fn check_install(store: &StoreModel, meta: &SnapshotMeta, kept_suffix: bool) -> CheckResult {
    let agrees = store.term(meta.last_index) == Some(meta.last_term);
    if !kept_suffix && agrees && store.durable_index() > meta.last_index {
        return broken(format!(
            "an install up to {} discarded acked entries up to {} that it agrees with",
            meta.last_index,
            store.durable_index()
        ));
    }
    Ok(())
}

/// The range of the recovered entries, in words.
fn extent(contents: &Contents) -> String {
    match (contents.entries.first(), contents.entries.last()) {
        (Some(first), Some(last)) => format!("{}..{}", first.index, last.index),
        _ => "none".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use crate::model::verdict::Invariant::AckedDurable as RULE;

    /// Node 1 appends entries 1 to 3 of term 1, acknowledges two, and reboots. `up` then gives the
    /// contents that it recovers. `testing.rs` explains the notation.
    fn acked() -> Stream {
        new_store().append(1, "1/1..3").durable(1, 2).reboot(1)
    }

    #[test]
    fn acked_entries_survive() {
        acked().up(1, log("1/1..2")).passes();
        acked().up(1, log("1/1..3")).passes();
        acked().up(1, log("1/1")).breaks(RULE);
        acked().up(1, empty()).breaks(RULE);
    }

    #[test]
    fn nothing_is_promised_before_durable() {
        let stream = new_store().append(1, "1/1");
        stream.boot(1).up(1, empty()).passes();
    }

    #[test]
    fn what_recovery_reported_stays() {
        let recovered = log("1/1..3");
        let stream = acked().up(1, recovered.clone()).killed(1).boot(1);
        stream.up(1, recovered).passes();
        stream.up(1, log("1/1..2")).breaks(RULE);
    }

    #[test]
    fn a_requested_truncation_releases_the_suffix_and_no_more() {
        let stream = acked_three().truncate(1, 3).boot(1);
        stream.up(1, log("1/1..2")).passes();
        stream.up(1, log("1/1..3")).passes();
        stream.up(1, log("1/1")).breaks(RULE);
    }

    #[test]
    fn a_durable_event_covers_the_entries_that_replaced_others() {
        // Issue #351 of d-engine, another Raft log: an entry was replaced, and the durable index
        // still covered its index. So nothing synced the new entry.
        let stream = new_store()
            .append(1, "1/1..2")
            .durable(1, 2)
            .append(1, "2/2")
            .durable(1, 2)
            .reboot(1);
        stream.up(1, log("1/1 2/2")).passes();
        stream.up(1, log("1/1..2")).breaks(RULE);
    }

    #[test]
    fn the_hard_state_survives() {
        // The last acknowledged state must be there, or the one that was submitted after it.
        let stream = new_store()
            .hard_state(1, 2, Some(2))
            .submitted(1, 3, None)
            .hard_state(1, 3, Some(2))
            .submitted(1, 4, None)
            .reboot(1);
        stream.up(1, voted(empty(), 3, Some(2))).passes();
        stream.up(1, voted(empty(), 4, None)).passes();
        stream.up(1, voted(empty(), 3, None)).breaks(RULE);
        stream.up(1, voted(empty(), 2, Some(2))).breaks(RULE);
    }

    #[test]
    fn a_snapshot_covers_and_survives() {
        let stream = acked_three().saved(1, "1/2").reboot(1);
        let whole = snapshot(log("1/1..3"), "1/2", 7);
        let purged = snapshot(log("1/3"), "1/2", 7);
        stream.up(1, whole.clone()).passes();
        stream.up(1, purged.clone()).passes();
        stream.up(1, snapshot(empty_from(3), "1/2", 7)).breaks(RULE);
        stream.up(1, log("1/3")).breaks(RULE);
        let again = stream.up(1, whole).boot(1);
        again.up(1, purged).passes();
        again.up(1, snapshot(log("1/3"), "1/2", 8)).breaks(RULE); // another CRC
    }

    #[test]
    fn an_older_snapshot_never_replaces_a_newer_one() {
        acked_three().saved(1, "1/2").saved(1, "1/3").passes();
        acked_three().saved(1, "1/3").saved(1, "1/2").breaks(RULE);
    }

    #[test]
    fn an_install_keeps_what_it_agrees_with() {
        acked_three().installed(1, "1/2", KEEPS_LOG).passes();
        acked_three().installed(1, "1/2", DROPS_LOG).breaks(RULE);
        acked_three().installed(1, "2/2", DROPS_LOG).passes();
        acked_three().installed(1, "2/9", DROPS_LOG).passes();
    }

    #[test]
    fn an_install_may_become_durable_before_it_is_reported() {
        let discarded = snapshot(empty_from(10), "2/9", 7);
        // An install that will discard the log announces this as a truncation request.
        let announced = || acked_three().truncate(1, 10);
        let crash = |stream: Stream| stream.reboot(1).up(1, discarded.clone());
        crash(announced()).passes();
        // The install was not announced; or it failed, and the log continued.
        crash(acked_three()).breaks(RULE);
        let continued = announced().append(1, "1/4").durable(1, 4);
        crash(continued).breaks(RULE);
        // If the log contains the snapshot's last entry, the log stays.
        let lost = snapshot(empty_from(3), "1/2", 7);
        acked_three().reboot(1).up(1, lost).breaks(RULE);
    }
}
