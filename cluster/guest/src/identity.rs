//! The user and the group that a process believes to have.
//!
//! A machine has one real user, who owns all its files. In a container, the calls that get and set IDs
//! act on this record instead, and each file seems to belong to whoever asks.

use rustix::io::{Errno, Result};

use crate::interface::Container;
use crate::sandbox::NOBODY;

/// In a call, this leaves an ID as it is.
pub const UNCHANGED: u32 = u32::MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdKind {
    User,
    Group,
}

#[derive(Debug, Clone, Copy)]
pub struct Identity {
    /// For each kind, the real, the effective and the saved ID.
    ids: [[u32; 3]; 2],
    /// Root has asked to keep its capabilities, as `setpriv` does to change its group after its user.
    may_change_group: bool,
}

impl Default for Identity {
    fn default() -> Self {
        Identity::new(NOBODY, NOBODY)
    }
}

impl Identity {
    fn new(user: u32, group: u32) -> Self {
        Identity {
            ids: [[user; 3], [group; 3]],
            may_change_group: false,
        }
    }

    pub fn of(container: Option<&Container>) -> Self {
        container.map_or_else(Identity::default, |it| Identity::new(it.user, it.group))
    }

    pub fn ids(self, kind: IdKind) -> [u32; 3] {
        self.ids[kind as usize]
    }

    /// The user and the group.
    pub fn effective(self) -> [u32; 2] {
        self.ids.map(|[_, effective, _]| effective)
    }

    pub fn may_choose(self, kind: IdKind) -> bool {
        self.effective()[0] == 0 || kind == IdKind::Group && self.may_change_group
    }

    pub fn keep_capabilities(&mut self, keeps: bool) {
        self.may_change_group = keeps && self.may_choose(IdKind::Group);
    }

    /// What `setresuid` or `setresgid` does.
    pub fn set(&mut self, kind: IdKind, new: [u32; 3]) -> Result<()> {
        let old = self.ids(kind);
        let is_held = |id: &u32| *id == UNCHANGED || old.contains(id);
        if !self.may_choose(kind) && !new.iter().all(is_held) {
            return Err(Errno::PERM);
        }
        for (id, new) in self.ids[kind as usize].iter_mut().zip(new) {
            if new != UNCHANGED {
                *id = new;
            }
        }
        Ok(())
    }

    pub fn follow_exec(&mut self) {
        self.may_change_group = false;
        for [_, effective, saved] in &mut self.ids {
            *saved = *effective;
        }
    }
}
