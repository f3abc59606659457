//! Checks the rule `no-resurrection`: a store must not hold data that it was never given, or whose
//! truncation it acknowledged. After each open and each read-back, its contents are compared with
//! the `StoreModel`, which is built from the earlier events of the run.

use afterimage_host::{EntryId, Event, NodeId, SnapshotMeta};

use super::{CheckResult, Checker, ClusterModel, Span, StoreModel, ViolationDetail, broken};
use crate::model::trace::names::EntryName;
use crate::model::trace::{Contents, TraceEvent};

/// Recovery must find a prefix of a log that this store had at some moment since its last durable
/// truncation, never a mixture of two logs.
#[derive(Default, Clone)]
pub struct NoResurrection;

impl Checker for NoResurrection {
    #[inline(always)]
    fn on_node(&mut self, id: NodeId, what: &TraceEvent, model: &ClusterModel) -> CheckResult {
        let node = || model.node(id);
        match what {
            TraceEvent::Up(contents) => check(&node().store, contents),
            TraceEvent::Read(contents) => check_read(&node().store, contents),
            TraceEvent::Engine(Event::SnapshotInstalled {
                meta,
                kept_suffix: true,
            }) => check_kept_suffix(&node().store, meta),
            _ => Ok(()),
        }
    }
}

/// Checks the hard state, the snapshot and the entries in `contents` against the model.
pub(super) fn check(store: &StoreModel, contents: &Contents) -> CheckResult {
    let found = contents.hard_state;
    if !store.was_given(found) {
        let vote = match found.vote {
            Some(id) => format!("a vote for n{id}"),
            None => "no vote".to_owned(),
        };
        return broken(format!("term {} with {vote} was never written", found.term));
    }
    let unknown = contents.snapshot.filter(|s| !store.was_given_snapshot(*s));
    if let Some((last_index, last_term, _)) = unknown {
        return broken(format!(
            "the snapshot up to {last_term}/{last_index} has other bytes than were ever given"
        ));
    }
    check_nothing_discarded(store, contents)?;
    check_is_a_possible_log(store, contents)
}

fn check_nothing_discarded(store: &StoreModel, contents: &Contents) -> CheckResult {
    // An *install* stores a leader's snapshot, and discards the log unless that has the snapshot's
    // last entry. If a crash came before the install reported that, the model's bound is out of
    // date, and only the recovered snapshot shows the discard.
    let has_unreported_discard = store.discarded_by(contents);
    let discarded_below = if has_unreported_discard {
        contents.snapshot_index().next()
    } else {
        store.discarded_below()
    };
    if let Some(entry) = contents.entries.iter().find(|e| e.index < discarded_below) {
        let text =
            format!("came back, although an install discarded the log before {discarded_below}");
        return wrong_entry(entry, &text);
    }
    // Nothing was appended since that install, so any entry is one of the discarded log.
    if has_unreported_discard && let Some(entry) = contents.entries.first() {
        let text = "came back after a snapshot that it does not continue";
        return wrong_entry(entry, text);
    }
    Ok(())
}

fn check_is_a_possible_log(store: &StoreModel, contents: &Contents) -> CheckResult {
    // The current log, then the log before each truncation that is not durable, newest first.
    let logs = store.possible_logs();
    let mut unexpected: Vec<&EntryId> = Vec::new();
    for log in &logs {
        match first_unexpected(log, contents) {
            Some(entry) => unexpected.push(entry),
            None => return Ok(()),
        }
    }
    // Report the entry from the log that agrees with the recovered one the longest.
    let Some(entry) = unexpected.into_iter().max_by_key(|entry| entry.index) else {
        return Ok(());
    };
    let expected = match logs[0].get(entry.index) {
        Some(current) => format!("{}/{} was there", current.term, current.index),
        None => format!("the log ended at {}", store.last_index()),
    };
    let text =
        format!("came back: {expected}, and no log since the last durable truncation had it");
    wrong_entry(entry, &text)
}

/// A running store shows the newest log and nothing of an older one.
fn check_read(store: &StoreModel, contents: &Contents) -> CheckResult {
    check(store, contents)?;
    let Some(entry) = first_unexpected(&store.possible_logs()[0], contents) else {
        return Ok(());
    };
    wrong_entry(entry, "is read although it was replaced")
}

/// A violation with the message "ENTRY `what`".
fn wrong_entry(entry: &EntryId, what: &str) -> CheckResult {
    let name = EntryName::from(entry);
    Err(ViolationDetail::of(name, format!("{name} {what}")))
}

/// The first recovered entry that is not in this log. Missing entries are left to `acked-durable`.
fn first_unexpected<'c>(log: &Span<EntryId>, contents: &'c Contents) -> Option<&'c EntryId> {
    // The model forgets old entries, for example those before the previous snapshot's end.
    let mut known = contents.entries.iter().filter(|e| e.index >= log.first());
    known.find(|entry| log.get(entry.index) != Some(entry))
}

/// An install may keep the entries after the snapshot only if the log has the snapshot's last
/// entry, with the same term. Otherwise they belong to another history.
fn check_kept_suffix(store: &StoreModel, meta: &SnapshotMeta) -> CheckResult {
    let agrees = store.term(meta.last_index) == Some(meta.last_term);
    if store.last_index() > meta.last_index && !agrees {
        return broken(format!(
            "an install up to {}/{} kept a suffix that does not continue it",
            meta.last_term, meta.last_index
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    // The first argument of a `Stream` method is the node. The last one of `snapshot` is a CRC.
    use super::super::testing::*;
    use crate::model::verdict::Invariant;
    use crate::model::verdict::Invariant::NoResurrection as RULE;

    /// Node 1 has 1/1..4 (term/indexes) durable. Then 2/3..4 replace the end, and 3/4 replaces it
    /// again. Neither replacement is durable.
    fn twice_replaced() -> Stream {
        new_store()
            .append(1, "1/1..4")
            .durable(1, 4)
            .append(1, "2/3..4")
            .append(1, "3/4")
    }

    #[test]
    fn every_log_since_the_last_durable_truncation_may_be_found() {
        for found in [
            "1/1..4",
            "1/1..3",
            "1/1..2",
            "1/1..2 2/3",
            "1/1..2 2/3..4",
            "1/1..2 2/3 3/4",
        ] {
            twice_replaced().boot(1).up(1, log(found)).passes();
        }
    }

    #[test]
    fn a_snapshot_is_one_that_the_store_was_given() {
        let found = || snapshot(log("1/3"), "1/2", 7);
        let start = |crc| acked_three().snapshot_given(1, "1/2", crc);
        start(7).boot(1).up(1, found()).passes();
        start(8).boot(1).up(1, found()).breaks(RULE);
        start(7)
            .snapshot_given(1, "1/2", 8)
            .boot(1)
            .up(1, found())
            .passes();
        let other_end = start(7).snapshot_given(1, "1/3", 9).boot(1);
        other_end.up(1, snapshot(log("1/3"), "1/2", 9)).breaks(RULE);
    }

    #[test]
    fn a_hard_state_is_one_that_the_store_was_given() {
        let start = || {
            let start = new_store().hard_state(1, 2, None);
            start.submitted(1, 3, Some(2)).boot(1)
        };
        start().up(1, voted(empty(), 2, None)).passes();
        start().up(1, voted(empty(), 3, Some(2))).passes();
        start().up(1, voted(empty(), 3, None)).breaks(RULE);
        start().up(1, voted(empty(), 4, None)).breaks(RULE);
        // A store that starts with contents may have any hard state, but only at its first open.
        let first = Stream::new().up(1, voted(empty(), 7, Some(1)));
        first.passes();
        first.boot(1).up(1, voted(empty(), 8, Some(1))).breaks(RULE);
    }

    #[test]
    fn a_running_store_shows_its_newest_log() {
        let read_back = |entries| twice_replaced().read_back(1, log(entries));
        read_back("1/1..2 2/3 3/4").passes();
        read_back("1/1..2 2/3..4").breaks(RULE);
    }

    #[test]
    fn a_mixture_of_two_logs_is_a_failure() {
        for found in ["1/1..3 2/4", "1/1..3 3/4", "1/1..2 2/3 1/4"] {
            twice_replaced().boot(1).up(1, log(found)).breaks(RULE);
        }
    }

    #[test]
    fn a_durable_truncation_ends_the_old_log() {
        let old = log("1/1..3");
        let middle = log("1/1..2 2/3..4");
        let once = twice_replaced().truncated(1, 3).boot(1);
        once.up(1, old.clone()).breaks(RULE);
        once.up(1, middle.clone()).passes();
        let twice = twice_replaced().truncated(1, 3).truncated(1, 4).boot(1);
        twice.up(1, middle).breaks(RULE);
        twice.up(1, log("1/1..2 2/3")).passes();
        // A durable replacement has the same effect.
        let covered = twice_replaced().durable(1, 3).boot(1);
        covered.up(1, old).breaks(Invariant::AckedDurable);
        let stale = log("1/1..2 2/3..4");
        covered.up(1, stale).passes();
    }

    #[test]
    fn recovery_finds_only_what_was_appended() {
        let stream = new_store().append(1, "1/1").boot(1);
        stream.up(1, log("1/1")).passes();
        stream.up(1, log("1/1-forged")).breaks(RULE);
        stream.up(1, log("1/1..2")).breaks(RULE);
    }

    #[test]
    fn what_was_lost_once_stays_lost() {
        let stream = new_store()
            .append(1, "1/1..2")
            .durable(1, 1)
            .reboot(1)
            .up(1, log("1/1"))
            .killed(1)
            .boot(1);
        stream.up(1, log("1/1")).passes();
        stream.up(1, log("1/1..2")).breaks(RULE);
    }

    #[test]
    fn a_discarding_install_ends_the_whole_log() {
        let stream = acked_three().installed(1, "2/2", DROPS_LOG).boot(1);
        let nothing = snapshot(empty_from(3), "2/2", 7);
        stream.up(1, nothing.clone()).passes();
        // This happened in dqlite-raft (#373).
        let after = snapshot(log("1/3"), "2/2", 7);
        stream.up(1, after.clone()).breaks(RULE);
        let below = snapshot(log("1/1..2"), "2/2", 7);
        stream.up(1, below.clone()).breaks(RULE);
        let again = stream.up(1, nothing).boot(1);
        again.up(1, below).breaks(RULE);
        // The same if the process ended before it reported the install as durable.
        let silent = new_store().append(1, "1/1..3").truncate(1, 3).boot(1);
        silent.up(1, after).breaks(RULE);
    }

    #[test]
    fn an_install_keeps_only_what_continues_it() {
        let stream = new_store().append(1, "1/1..3");
        stream.installed(1, "1/2", KEEPS_LOG).passes();
        stream.installed(1, "2/2", KEEPS_LOG).breaks(RULE);
    }

    #[test]
    fn segments_below_the_snapshot_may_come_back_as_they_were() {
        let saved = acked_three()
            .saved(1, "1/2")
            .boot(1)
            .up(1, snapshot(log("1/3"), "1/2", 7))
            .boot(1);
        let all = snapshot(log("1/1..3"), "1/2", 7);
        saved.up(1, all).passes();
        let other = snapshot(log("1/1 1/2-forged 1/3"), "1/2", 7);
        saved.up(1, other).breaks(RULE);
    }
}
