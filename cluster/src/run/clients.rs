//! What a run knows of the operations of one client.

use std::collections::BTreeMap;
use std::mem;

use afterimage_history::{Done, LiveEntry};

use super::quotes::LastSuccess;
use crate::check::contacts::Contacts;
use crate::check::nodes::NodeService;

#[derive(Default)]
pub(super) struct ClientState {
    /// The length of the history when the latest packet arrived.
    pub heard_at_line: usize,
    pub contacts: Contacts,
    /// Data has arrived since its last operation ended.
    pub has_new_data: bool,
    /// Whether data has arrived for any of its reads after the faults. `None` without such a read.
    pub has_fetched: Option<bool>,
    /// A node has this too.
    pub last_success: LastSuccess,
    /// The open operations that began after the faults, by their lines, and whether each is a write.
    open: BTreeMap<usize, bool>,
}

impl ClientState {
    /// The operation of this entry began after the faults.
    pub fn follow_open(&mut self, entry: &LiveEntry) {
        match entry.done {
            None => self.open.insert(entry.invoked, entry.is_write),
            Some(_) => self.open.remove(&entry.invoked),
        };
    }

    /// One read that gets data is enough: a library may fetch many keys at once, or watch them.
    pub fn follow_fetches(&mut self, done: Option<Done>, is_read_after_faults: bool) {
        let has_new_data = done.is_some() && mem::take(&mut self.has_new_data);
        if done == Some(Done::Ok) && is_read_after_faults {
            self.has_fetched = self.has_fetched.max(Some(has_new_data));
        }
    }

    /// Tells the check of each node where operations hang.
    pub fn note_waits(&self, nodes: &mut NodeService, now_us: u64) {
        for (invoked, is_write) in &self.open {
            for node in self.contacts.awaited(*invoked) {
                nodes.note_wait(node, *is_write, now_us);
            }
        }
    }
}
