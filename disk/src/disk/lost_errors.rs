//! Linux keeps a write-back error with the inode, and may evict the inode of a closed file. A sync
//! through a later descriptor then succeeds, although the data never reached the disk.

use super::SimFs;
use super::inode::Version;
use super::profile::FailedSync;
use super::state::State;

impl SimFs {
    /// From now on, no sync saves the data that its process has written before it closed the file.
    pub fn lose_errors_on_close(&self) {
        self.disk.state().loses_errors_on_close = true;
    }
}

impl State {
    /// Called when a file gets its first descriptor. Until then, no sync could show the loss.
    pub fn fail_write_back_while_closed(&mut self, inode: u64) {
        let is_own = |version: &Version| version.op.boot == self.boot;
        if self.loses_errors_on_close && self.file(inode).pending.iter().any(is_own) {
            self.touch(inode).mark_clean(FailedSync::KeepsSectors);
        }
    }
}
