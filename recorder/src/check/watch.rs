//! Finds out with `inotify` which files of a crash state the user's check opens or changes. States
//! that differ only in unopened files then need one check, and unchanged files can be reused.
//!
//! The files themselves are watched, not their names. So it does not matter through which path,
//! mount or link the check reaches one, and a watch lasts while its file moves from state to state.

use std::collections::BTreeMap;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;

use afterimage_disk::disk::{Entry, Kind};
use rustix::fs::inotify::{CreateFlags, ReadFlags, Reader, WatchFlags, add_watch, init};
use rustix::io::Errno;

/// What was done to a file.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Uses {
    pub opened: bool,
    /// It may have other bytes now.
    pub written: bool,
    /// It may have other attributes or names, or is gone.
    pub altered: bool,
}

pub(super) struct Watch {
    events: OwnedFd,
    uses: BTreeMap<i32, Uses>,
    is_complete: bool,
}

impl Watch {
    /// `None`: the system can't watch files.
    pub fn new() -> Option<Self> {
        let events = init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).ok()?;
        Some(Watch {
            events,
            uses: BTreeMap::new(),
            is_complete: true,
        })
    }

    /// Returns the watch descriptor.
    pub fn add_file(&self, path: &Path) -> Option<i32> {
        // A store to a memory map causes no `MODIFY`. `CLOSE_WRITE` catches that file instead.
        let uses = WatchFlags::OPEN
            | WatchFlags::CLOSE_WRITE
            | WatchFlags::MODIFY
            | WatchFlags::ATTRIB
            | WatchFlags::MOVE_SELF
            | WatchFlags::DONT_FOLLOW;
        add_watch(&self.events, path, uses).ok()
    }

    /// Directories report the use of any file in them, new ones included. Returns whether all of
    /// them are watched.
    pub fn add_directories(&self, dir: &Path, entries: &[Entry]) -> bool {
        let dirs = entries.iter().filter(|entry| entry.kind == Kind::Dir);
        let mut dirs = std::iter::once("").chain(dirs.map(|entry| &*entry.path));
        let uses = WatchFlags::OPEN
            | WatchFlags::MODIFY
            | WatchFlags::CREATE
            | WatchFlags::MOVE
            | WatchFlags::DELETE;
        dirs.all(|path| add_watch(&self.events, dir.join(path), uses).is_ok())
    }

    /// What was done since `forget_uses`, by watch descriptor. `None` if events were lost.
    pub fn uses(&mut self) -> Option<&BTreeMap<i32, Uses>> {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = Reader::new(&self.events, &mut buffer);
        loop {
            let (watch, what) = match events.next() {
                Ok(event) => (event.wd(), event.events()),
                Err(error) => {
                    self.is_complete &= error == Errno::AGAIN;
                    return self.is_complete.then_some(&self.uses);
                }
            };
            self.is_complete &= !what.contains(ReadFlags::QUEUE_OVERFLOW);
            // That says only that the file is gone, and `ATTRIB` has preceded it.
            if what != ReadFlags::IGNORED {
                let uses = self.uses.entry(watch).or_default();
                uses.opened |= what.contains(ReadFlags::OPEN);
                uses.written |= what.intersects(ReadFlags::MODIFY | ReadFlags::CLOSE_WRITE);
                uses.altered |= what.intersects(ReadFlags::ATTRIB | ReadFlags::MOVE_SELF);
            }
        }
    }

    pub fn forget_uses(&mut self) {
        self.uses();
        self.uses.clear();
        self.is_complete = true;
    }
}
