//! Finds out with `inotify` which files of a crash state the user's check opens or changes. States
//! that differ only in unopened files then need one check, and unchanged files can be reused.
//! `checker.rs` calls `begin` before the check, and `touched` after it.

use std::collections::BTreeMap;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;

use afterimage_disk::disk::{Entry, Kind};
use rustix::fs::inotify::{CreateFlags, ReadFlags, Reader, WatchFlags, add_watch, init};

/// With more files than this, watching them would cost more than it saves.
const FILES_MAX: usize = 1_000;

/// The files that a check used, as sorted ids of the simulated disk (`Entry::id`).
#[derive(Default)]
pub(super) struct Touched {
    pub opened: Vec<u64>,
    /// Files that may have other bytes now, or another path, or may be open for writing.
    pub changed: Vec<u64>,
    /// Whether any watched file or directory was used.
    pub anything: bool,
}

/// Watches the files themselves, not their names, because a check may move them.
pub(super) struct Watch {
    events: OwnedFd,
    /// The file id for each watch descriptor.
    files: BTreeMap<i32, u64>,
}

impl Watch {
    /// `None`: the system can't watch files.
    pub fn new() -> Option<Self> {
        let events = init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).ok()?;
        Some(Watch {
            events,
            files: BTreeMap::new(),
        })
    }

    /// After `begin`: also watches the directories, which report the use of any file in them, new
    /// ones included. Returns whether all of them are watched.
    pub fn add_directories(&mut self, dir: &Path, entries: &[Entry]) -> bool {
        let dirs = entries.iter().filter(|entry| entry.kind == Kind::Dir);
        let mut dirs = std::iter::once("").chain(dirs.map(|entry| &*entry.path));
        let uses = WatchFlags::OPEN | WatchFlags::CREATE | WatchFlags::MOVE | WatchFlags::DELETE;
        dirs.all(|path| add_watch(&self.events, dir.join(path), uses).is_ok())
    }

    /// Starts to watch the files of a state. Returns whether all of them are watched.
    pub fn begin(&mut self, dir: &Path, entries: &[Entry]) -> bool {
        self.drain_events(|_, _| ());
        self.files.clear();
        if entries.len() > FILES_MAX {
            return false;
        }
        // A store to a memory map causes no `MODIFY`. `CLOSE_WRITE` catches that file instead.
        let touches = WatchFlags::OPEN
            | WatchFlags::CLOSE_WRITE
            | WatchFlags::MODIFY
            | WatchFlags::ATTRIB
            | WatchFlags::MOVE_SELF
            | WatchFlags::DONT_FOLLOW;
        for Entry { path, id, kind } in entries {
            let Kind::File { .. } = kind else { continue };
            let Ok(watch) = add_watch(&self.events, dir.join(path), touches) else {
                return false;
            };
            self.files.insert(watch, *id);
        }
        true
    }

    /// The files used since `begin`; `None` if inotify lost events. `has_ended`: the check has
    /// closed all its files. A check that runs on as a server may write to an open one later.
    pub fn touched(&mut self, has_ended: bool) -> Option<Touched> {
        let mut touched = Touched::default();
        let files = std::mem::take(&mut self.files);
        let is_complete = self.drain_events(|watch, what| {
            // `IGNORED` says that the file of an earlier watch is gone.
            touched.anything |= what != ReadFlags::IGNORED;
            let Some(file) = files.get(&watch) else {
                return;
            };
            if what.contains(ReadFlags::OPEN) {
                touched.opened.push(*file);
            }
            if what != ReadFlags::OPEN || !has_ended {
                touched.changed.push(*file);
            }
        });
        for files in [&mut touched.opened, &mut touched.changed] {
            files.sort_unstable();
            files.dedup();
        }
        is_complete.then_some(touched)
    }

    /// Calls `event` for each event so far. Returns `false` if some were lost.
    fn drain_events(&mut self, mut event: impl FnMut(i32, ReadFlags)) -> bool {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = Reader::new(&self.events, &mut buffer);
        let mut complete = true;
        // The reader returns an error when there are no more events.
        while let Ok(next) = events.next() {
            complete &= !next.events().contains(ReadFlags::QUEUE_OVERFLOW);
            event(next.wd(), next.events());
        }
        complete
    }
}
