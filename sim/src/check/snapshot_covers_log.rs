//! Checks the rule `snapshot-covers-log` whenever a store is opened or read back: all its data is
//! readable, no entry is missing between snapshot and log, and the log reaches the snapshot's end.

use afterimage_host::NodeId;

use super::{CheckResult, Checker, ClusterModel, broken};
use crate::model::trace::{Contents, TraceEvent};

#[derive(Default, Clone)]
pub struct SnapshotCoversLog;

impl Checker for SnapshotCoversLog {
    #[inline(always)]
    fn on_node(&mut self, id: NodeId, what: &TraceEvent, model: &ClusterModel) -> CheckResult {
        match what.contents() {
            // Corruption on a disk that a fault has damaged is left to `corruption-reported`.
            Some(contents)
                if !contents.corrupt || model.node(id).disk_damage == super::DiskDamage::None =>
            {
                check(contents)
            }
            _ => Ok(()),
        }
    }
}

pub(super) fn check(contents: &Contents) -> CheckResult {
    if let Some(why) = &contents.unreadable {
        return broken(format!("the store can't be read back: {why}"));
    }
    let covered = contents.snapshot_index();
    if contents.first_index > covered.next() {
        return broken(format!(
            "the log starts at {}, the snapshot ends at {covered}",
            contents.first_index
        ));
    }
    if contents.last_index < covered {
        return broken(format!(
            "the log ends at {}, before the snapshot's end {covered}",
            contents.last_index
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use crate::model::verdict::Invariant::SnapshotCoversLog as RULE;

    /// Node 1 restarts with entries 1 to 4 (written `term/index`). `up` then gives the contents
    /// that it recovers, built with `snapshot(log, last covered entry, crc)`.
    fn start() -> Stream {
        new_store().append(1, "1/1..4").boot(1)
    }

    #[test]
    fn the_log_continues_the_snapshot() {
        start().up(1, snapshot(log("1/2..3"), "1/2", 7)).passes();
        start().up(1, snapshot(log("1/3..4"), "1/2", 7)).passes();
        start().up(1, snapshot(log("1/4"), "1/2", 7)).breaks(RULE);
        start().up(1, snapshot(log("1/1"), "1/2", 7)).breaks(RULE);
        // Kafka #12653: a log that starts above 1 without a snapshot.
        start().up(1, log("1/2")).breaks(RULE);
    }

    #[test]
    fn everything_can_be_read() {
        let mut contents = log("1/1");
        contents.unreadable = Some("snapshot: bad data".to_owned().into());
        start().up(1, contents).breaks(RULE);
    }
}
