//! Checks the rule `log-contiguous` on the events of a simulated run: indexes have no gap, and
//! terms never decrease. `ClusterModel` is the state that the run's earlier events imply.

use afterimage_host::{EntryId, Event, Index, NodeId, Term};

use super::{CheckResult, Checker, ClusterModel, StoreModel, broken};
use crate::model::trace::{Contents, TraceEvent};

/// Checks appends, the log that a node recovers (`Up`), and the log when it is read back (`Read`).
#[derive(Default, Clone)]
pub struct LogContiguous;

impl Checker for LogContiguous {
    #[inline(always)]
    fn on_node(&mut self, id: NodeId, what: &TraceEvent, model: &ClusterModel) -> CheckResult {
        let node = || model.node(id);
        match what {
            TraceEvent::Engine(Event::Appended { entries }) => {
                check_appended(&node().store, entries)
            }
            TraceEvent::Up(contents) => check_contents(contents),
            TraceEvent::Read(contents) => {
                check_contents(contents).and_then(|()| check_end(&node().store, contents))
            }
            _ => Ok(()),
        }
    }
}

fn check_appended(store: &StoreModel, entries: &[EntryId]) -> CheckResult {
    let Some(first) = entries.first() else {
        return Ok(());
    };
    let end = store.last_index().max(store.snapshot_index());
    if first.index > end.next() {
        return broken(format!("{} was appended to a log up to {end}", first.index));
    }
    check_consecutive(store.term(first.index.prev()), first.index, entries)
}

fn check_contents(contents: &Contents) -> CheckResult {
    let before = contents
        .snapshot
        .filter(|(last, ..)| *last == contents.first_index.prev())
        .map(|(_, term, _)| term);
    check_consecutive(before, contents.first_index, &contents.entries)?;
    let end = contents
        .entries
        .last()
        .map_or(contents.first_index.prev(), |e| e.index);
    // If reading stopped early, another rule judges the end.
    if contents.unreadable.is_none() && end != contents.last_index {
        return broken(format!(
            "the last index is {}, but the entries end at {end}",
            contents.last_index
        ));
    }
    Ok(())
}

/// A running store shows all that was appended.
fn check_end(store: &StoreModel, contents: &Contents) -> CheckResult {
    let end = store.last_index().max(store.snapshot_index());
    if contents.last_index != end {
        return broken(format!(
            "the log was appended up to {end} and reads up to {}",
            contents.last_index
        ));
    }
    Ok(())
}

/// The entries must follow one another from `first` on, after an entry of the term `before`.
fn check_consecutive(before: Option<Term>, first: Index, entries: &[EntryId]) -> CheckResult {
    let (mut term, mut index) = (before.unwrap_or_default(), first);
    for entry in entries {
        if entry.index != index {
            return broken(format!("{} stands where {index} should", entry.index));
        }
        if entry.term < term {
            return broken(format!("{}/{index} follows term {term}", entry.term));
        }
        (term, index) = (entry.term, index.next());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    // In `append(1, "2/3")`, node 1 appends the entry of term 2 at index 3.
    use super::super::testing::*;
    use crate::model::verdict::Invariant::LogContiguous as RULE;

    #[test]
    fn appends_continue_the_log() {
        let start = new_store().append(1, "1/1 2/2");
        start.append(1, "2/3 3/4").passes();
        start.append(1, "1/2").passes(); // replaces 2/2
        start.append(1, "2/4").breaks(RULE);
        start.append(1, "1/3").breaks(RULE);
        start.append(1, "3/3 2/4").breaks(RULE);
        start.append(1, "3/3 3/5").breaks(RULE);
    }

    #[test]
    fn a_running_store_shows_all_that_was_appended() {
        let start = new_store().append(1, "1/1..2");
        start.read_back(1, log("1/1..2")).passes();
        start.read_back(1, log("1/1")).breaks(RULE);
    }

    #[test]
    fn recovered_logs_have_no_gap() {
        let start = new_store().append(1, "1/1 2/2..3").saved(1, "1/1").boot(1);
        let whole = snapshot(log("1/1 2/2..3"), "1/1", 7);
        start.up(1, whole.clone()).passes();
        let mut short = whole.clone();
        short.entries.pop();
        start.up(1, short.clone()).breaks(RULE);
        // If the log is short because it is unreadable, another checker reports it.
        short.unreadable = Some("bad record".to_owned().into());
        start
            .up(1, short)
            .breaks(crate::model::verdict::Invariant::SnapshotCoversLog);
        let mut shifted = whole;
        shifted.first_index = afterimage_host::Index(2);
        start.up(1, shifted).breaks(RULE);
    }
}
