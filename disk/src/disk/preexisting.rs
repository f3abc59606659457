//! Adds a file to a disk that is in use, as if the disk had always had it.

use std::io;

use super::SimFs;
use super::profile::NameOrder;

impl SimFs {
    /// Makes the new entry at this path durable, with its content. Unlike a sync, this leaves all other
    /// changes pending, in any profile. Its directory must be durable, and its name must have no other
    /// pending change.
    pub fn persist_entry(&self, path: &str) -> io::Result<()> {
        let mut state = self.disk.state();
        let node = state.names.cache.find(path)?.clone();
        if let Some(inode) = node.file() {
            state.touch(inode).sync();
            state.after_sync(inode);
        }
        state.persist_names_in_order(
            NameOrder::Free,
            /* dir */ None,
            |pending| pending.change.binds(&node),
        );
        Ok(())
    }
}
