//! The section `host` of a plan for one store, which says how the program around the store uses it.

use super::fields::{Line, Visit};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HostSetup {
    /// Half of the appends, truncations and votes do not wait for the writer, which goes on in the
    /// background. `sync` always waits. The background tasks run in a random order.
    pub pipelines: bool,
    /// Between any two file operations, the host may read the store or misuse it: see
    /// `single/audit.rs`.
    pub audits: bool,
    /// Entries have any kind and a timestamp, and some have only zeros. Snapshots have memberships
    /// of any size, and come in uneven pieces.
    pub varies: bool,
    /// A save or an install of an odd number of bytes is given up at some file operation.
    pub abandons: bool,
    /// `heal` also restarts a process that has ended.
    pub supervises: bool,
    /// The store lacks `accept_bad_slot`, as it does by default.
    pub strict_slots: bool,
    /// The filesystem has what `OsFs` adds to the simulated disk: see `single/linux_fs.rs`. Closing a
    /// file can lose a write-back error.
    pub linux: bool,
}

impl Line for HostSetup {
    fn visit(&mut self, v: &mut impl Visit) {
        v.flag("pipelines", &mut self.pipelines);
        v.flag("audits", &mut self.audits);
        v.flag("varies", &mut self.varies);
        v.flag("abandons", &mut self.abandons);
        v.flag("supervises", &mut self.supervises);
        v.flag("strict_slots", &mut self.strict_slots);
        v.flag("linux", &mut self.linux);
    }
}

/// The kind of fault under which a run counts the saves and installs that its host gives up.
pub const ABANDONED: &str = "snapshot-abandoned";
