//! The *temporary files* of a program: the entries that it creates outside of the tested directory, and
//! removes again. They hold no data, but a kill leaves them, and a lock among them can stop the next run.
//!
//! No rule tells a lock from a scratch file. So the recording notes when each of them existed, and some
//! runs after a kill find them. A file with a random name then makes no difference.

#![allow(clippy::disallowed_methods)] // Real programs, real files.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fmt::Display;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use afterimage_disk::explain::Remedy;
use afterimage_disk::recording::role;
use afterimage_syscalls::changes::Change;
use rustix::fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, mknodat, utimensat};
use serde::{Deserialize, Serialize};

use crate::capture::node::now;
use crate::capture::notes::Note;
use crate::omission::Omission;
use crate::originals::named;
use crate::recording::{Op, Recording};
use crate::sandbox::Sandbox;
use crate::scratch::access::is_root;
use crate::scratch::remove_entry;
use crate::tmpdir;

/// A lock names its holder in no more bytes than this.
const LOCK_LEN_MAX: u64 = 256;
/// The recording keeps the bytes of no longer file.
const KEPT_LEN_MAX: u64 = 4096;
/// The same for the first file of each [`role`], and for a name that is used again. The next run may meet those.
const FIRST_KEPT_LEN_MAX: u64 = 256 << 10;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TempFile {
    path: PathBuf,
    /// The rest of the path, if it is below the recorded run's `$TMPDIR`.
    in_tmpdir: Option<PathBuf>,
    /// With the file's type.
    mode: u32,
    uid: u32,
    gid: u32,
    /// The bytes of a file, or the target of a link. `None` for a file that is too large.
    content: Option<Vec<u8>>,
    /// For a name that seems to vary, if the bytes of a file with a like name are unknown: a next run has removed the
    /// file, so it does know the name.
    #[serde(skip)]
    is_met: Option<Arc<AtomicBool>>,
}

/// The entry is there after each of the events `from..to`, counted from 0.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Lifetime {
    from: usize,
    to: usize,
}

/// What a note of the recording holds.
#[derive(Serialize, Deserialize)]
struct History {
    #[serde(flatten)]
    file: TempFile,
    lifetimes: Vec<Lifetime>,
}

#[derive(Clone, Copy)]
struct Creation {
    /// The number of events before it.
    at: usize,
    /// False for a file that is renamed or linked into place.
    begins_empty: bool,
}

/// Follows the recorded run's changes outside of its directory.
pub(crate) struct Tracker {
    /// The number of events so far.
    events: Arc<AtomicUsize>,
    /// Without symbolic links.
    tmpdir: Option<PathBuf>,
    /// The latest creation of each path.
    created: BTreeMap<PathBuf, Creation>,
    removed: BTreeMap<PathBuf, History>,
    /// The roles for which a file has had the larger limit, [`FIRST_KEPT_LEN_MAX`].
    roles: BTreeSet<String>,
}

impl Tracker {
    pub fn new(events: Arc<AtomicUsize>, tmpdir: &Path) -> Self {
        Tracker {
            events,
            tmpdir: tmpdir.canonicalize().ok(),
            created: BTreeMap::new(),
            removed: BTreeMap::new(),
            roles: BTreeSet::new(),
        }
    }

    /// A call is about to make this change. `status`: what is at the path now.
    pub fn note(&mut self, path: &Path, change: Change, status: Option<&Metadata>) {
        let events = self.events.load(Ordering::Relaxed);
        match (change, status) {
            (Change::Write | Change::Create | Change::Replace, None) => {
                let begins_empty = change != Change::Replace;
                let creation = Creation {
                    at: events,
                    begins_empty,
                };
                self.created.insert(path.to_owned(), creation);
            }
            (Change::Remove, Some(status)) => {
                // A file may have come with a directory that was renamed into place.
                let creation = path.ancestors().find_map(|above| self.created.get(above));
                if let Some(&creation) = creation.filter(|creation| creation.at < events) {
                    self.note_removal(path, status, creation, events);
                }
            }
            _ => (),
        }
    }

    /// Notes the file only for a time at which its contents are known. Any other state would be one that
    /// no kill leaves, and could fail a correct program.
    fn note_removal(&mut self, path: &Path, status: &Metadata, creation: Creation, to: usize) {
        let tmpdir = self.tmpdir.as_ref();
        let in_tmpdir = tmpdir.and_then(|dir| path.strip_prefix(dir).ok());
        let until = |to| Some(Lifetime { from: to - 1, to });
        let lasting = lasting_content(path, status);
        // Each process that takes a lock writes another ID.
        let is_lock_file = lasting.is_some();
        let (content, lifetime) = if let Some(content) = lasting {
            (
                Some(content.into_bytes()),
                Some(Lifetime {
                    from: creation.at,
                    to,
                }),
            )
        } else if let Some(bytes) = self.kept_bytes(path, status) {
            (Some(bytes), until(to))
        } else {
            (
                None,
                until(creation.at.max(1)).filter(|_| creation.begins_empty),
            )
        };
        let file = TempFile {
            path: path.to_owned(),
            in_tmpdir: in_tmpdir.map(Path::to_owned),
            mode: status.mode(),
            uid: status.uid(),
            gid: status.gid(),
            content,
            is_met: None,
        };
        let earlier = self.removed.remove(path);
        let earlier =
            earlier.filter(|history| history.file.content == file.content || is_lock_file);
        let mut lifetimes = earlier.map_or_default(|history| history.lifetimes);
        lifetimes.extend(lifetime);
        (self.removed).insert(path.to_owned(), History { file, lifetimes });
    }

    fn kept_bytes(&mut self, path: &Path, status: &Metadata) -> Option<Vec<u8>> {
        let is_first = self.roles.insert(role(&path.to_string_lossy()));
        let len_max = if is_first || self.removed.contains_key(path) {
            FIRST_KEPT_LEN_MAX
        } else {
            KEPT_LEN_MAX
        };
        (status.len() <= len_max).then(|| fs::read(path).ok())?
    }

    /// A path that is not UTF-8 has none.
    pub fn notes(&self) -> impl Iterator<Item = String> {
        let histories = self.removed.values().flat_map(serde_json::to_string);
        histories.map(|history| format!("{}{history}", Note::TempFile))
    }
}

/// `None` for a file with bytes that is no lock: those may have changed during its life.
fn lasting_content(path: &Path, status: &Metadata) -> Option<String> {
    if status.is_symlink() {
        return path.read_link().ok()?.into_os_string().into_string().ok();
    }
    if !status.is_file() || status.len() == 0 {
        return Some(String::new());
    }
    if status.len() > LOCK_LEN_MAX {
        return None;
    }
    let content = fs::read_to_string(path).ok()?;
    let is_process_id = content.trim().parse::<u32>().is_ok();
    // A lock may be a directory, with its holder in a file.
    let mut names = path.iter().rev().take(2);
    (is_process_id || names.any(|name| is_lock(&name.to_string_lossy()))).then_some(content)
}

pub(crate) fn is_lock(name: &str) -> bool {
    Remedy::for_lock(name).is_some()
}

/// A kill that leaves temporary files.
#[derive(Clone)]
pub(crate) struct Kill {
    /// The number of events before it.
    pub at: usize,
    /// Each follows its directory. Those of a [`tmpdir`] on the recorded disk are not among them.
    pub files: Vec<TempFile>,
    /// The names of both kinds, for a report.
    pub names: Vec<String>,
}

impl Kill {
    pub fn leaves_lock(&self) -> bool {
        self.names.iter().any(|name| is_lock(name))
    }

    /// The gap if a run beside these files has shown that a name of [`Omission::UnknownTempFiles`] is fixed.
    pub fn gap(&self) -> Option<Omission> {
        let is_met = |file: &&TempFile| {
            (file.is_met.as_ref()).is_some_and(|is_met| is_met.load(Ordering::Relaxed))
        };
        let names = Vec::from_iter(self.files.iter().filter(is_met).map(TempFile::name));
        (!names.is_empty()).then(|| Omission::UnknownFixedTempFiles(named(names.iter())))
    }
}

/// Tells a crash from the others of its recording.
pub(crate) fn key(crash: &impl Display, kill: Option<&Kill>) -> String {
    format!("{crash}{}", kill.map_or("", |_| " temp"))
}

/// One temporary file, in or outside of the recording's own disk.
struct Candidate {
    name: String,
    file: Option<TempFile>,
    lifetimes: Vec<Lifetime>,
}

/// The temporary files that no kill can leave as they were: the fixed names, and the roles of those that seem to vary.
fn unknown_names(all: &[Candidate]) -> [BTreeSet<String>; 2] {
    let (mut fixed, mut varying) = (BTreeSet::new(), BTreeSet::new());
    for Candidate {
        name,
        file,
        lifetimes,
    } in all
    {
        if lifetimes.is_empty() || file.as_ref().is_some_and(|file| file.content.is_none()) {
            let role = role(name);
            // Only a file that is put back can show whether the next run has its name.
            if lifetimes.len() != 1 || role == *name {
                fixed.insert(name.clone());
            } else {
                varying.insert(role);
            }
        }
    }
    [fixed, varying]
}

/// The gaps of those files.
pub(crate) fn unknown_files(recording: &Recording) -> impl Iterator<Item = Omission> + use<> {
    let [fixed, varying] = unknown_names(&candidates(recording));
    let listed = |names: BTreeSet<String>| (!names.is_empty()).then(|| named(names.iter()));
    let fixed = listed(fixed).map(Omission::UnknownFixedTempFiles);
    (fixed.into_iter()).chain(listed(varying).map(Omission::UnknownTempFiles))
}

/// A few kills that together leave a temporary file of each [`role`], the likely locks first.
pub(crate) fn kills(recording: &Recording) -> Vec<Kill> {
    let mut all = candidates(recording);
    let [_, varying] = unknown_names(&all);
    for file in all.iter_mut().flat_map(|candidate| &mut candidate.file) {
        file.is_met = varying.contains(&role(&file.name())).then(Arc::default);
    }
    all.retain(|candidate| !candidate.lifetimes.is_empty());
    let is_left = |candidate: &Candidate, event: usize| {
        let mut lifetimes = candidate.lifetimes.iter();
        lifetimes.any(|life| (life.from..life.to).contains(&event))
    };
    let mut wanted = Vec::from_iter(&all);
    // A name that is used again is not random.
    wanted.sort_by_cached_key(|candidate| {
        let lifetimes = &candidate.lifetimes;
        let events: usize = lifetimes.iter().map(|life| life.to - life.from).sum();
        Reverse((is_lock(&candidate.name), lifetimes.len() > 1, events))
    });
    let mut roles = BTreeSet::new();
    wanted.retain(|candidate| roles.insert(role(&candidate.name)));
    let lines = |life: &Lifetime| {
        (life.from..life.to).filter(|event| recording.events[*event].op.is_print())
    };
    let mut kills = Vec::new();
    while let Some(Candidate { lifetimes, .. }) = wanted.first() {
        // At the first time there may be no data to lose yet, and at the last nothing left to save.
        let (first, last) = (&lifetimes[0], &lifetimes[lifetimes.len() - 1]);
        let events = BTreeSet::from([
            lines(first).next().unwrap_or(first.from),
            lines(last).next_back().unwrap_or(last.from),
        ]);
        for event in events {
            wanted.retain(|candidate| !is_left(candidate, event));
            let left = all.iter().filter(|candidate| is_left(candidate, event));
            kills.push(Kill {
                at: event + 1,
                files: Vec::from_iter(left.clone().filter_map(|left| left.file.clone())),
                names: Vec::from_iter(left.map(|left| left.name.clone())),
            });
        }
    }
    kills
}

/// All lifetimes are within the recording.
fn candidates(recording: &Recording) -> Vec<Candidate> {
    let prefix = Note::TempFile.to_string();
    let notes = recording.notes.keys();
    let notes = notes.filter_map(|note| note.strip_prefix(&prefix));
    let mut histories = Vec::from_iter(notes.flat_map(serde_json::from_str::<History>));
    histories.sort_by(|a, b| a.file.path.cmp(&b.file.path));
    let outside = histories
        .into_iter()
        .map(|History { file, lifetimes }| Candidate {
            name: file.name(),
            file: Some(file),
            lifetimes,
        });
    // An entry on the recorded disk is certainly there just before its removal.
    let mut recorded: BTreeMap<&str, Vec<Lifetime>> = BTreeMap::new();
    for (to, event) in recording.events.iter().enumerate().skip(1) {
        if let Op::Unlink { path } | Op::RemoveDir { path } | Op::Rename { from: path, .. } =
            &event.op
            && tmpdir::contains(path)
        {
            let lifetimes = recorded.entry(path).or_default();
            lifetimes.push(Lifetime { from: to - 1, to });
        }
    }
    let recorded = recorded.into_iter().map(|(path, lifetimes)| Candidate {
        name: path.replacen(tmpdir::NAME, "$TMPDIR", 1),
        file: None,
        lifetimes,
    });
    let mut all = Vec::from_iter(outside.chain(recorded));
    for Candidate { lifetimes, .. } in &mut all {
        lifetimes.retain(|life| life.from < life.to && life.to <= recording.events.len());
    }
    all
}

/// Temporary files that were put back for one run. They are removed when this is dropped.
pub(crate) struct Restored<'a> {
    sandbox: Option<&'a Sandbox>,
    /// The new entries whose directory was there before.
    roots: Vec<PathBuf>,
    /// The paths that have a [`TempFile::is_met`].
    watched: Vec<(PathBuf, Arc<AtomicBool>)>,
}

impl<'a> Restored<'a> {
    /// A program may have used `$TMPDIR` or a fixed path, so a file goes to both. It is left out where
    /// something exists already, or where the run may create nothing: the run would find it so too.
    pub fn new(
        files: &[TempFile],
        age: Duration,
        sandbox: Option<&'a Sandbox>,
    ) -> io::Result<Self> {
        let tmpdir = sandbox.map_or_else(std::env::temp_dir, |sandbox| sandbox.tmpdir().into());
        let mut restored = Restored {
            sandbox,
            roots: Vec::new(),
            watched: Vec::new(),
        };
        let mut created = Vec::new();
        for file in files {
            let in_tmpdir = file.in_tmpdir.as_ref();
            let in_tmpdir = in_tmpdir.map(|rest| tmpdir.canonicalize().map(|dir| dir.join(rest)));
            for path in in_tmpdir.transpose()?.iter().chain([&file.path]) {
                if restored.claim(path) {
                    file.create(path)?;
                    created.push(path.clone());
                    (restored.watched).extend(file.is_met.clone().map(|it| (path.clone(), it)));
                }
            }
        }
        // Afterwards, because a new entry changes the time of its directory.
        let time = (now() - age).duration_since(UNIX_EPOCH).unwrap_or_default();
        let time = Timespec::try_from(time).map_err(io::Error::other)?;
        let times = Timestamps {
            last_access: time,
            last_modification: time,
        };
        for path in created {
            utimensat(CWD, &path, &times, AtFlags::SYMLINK_NOFOLLOW)?;
        }
        Ok(restored)
    }

    /// Whether the path is free, and may be created together with its missing directories.
    fn claim(&mut self, path: &Path) -> bool {
        let is_missing = |above: &&Path| above.symlink_metadata().is_err();
        let Some(root) = path.ancestors().take_while(is_missing).last() else {
            return false;
        };
        let is_real_dir = |dir: &Path| {
            dir.is_dir()
                && dir.canonicalize().is_ok_and(|real| real == dir)
                && rustix::fs::access(dir, rustix::fs::Access::WRITE_OK).is_ok()
        };
        let goes_up = path.iter().any(|name| name == "..");
        let may_create = || self.sandbox.is_none_or(|sandbox| sandbox.permits_new(root));
        if goes_up || !root.parent().is_some_and(is_real_dir) || !may_create() {
            return false;
        }
        if !self.roots.iter().any(|known| root.starts_with(known)) {
            self.roots.push(root.to_owned());
        }
        true
    }
}

impl Drop for Restored<'_> {
    fn drop(&mut self) {
        for (path, is_met) in &self.watched {
            is_met.fetch_or(path.symlink_metadata().is_err(), Ordering::Relaxed);
        }
        for root in &self.roots {
            // The run has removed most of them.
            let _ = remove_entry(root);
            if let Some(sandbox) = self.sandbox {
                sandbox.disown(root);
            }
        }
    }
}

impl TempFile {
    fn name(&self) -> String {
        match &self.in_tmpdir {
            Some(rest) => format!("$TMPDIR/{}", rest.display()),
            None => self.path.display().to_string(),
        }
    }

    fn create(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path.parent().unwrap_or(path))?;
        let kind = FileType::from_raw_mode(self.mode);
        let content = self.content.as_deref().unwrap_or_default();
        match kind {
            FileType::Directory => fs::create_dir(path)?,
            FileType::Symlink => symlink(OsStr::from_bytes(content), path)?,
            FileType::Fifo | FileType::Socket => mknodat(CWD, path, kind, Mode::RUSR, 0)?,
            _ => io::Write::write_all(&mut fs::File::create_new(path)?, content)?,
        }
        if is_root() {
            lchown(path, Some(self.uid), Some(self.gid))?;
        }
        if kind != FileType::Symlink {
            fs::set_permissions(path, Permissions::from_mode(self.mode & 0o777))?;
        }
        Ok(())
    }
}
