//! Checks the rule `recovery-available`: a node can always restart, unless its disk was damaged.

use afterimage_host::NodeId;

use super::{CheckResult, Checker, ClusterModel, broken};
use crate::model::trace::TraceEvent;

/// An open may fail, or a node stop with an error, only if an injected fault caused it (`excused`).
/// (`converges` checks that a node comes up at the end, once the faults are over.)
#[derive(Default, Clone)]
pub struct RecoveryAvailable;

impl Checker for RecoveryAvailable {
    #[inline(always)]
    fn on_node(&mut self, id: NodeId, what: &TraceEvent, model: &ClusterModel) -> CheckResult {
        match what {
            // Bad disks are judged by `corruption-reported`.
            TraceEvent::OpenFailed { error, excused, .. }
            | TraceEvent::Died { error, excused, .. }
                if !excused && model.node(id).disk_damage == super::DiskDamage::None =>
            {
                broken(error.to_string())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use crate::model::verdict::Invariant::RecoveryAvailable as RULE;

    #[test]
    fn only_an_injected_fault_excuses_a_failed_open() {
        let start = new_store().reboot(1);
        start
            .open_failed(1, BY_FAULT)
            .boot(1)
            .up(1, empty())
            .passes();
        start.open_failed(1, NO_FAULT).breaks(RULE);
        start.up(1, empty()).died(1, BY_FAULT).passes();
        start.up(1, empty()).died(1, NO_FAULT).breaks(RULE);
    }
}
