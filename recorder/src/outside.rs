//! Looks at the system calls by which the recorded run reaches outside of its directory. The user has
//! asked for that run, so it has no sandbox: only a change of an original is refused, and other
//! changes make the test blind. This module also notes the locks within the directory, which no
//! back end sees as an operation, follows the temporary files, and answers `statfs`.
//!
//! The calls come from the tracer, or from a `Listener`. In a later run, the sandbox gets the changes.

#![allow(clippy::disallowed_methods)] // Real programs, real files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use afterimage_disk::recording::LOCKED;
use afterimage_syscalls::changes::{Change, ReadLink, changes, read_real_link, resolve};
use afterimage_syscalls::{Call, Caller, in_modern_form};
use libc::c_long;

use crate::capture::notes::Note;
use crate::home::UserPlaces;
use crate::lock;
use crate::originals::{CACHES, Originals, Stamp, is_in_cache, named};
use crate::sandbox::{Sandbox, SandboxOptions, is_optional_cache};
use crate::scratch::access::{Right, admit_all, follow_switch};
use crate::temp_files::Tracker;

pub struct Outside {
    pub originals: Originals,
    /// `None` in the first recorded run.
    pub sandbox: Option<Arc<Sandbox>>,
    /// The user's choices, if this is the recorded run or its repetition.
    pub recorded_run: Option<SandboxOptions>,
    /// The directory that contains the recorded ones, without symbolic links.
    inside: PathBuf,
    /// `None` if the recorded directory is the home.
    user: Option<UserPlaces>,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// The paths that calls were allowed to change, as they were before.
    touched: BTreeMap<PathBuf, Option<Stamp>>,
    /// Those of them to which something was to be moved, which may be a directory with files.
    replaced: BTreeSet<PathBuf>,
    refused: BTreeSet<PathBuf>,
    /// The directories from or to which a file was to be renamed.
    crossed: BTreeSet<PathBuf>,
    /// The paths in the recorded directory on which a lock was asked for.
    locked: BTreeSet<PathBuf>,
    /// Some calls may not have been seen.
    is_blind: bool,
    /// The path of a change could not be read.
    has_hidden_change: bool,
    has_foreign_call: bool,
    temp_files: Option<Tracker>,
}

impl Outside {
    /// `dir`: the recorded directory.
    pub fn new(
        originals: Originals,
        sandbox: Option<Arc<Sandbox>>,
        dir: &Path,
        user: Option<UserPlaces>,
    ) -> io::Result<Outside> {
        Ok(Outside {
            originals,
            sandbox,
            recorded_run: None,
            inside: dir.parent().unwrap_or(dir).canonicalize()?,
            user,
            seen: Mutex::default(),
        })
    }

    /// Whether any change may have to be refused.
    pub fn may_refuse(&self) -> bool {
        self.sandbox.is_some() || !self.originals.is_empty()
    }

    /// Whether the user has turned the sandbox off.
    pub fn accepts_risks(&self) -> bool {
        self.sandbox.is_none()
            && self
                .recorded_run
                .as_ref()
                .is_none_or(|options| options.is_off)
    }

    /// The rest of a path that is inside.
    fn within<'p>(&self, path: &'p Path) -> Option<&'p Path> {
        path.strip_prefix(&self.inside).ok()
    }

    fn is_in_home(&self, path: &Path) -> bool {
        self.user.as_ref().is_some_and(|user| user.is_in_home(path))
    }

    /// The temporary directory of the back end.
    fn scratch(&self) -> &Path {
        self.inside.parent().unwrap_or(&self.inside)
    }

    /// For a program whose calls nothing sees.
    pub fn admit_all_users(&self) -> io::Result<()> {
        admit_all(self.scratch(), Right::Enter)
    }

    pub fn follow_temp_files(&self, tracker: Tracker) {
        lock(&self.seen).temp_files = Some(tracker);
    }

    pub fn set_blind(&self) {
        lock(&self.seen).is_blind = true;
    }

    /// The result of a call that must not run. An error is its negated number. `in_dir` reads the
    /// links of the recorded directory.
    pub fn answer(&self, caller: &Caller, call: Call, in_dir: ReadLink<'_>) -> Option<i64> {
        let read_link = &|path: &Path| match self.within(path) {
            Some(_) => in_dir(path),
            None => read_real_link(path),
        };
        if call.hides_process() {
            return Some(0);
        }
        follow_switch(call, self.scratch(), Right::Enter);
        let Call { number, args } = in_modern_form(call);
        if let libc::SYS_statfs | libc::SYS_fstatfs = number {
            return self.statfs(caller, number, args, read_link);
        }
        if let libc::SYS_flock | libc::SYS_fcntl = number {
            let path = caller.descriptor(args[0]).read_link().ok()?;
            let path = PathBuf::from_iter(self.within(&path)?.iter().skip(1));
            lock(&self.seen).locked.insert(path);
            return None;
        }
        if let Some(sandbox) = &self.sandbox {
            let answer = sandbox.answer(caller, call);
            if answer.is_some() || self.recorded_run.is_none() {
                return answer;
            }
        }
        if call.is_foreign() {
            let mut seen = lock(&self.seen);
            seen.is_blind = true;
            seen.has_foreign_call |= !self.accepts_risks();
            return None;
        }
        let Ok(mut changes) = changes(caller, call, read_link) else {
            let mut seen = lock(&self.seen);
            seen.is_blind = true;
            seen.has_hidden_change = true;
            return None;
        };
        changes.retain(|(_, change)| !matches!(change, Change::Link | Change::CreateUnnamed));
        let count = changes.len();
        changes.retain(|(path, _)| self.within(path).is_none());
        let mut seen = lock(&self.seen);
        for (path, change) in &changes {
            let status = path.symlink_metadata().ok();
            let before = status.as_ref().map(Stamp::of);
            let is_original = match (change, before) {
                // The kernel has the exact error, which `mkdir -p` and `rm -f` depend on.
                (Change::Create, Some(_))
                | (Change::Modify | Change::Attributes | Change::Remove, None) => return None,
                (Change::Remove | Change::Replace, _) => self.originals.are_below(path),
                (_, Some(file)) if file.is_own_output() => return None,
                (_, file) => file.is_some_and(|file| self.originals.have(file)),
            };
            if is_original || self.originals.cover(path) {
                seen.refused.insert(path.clone());
                return Some(-i64::from(libc::EROFS));
            }
            seen.touched.entry(path.clone()).or_insert(before);
            if let Some(tracker) = &mut seen.temp_files {
                // A link brings a whole file, as a rename does.
                let change = if number == libc::SYS_linkat {
                    Change::Replace
                } else {
                    *change
                };
                tracker.note(path, change, status.as_ref());
            }
            seen.replaced
                .extend((*change == Change::Replace).then(|| path.clone()));
        }
        if let (2, [(path, _)]) = (count, &changes[..]) {
            seen.crossed.extend(path.parent().map(Path::to_owned));
        }
        None
    }

    /// Programs take other paths on FUSE, which may be a network filesystem, and on tmpfs. So the
    /// recorded directory claims to be an empty ext4 of 4 TiB.
    fn statfs(
        &self,
        caller: &Caller,
        number: c_long,
        [file, result, ..]: [u64; 6],
        read_link: ReadLink<'_>,
    ) -> Option<i64> {
        const MANY: u64 = 1 << 30;
        const ST_VALID: u64 = 0x20;
        let path = match number {
            libc::SYS_fstatfs => caller.descriptor(file),
            _ => caller.path(libc::AT_FDCWD as u64, file)?,
        };
        let path = resolve(caller, &path, /* follows */ true, read_link)?;
        if self.within(&path).is_none() || read_link(&path).is_none() {
            return None;
        }
        let kind = libc::EXT4_SUPER_MAGIC as u64;
        // `struct statfs`: the type, the block size, five counts, the ID, the longest name, the
        // fragment size and the flags.
        let words = [
            kind, 4096, MANY, MANY, MANY, MANY, MANY, 0, 255, 4096, ST_VALID,
        ];
        caller.set_words(result, &words).ok().map(|()| 0)
    }

    /// Fails if an original has changed through a call that was not seen.
    pub fn verify(&self) -> io::Result<()> {
        if lock(&self.seen).is_blind {
            self.originals.verify()?;
        }
        Ok(())
    }

    /// Whether a file was to be renamed from or to this directory, or one below it.
    pub fn has_crossed_to(&self, dir: &Path) -> bool {
        let crossed = &lock(&self.seen).crossed;
        crossed.iter().any(|it| it.starts_with(dir))
    }

    /// A note on the refused changes, if there were any.
    pub fn refusal(&self) -> Option<String> {
        let refused = &lock(&self.seen).refused;
        let mut note = list(Note::Original, refused.iter())?;
        if refused.iter().any(|path| self.is_in_home(path)) {
            note += ". With --home, the program finds the copy in a home on the tested disk";
        }
        Some(note)
    }

    /// The files outside of the recorded directory that the program has changed.
    fn changed(&self) -> Vec<PathBuf> {
        let seen = lock(&self.seen);
        let changed = seen.touched.iter().filter(|(path, before)| {
            let after = path.symlink_metadata().ok().as_ref().map(Stamp::of);
            after != **before
                && (after.or(**before).is_some_and(Stamp::is_file) || seen.replaced.contains(*path))
                && !path.starts_with("/proc")
                && !path.starts_with("/sys")
                && !is_in_cache(path, &CACHES)
                && !is_optional_cache(path)
        });
        changed.map(|(path, _)| path.clone()).collect()
    }

    pub fn notes_on_temp_files(&self) -> Vec<String> {
        let tracker = &lock(&self.seen).temp_files;
        tracker.iter().flat_map(Tracker::notes).collect()
    }

    pub fn notes(&self) -> Vec<String> {
        let changed = self.changed();
        let on_home = match &self.user {
            None => Some(Note::Home),
            Some(_) => (changed.iter().any(|path| self.is_in_home(path))).then_some(Note::RealHome),
        };
        let on_home = on_home.map(|note| note.to_string());
        let writable = self.recorded_run.iter().flat_map(|it| &it.writable);
        let writable = Vec::from_iter(writable.flat_map(|path| path.canonicalize()));
        let is_writable = |path: &&PathBuf| writable.iter().any(|it| path.starts_with(it));
        let no_data = list(Note::NoData, changed.iter().filter(is_writable));
        let changed = list(
            Note::Elsewhere,
            changed.iter().filter(|it| !is_writable(it)),
        );
        let (refusal, seen) = (self.refusal(), lock(&self.seen));
        let crossed = list(Note::CrossDevice, seen.crossed.iter());
        let locked = seen
            .locked
            .iter()
            .map(|it| format!("{LOCKED}{}", it.display()));
        let hidden = seen.has_hidden_change.then(|| Note::Hidden.to_string());
        let foreign = seen.has_foreign_call.then(|| Note::Foreign.to_string());
        [refusal, changed, no_data, crossed, on_home, hidden, foreign]
            .into_iter()
            .flatten()
            .chain(locked)
            .collect()
    }
}

fn list<'a>(note: Note, paths: impl Iterator<Item = &'a PathBuf>) -> Option<String> {
    let mut paths = paths.filter(|path| !is_in_cache(path, &CACHES)).peekable();
    paths.peek()?;
    Some(format!("{note} {}", named(paths.map(|it| it.display()))))
}
