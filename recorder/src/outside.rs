//! Looks at the system calls by which a program reaches outside of the recorded directory. A change
//! of an original is refused, and other changes are noted as not tested. It also notes the locks
//! within the directory, which no back end sees as an operation.
//!
//! The calls come from the tracer, or from a `Listener`. Paths are resolved before the kernel does
//! so, which is enough against mistakes. It is no defence against a hostile program.

#![allow(clippy::disallowed_methods)] // Real programs, real files.

mod reached;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use afterimage_disk::__private::LOCKED;
use libc::{c_int, c_long};

use crate::capture::notes::Note;
use crate::home::UserPlaces;
use crate::lock;
use crate::originals::{CACHES, Originals, Stamp, is_in_cache, named};
use crate::tracee::filter::{OPEN_CHANGES, SYS_FCHMODAT2, SYS_SETXATTRAT};
use crate::tracee::{Call, Caller, in_modern_form};
use reached::ChangedFile;
pub use reached::Reached;

/// The kernel follows no more symbolic links in one path.
const LINKS_MAX: usize = 40;

/// Reads a symbolic link in the recorded directory. Any other file there has an empty target.
pub type ReadLink<'a> = &'a dyn Fn(&Path) -> Option<PathBuf>;

/// A [`ReadLink`] for a directory of real files.
pub fn read_real_link(path: &Path) -> Option<PathBuf> {
    match path.read_link() {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Some(PathBuf::new()),
        target => target.ok(),
    }
}

/// What a call does to a path.
#[derive(Clone, Copy, PartialEq)]
enum Change {
    /// Its content or attributes, if it exists.
    Modify,
    /// The same, for a symbolic link itself.
    ModifyLink,
    /// The same as `Modify`, but it is created if need be.
    Write,
    /// It is created, unless it exists.
    Create,
    /// It is deleted or moved away.
    Remove,
    /// Another file is moved there.
    Replace,
}

pub struct Outside {
    pub originals: Originals,
    /// The directories that contain the recorded ones, without symbolic links.
    inside: Vec<PathBuf>,
    /// `None` if the recorded directory is the home.
    user: Option<UserPlaces>,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// The paths that calls were allowed to change, as they were before.
    touched: BTreeMap<PathBuf, Option<Stamp>>,
    refused: BTreeSet<PathBuf>,
    /// The directories from or to which a file was to be renamed.
    crossed: BTreeSet<PathBuf>,
    /// The paths in the recorded directory on which a lock was asked for.
    locked: BTreeSet<PathBuf>,
    /// Some calls may not have been seen.
    is_blind: bool,
}

impl Outside {
    /// `dir`: the recorded directory.
    pub fn new(originals: Originals, dir: &Path, user: Option<UserPlaces>) -> io::Result<Outside> {
        Outside::beyond(originals, [dir.parent().unwrap_or(dir)], user)
    }

    /// `inside`: the directories that contain the recorded ones, or those of crash states.
    pub fn beyond<'p>(
        originals: Originals,
        inside: impl IntoIterator<Item = &'p Path>,
        user: Option<UserPlaces>,
    ) -> io::Result<Outside> {
        let inside = inside.into_iter().map(Path::canonicalize);
        Ok(Outside {
            originals,
            inside: inside.collect::<io::Result<_>>()?,
            user,
            seen: Mutex::default(),
        })
    }

    /// The rest of a path that is inside.
    fn within<'p>(&self, path: &'p Path) -> Option<&'p Path> {
        let mut inside = self.inside.iter();
        inside.find_map(|dir| path.strip_prefix(dir).ok())
    }

    fn is_in_home(&self, path: &Path) -> bool {
        self.user.as_ref().is_some_and(|user| user.is_in_home(path))
    }

    pub fn set_blind(&self) {
        lock(&self.seen).is_blind = true;
    }

    /// The result of a call that must not run. An error is its negated number.
    pub fn answer(&self, caller: &Caller, call: Call, read_link: ReadLink<'_>) -> Option<i64> {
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
        let changes = changes(caller, number, args).unwrap_or_default();
        let changes = changes.into_iter().filter_map(|(path, change)| {
            let follows = matches!(change, Change::Modify | Change::Write);
            Some((self.resolve(&path, follows, read_link)?, change))
        });
        let mut changes = Vec::from_iter(changes);
        let count = changes.len();
        changes.retain(|(path, _)| self.within(path).is_none());
        let mut seen = lock(&self.seen);
        seen.is_blind |= caller.is_hidden.get();
        for (path, change) in &changes {
            let before = path.symlink_metadata().ok().as_ref().map(Stamp::of);
            let is_original = match (change, before) {
                // The kernel has the exact error, which `mkdir -p` and `rm -f` depend on.
                (Change::Create, Some(_))
                | (Change::Modify | Change::ModifyLink | Change::Remove, None) => return None,
                (Change::Remove | Change::Replace, _) => self.originals.are_below(path),
                (_, Some(file)) if file.is_own_output() => return None,
                (_, file) => file.is_some_and(|file| self.originals.have(file)),
            };
            if is_original || self.originals.cover(path) {
                seen.refused.insert(path.clone());
                return Some(-i64::from(libc::EROFS));
            }
            seen.touched.entry(path.clone()).or_insert(before);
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
        let path = self.resolve(&path, /* follows */ true, read_link)?;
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

    /// The path without symbolic links. `follows`: whether its last name is resolved too.
    fn resolve(&self, path: &Path, follows: bool, read_link: ReadLink<'_>) -> Option<PathBuf> {
        let mut left = Vec::from_iter(path.iter().rev().map(OsString::from));
        let (mut real, mut links) = (PathBuf::new(), 0);
        while let Some(name) = left.pop() {
            if name == ".." {
                real.pop();
            } else if name != "." {
                real.push(name);
                let target = match () {
                    () if left.is_empty() && !follows => None,
                    () if self.within(&real).is_some() => read_link(&real),
                    () => real.read_link().ok(),
                };
                if let Some(target) = target.filter(|target| !target.as_os_str().is_empty()) {
                    links += 1;
                    real.pop();
                    left.extend(target.iter().rev().map(OsString::from));
                }
            }
            if links > LINKS_MAX {
                return None;
            }
        }
        Some(real)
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
                && after.or(**before).is_some_and(Stamp::is_file)
                && !path.starts_with("/proc")
                && !path.starts_with("/sys")
                && !is_in_cache(path, &CACHES)
        });
        changed.map(|(path, _)| path.clone()).collect()
    }

    /// What the calls have changed so far, or have tried to.
    pub fn reached(&self) -> Reached {
        let changed = self.changed();
        let seen = lock(&self.seen);
        let refused = seen.refused.iter().filter(|it| !is_in_cache(it, &CACHES));
        let temporary = std::env::temp_dir();
        let changes = changed.into_iter().map(|path| {
            let is_in_home = self.is_in_home(&path);
            let is_new = seen.touched.get(&path).is_some_and(Option::is_none);
            let file = ChangedFile {
                is_in_home,
                is_scratch: is_new && !is_in_home && path.starts_with(&temporary),
            };
            (path, file)
        });
        Reached {
            changed: changes.collect(),
            refused: refused.cloned().collect(),
        }
    }

    pub fn notes(&self) -> Vec<String> {
        let changed = self.changed();
        let on_home = match &self.user {
            None => Some(Note::Home),
            Some(_) => (changed.iter().any(|path| self.is_in_home(path))).then_some(Note::RealHome),
        };
        let on_home = on_home.map(|note| note.to_string());
        let changed = list(Note::Elsewhere, changed.iter());
        let (refusal, seen) = (self.refusal(), lock(&self.seen));
        let crossed = list(Note::CrossDevice, seen.crossed.iter());
        let locked = seen
            .locked
            .iter()
            .map(|it| format!("{LOCKED}{}", it.display()));
        [refusal, changed, crossed, on_home]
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

/// The paths that a call may change.
fn changes(caller: &Caller, number: c_long, args: [u64; 6]) -> Option<Vec<(PathBuf, Change)>> {
    let open = |flags: u64| {
        let has = |flag: c_int| flags as c_int & flag == flag;
        let may_change = flags as c_int & OPEN_CHANGES != 0 && !has(libc::O_TMPFILE);
        may_change.then_some(match () {
            () if has(libc::O_CREAT | libc::O_EXCL) => Change::Create,
            () if has(libc::O_CREAT) => Change::Write,
            () => Change::Modify,
        })
    };
    let modify = |flags: u64| match flags as c_int & libc::AT_SYMLINK_NOFOLLOW {
        0 => Change::Modify,
        _ => Change::ModifyLink,
    };
    let (dir, name, change) = match (number, args) {
        (libc::SYS_openat, [dir, name, flags, ..]) => (dir, name, open(flags)?),
        (libc::SYS_openat2, [dir, name, how, ..]) => (dir, name, open(caller.word(how)?)?),
        (libc::SYS_truncate, [name, ..]) => (libc::AT_FDCWD as u64, name, Change::Modify),
        (libc::SYS_mkdirat | libc::SYS_mknodat, [dir, name, ..])
        | (libc::SYS_symlinkat, [_, dir, name, ..])
        | (libc::SYS_linkat, [_, _, dir, name, ..]) => (dir, name, Change::Create),
        (libc::SYS_unlinkat, [dir, name, ..]) => (dir, name, Change::Remove),
        (libc::SYS_renameat2, [from_dir, from, to_dir, to, ..]) => {
            let (from, to) = (caller.path(from_dir, from)?, caller.path(to_dir, to)?);
            return Some(vec![(from, Change::Remove), (to, Change::Replace)]);
        }
        (libc::SYS_fchmod | libc::SYS_fchown | libc::SYS_fsetxattr, [file, ..])
        | (libc::SYS_utimensat, [file, 0, ..]) => {
            return Some(vec![(caller.descriptor(file), Change::Modify)]);
        }
        (libc::SYS_fchmodat, [dir, name, ..]) => (dir, name, Change::Modify),
        #[cfg(target_arch = "x86_64")]
        (libc::SYS_futimesat, [dir, name, ..]) => (dir, name, Change::Modify),
        (SYS_FCHMODAT2 | libc::SYS_utimensat, [dir, name, _, flags, ..])
        | (SYS_SETXATTRAT, [dir, name, flags, ..])
        | (libc::SYS_fchownat, [dir, name, _, _, flags, _]) => (dir, name, modify(flags)),
        _ => return None,
    };
    Some(vec![(caller.path(dir, name)?, change)])
}
