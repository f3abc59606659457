//! Plants a bug in the engine without changing its code: `mutants::wrap` puts this `Fs` between the
//! engine and its disk, where it drops, adds or replaces operations. `FsBug` describes each bug.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use afterimage_host::Index;
use afterimage_host::fs::{File, Fs, Lock, SyncMode};
use afterimage_host::store::parse_segment_name;

use super::FsBug;
use crate::disk::{OpKind, Pattern};

/// With [`FsBug::Marker`], a file with this name exists from before a rename until the directory is
/// synced. A recovery that finds it takes the renamed file for unfinished, and deletes it.
const MARKER: &str = "unfinished";
/// The beginning of the names of files that wait to be reused ([`FsBug::Recycle`]).
const POOL: &str = "recycled-";

#[derive(Debug)]
pub(super) struct Buggy {
    fs: Arc<dyn Fs>,
    bug: FsBug,
    /// Set by a rename that `NoDirSyncAfter` or `Marker` targets, cleared by the next `sync_dir`.
    renamed: AtomicBool,
    /// The files by their current names. A file may be renamed while it is open.
    names: Mutex<BTreeMap<PathBuf, Name>>,
}

/// A file's present name, shared by its handles.
type Name = Arc<Mutex<PathBuf>>;

impl Buggy {
    pub fn new(fs: Arc<dyn Fs>, bug: FsBug) -> Self {
        Buggy {
            fs,
            bug,
            renamed: AtomicBool::new(false),
            names: Mutex::default(),
        }
    }

    /// Wraps the file if the bug affects writes or syncs.
    fn wrap_file(&self, file: Box<dyn File>, path: &Path) -> Box<dyn File> {
        let (FsBug::NoSync(pattern) | FsBug::Rewrites(pattern)) = self.bug else {
            return file;
        };
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let new = || Arc::new(Mutex::new(path.to_owned()));
        let name = names.entry(path.to_owned()).or_insert_with(new).clone();
        Box::new(BuggyFile {
            file,
            name,
            pattern,
            bug: self.bug,
        })
    }

    fn follow_rename(&self, from: &Path, to: &Path) {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(name) = names.remove(from) {
            to.clone_into(&mut name.lock().unwrap_or_else(PoisonError::into_inner));
            names.insert(to.to_owned(), name);
        }
    }

    /// The extra operations that some bugs do before a rename to `to`.
    fn before_rename(&self, to: &Path) -> io::Result<()> {
        match self.bug {
            FsBug::UnlinkFirst(name) if name_matches(name, to) => {
                accept_missing(self.fs.unlink(to))
            }
            FsBug::Marker(name) if name_matches(name, to) => {
                match self.fs.create_new(&to.with_file_name(MARKER)) {
                    Err(e) if e.kind() != ErrorKind::AlreadyExists => Err(e),
                    _ => Ok(()),
                }
            }
            FsBug::UnlinkHidden => {
                let Some(new) = Segment::parse(to) else {
                    return Ok(());
                };
                // A new segment replaces older ones that begin after it. The bug removes them
                // before the new one has its name.
                let hides = |old: &Segment| old.base > new.base && old.generation < new.generation;
                for old in self.segments_beside(to)?.iter().filter(|old| hides(old)) {
                    accept_missing(self.fs.unlink(&old.path))?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// The segments in the directory of `path`, the oldest first.
    fn segments_beside(&self, path: &Path) -> io::Result<Vec<Segment>> {
        let dir = path.parent().unwrap_or(Path::new(""));
        let names = self.fs.list(dir)?;
        let parse = |name: &OsString| Segment::parse(&dir.join(name));
        let mut segments: Vec<Segment> = names.iter().filter_map(parse).collect();
        segments.sort_by_key(|segment| segment.generation);
        Ok(segments)
    }

    /// A removed segment that can be reused, if there is one.
    fn pooled(&self, dir: &Path) -> io::Result<Option<PathBuf>> {
        let mut names = self.fs.list(dir)?;
        names.sort_unstable();
        let mut pool = names.iter().map(|name| dir.join(name));
        Ok(pool.find(|path| name_matches(&format!("{POOL}*"), path)))
    }
}

fn accept_missing(unlinked: io::Result<()>) -> io::Result<()> {
    match unlinked {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// A file of the engine's log. Its name has the `base`, where in the log it begins, and the
/// `generation`, which is higher for newer files.
struct Segment {
    path: PathBuf,
    base: Index,
    generation: u64,
}

impl Segment {
    fn parse(path: &Path) -> Option<Segment> {
        let (base, generation) = parse_segment_name(path.file_name()?.to_str()?)?;
        Some(Segment {
            path: path.to_owned(),
            base,
            generation,
        })
    }
}

/// Whether `path` is one of the engine's temporary files of this kind, called `{name}-*`.
fn is_temporary_for(name: &str, path: &Path) -> bool {
    name_matches(&format!("{name}-*"), path)
}

/// Whether the file's name matches. In `pattern`, `*` stands for any characters.
fn name_matches(pattern: &str, path: &Path) -> bool {
    let (kind, name) = (None, pattern.to_owned());
    // Without a `kind`, the pattern ignores the operation, so `Sync` is arbitrary.
    Pattern { kind, name }.matches(OpKind::Sync, &path.to_string_lossy())
}

impl Fs for Buggy {
    fn free_space(&self, dir: &Path) -> Option<u64> {
        self.fs.free_space(dir)
    }
    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(self.wrap_file(self.fs.open(path)?, path))
    }
    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
        let dir = path.parent().unwrap_or(Path::new(""));
        match self.bug {
            FsBug::NoTemporary(name) if is_temporary_for(name, path) => {
                return self.fs.create_new(&path.with_file_name(name));
            }
            FsBug::Recycle if is_temporary_for("segment", path) => {
                if let Some(old) = self.pooled(dir)? {
                    self.fs.rename(&old, path)?;
                    return self.fs.open(path);
                }
            }
            _ => {}
        }
        Ok(self.wrap_file(self.fs.create_new(path)?, path))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        // With this bug, `create_new` has already given the file its final name.
        if matches!(self.bug, FsBug::NoTemporary(name) if is_temporary_for(name, from)) {
            return Ok(());
        }
        self.before_rename(to)?;
        self.fs.rename(from, to)?;
        self.follow_rename(from, to);
        if let FsBug::NoDirSyncAfter(name) | FsBug::Marker(name) = self.bug
            && name_matches(name, to)
        {
            self.renamed.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
    fn unlink(&self, path: &Path) -> io::Result<()> {
        match (self.bug, Segment::parse(path)) {
            (FsBug::Recycle, Some(old)) => {
                let name = format!("{POOL}{:016x}", old.generation);
                self.fs.rename(path, &path.with_file_name(name))
            }
            (FsBug::UnlinkByBase, Some(old)) => {
                let segments = self.segments_beside(path)?;
                for same in segments.iter().filter(|other| other.base == old.base) {
                    accept_missing(self.fs.unlink(&same.path))?;
                }
                Ok(())
            }
            _ => self.fs.unlink(path),
        }
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        // Recovery lists the directory, so bugs of recovery are planted here.
        match self.bug {
            // The marker's unlink in `sync_dir` is not synced, so this may delete a complete file.
            FsBug::Marker(name) if self.fs.open(&dir.join(MARKER)).is_ok() => {
                accept_missing(self.fs.unlink(&dir.join(name)))?;
                self.fs.unlink(&dir.join(MARKER))?;
            }
            FsBug::TemporaryCounts(name) => {
                let unfinished = |path: &PathBuf| is_temporary_for(name, path);
                let names = self.fs.list(dir)?;
                let found = names.iter().map(|found| dir.join(found)).find(unfinished);
                if let Some(found) = found {
                    self.fs.rename(&found, &dir.join(name))?;
                }
            }
            _ => {}
        }
        self.fs.list(dir)
    }
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.fs.create_dir(dir)
    }
    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.fs.remove_dir(dir)
    }
    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.fs.link(from, to)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let renamed = self.renamed.swap(false, Ordering::Relaxed);
        match self.bug {
            FsBug::NoDirSyncAfter(_) if renamed => Ok(()),
            FsBug::Marker(_) if renamed => {
                self.fs.sync_dir(dir)?;
                self.fs.unlink(&dir.join(MARKER))
            }
            _ => self.fs.sync_dir(dir),
        }
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        self.fs.lock(path)
    }
}

/// A file that has the bug while its name matches.
#[derive(Debug)]
struct BuggyFile {
    file: Box<dyn File>,
    name: Name,
    pattern: &'static str,
    bug: FsBug,
}

impl BuggyFile {
    fn has_bug(&self) -> bool {
        let name = self.name.lock().unwrap_or_else(PoisonError::into_inner);
        name_matches(self.pattern, &name)
    }
}

impl File for BuggyFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buf, offset)
    }
    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        if matches!(self.bug, FsBug::Rewrites(_)) && self.has_bug() {
            self.file.set_len(0)?;
        }
        self.file.write_at(buf, offset)
    }
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }
    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        self.file.allocate(offset, len)
    }
    fn sync(&self, mode: SyncMode) -> io::Result<()> {
        if matches!(self.bug, FsBug::NoSync(_)) && self.has_bug() {
            return Ok(());
        }
        self.file.sync(mode)
    }
}
