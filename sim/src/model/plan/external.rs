//! The section `programs` of a plan for real programs. Each key takes away some harshness that the
//! machines of users lack.

use super::fields::{Line, Visit};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ExternalSetup {
    /// Old changes become durable without a sync, as by the timers of Linux.
    pub write_back: bool,
    /// The disks are synced before the faults begin, as in a cluster that is not new.
    pub synced_start: bool,
    /// The wall clocks are set right when the faults end.
    pub clocks_heal: bool,
}

impl Line for ExternalSetup {
    fn visit(&mut self, v: &mut impl Visit) {
        v.flag("write_back", &mut self.write_back);
        v.flag("synced_start", &mut self.synced_start);
        v.flag("clocks_heal", &mut self.clocks_heal);
    }
}
