//! Divides a recorded directory into several disks (`--disk`), and says which one each event is on.
//!
//! The program ran on one filesystem, which let it move files anywhere. On real disks such a call
//! fails, and the program would have gone another way. So such a recording is refused.

use std::collections::BTreeMap;
use std::io;
use std::path::{Component, Path};

use super::{Detail, FileId, Node, Op, Recording};
use crate::disk::Volume;

/// The search does the work of a crash point once more for each disk.
const DISKS_MAX: usize = 64;

/// Why a recording can't have these disks.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DiskError(String);

impl From<DiskError> for io::Error {
    fn from(error: DiskError) -> Self {
        io::Error::new(io::ErrorKind::InvalidInput, error)
    }
}

/// The directories of a recording that are disks of their own. All else is on one more disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Disks {
    /// Sorted, so that a directory comes before those in it.
    paths: Vec<String>,
}

impl Disks {
    /// The paths are relative to the recorded directory. Their order does not matter.
    pub fn new(paths: impl IntoIterator<Item = impl AsRef<Path>>) -> Result<Disks, DiskError> {
        let paths = paths.into_iter().map(|path| normalized(path.as_ref()));
        let mut paths: Vec<String> = paths.collect::<Result<_, _>>()?;
        paths.sort();
        paths.dedup();
        if paths.len() > DISKS_MAX {
            return Err(DiskError(format!("more than {DISKS_MAX} disks")));
        }
        Ok(Disks { paths })
    }

    pub fn paths(&self) -> &[String] {
        &self.paths
    }

    /// Whether everything is on one disk.
    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// The form in which a recording stores them.
    pub fn details(&self) -> impl Iterator<Item = Detail> {
        let paths = self.paths.clone().into_iter();
        paths.map(|path| Detail::Disk { at: 0, path })
    }

    pub(super) fn of_path(&self, path: &str) -> Volume {
        let innermost = self.paths.iter().rposition(|disk| is_within(path, disk));
        innermost.map_or(0, |index| index as Volume + 1)
    }

    /// The disk of each event. `None` for an acknowledgement, and for a `sync` of all disks. Empty
    /// if there is only one disk.
    pub(crate) fn of_events(&self, of: &Recording) -> Result<Vec<Option<Volume>>, DiskError> {
        if self.is_empty() {
            return Ok(Vec::new());
        }
        let mut files = self.of_initial_files(of)?;
        let places = of.details.iter().filter_map(|detail| match detail {
            Detail::Within { at, path } => Some((*at, path.clone())),
            _ => None,
        });
        let places: BTreeMap<usize, Option<String>> = places.collect();
        let events = (1..).zip(&of.events).zip(of.numbers());
        let disks = events.map(|((at, event), number)| {
            let disk = self.of_op(&event.op, places.get(&at), &mut files);
            disk.map_err(|why| DiskError(format!("operation {} {why}", number.unwrap_or(0))))
        });
        disks.collect()
    }

    fn of_initial_files(&self, of: &Recording) -> Result<BTreeMap<FileId, Volume>, DiskError> {
        let node_at = |path: &str| of.before.iter().find(|old| old.path == path);
        for disk in &self.paths {
            if node_at(disk).is_some_and(|old| old.node != Node::Dir) {
                return Err(DiskError(format!("the disk {disk:?} is not a directory")));
            }
            if let Some((parent, _)) = disk.rsplit_once('/')
                && node_at(parent).is_none_or(|old| old.node != Node::Dir)
            {
                return Err(DiskError(format!(
                    "the disk {disk:?} needs the directory {parent:?} before the program starts: \
                     create it in the setup"
                )));
            }
        }
        let mut files = BTreeMap::new();
        for old in &of.before {
            let disk = self.of_path(&old.path);
            if let Node::File { file, .. } = old.node
                && *files.entry(file).or_insert(disk) != disk
            {
                let path = &old.path;
                return Err(DiskError(format!(
                    "{path:?} is a hard link to a file on another disk"
                )));
            }
        }
        Ok(files)
    }

    /// `place`: the operation's [`Detail::Within`]. The error continues "operation N".
    fn of_op(
        &self,
        op: &Op,
        place: Option<&Option<String>>,
        files: &mut BTreeMap<FileId, Volume>,
    ) -> Result<Option<Volume>, String> {
        const CROSSES: &str = "on real disks that fails with EXDEV";
        let place = || match place {
            Some(path) => Ok(path.as_deref().map(|path| self.of_path(path))),
            None => Err(format!(
                "({}) was recorded without the directory that it applies to, so its disk is unknown",
                op.kind()
            )),
        };
        let disk = match op {
            Op::Print { .. } => return Ok(None),
            Op::SyncAll => return place(),
            Op::CreateUnnamed { file, .. } => *files.entry(*file).or_insert(place()?.unwrap_or(0)),
            Op::CreateDir { path, .. } | Op::SyncDir { path } | Op::Mode { path, .. } => {
                self.of_path(path)
            }
            Op::Create { path, file, .. } => *files.entry(*file).or_insert(self.of_entry(path)?),
            Op::Symlink { path, .. }
            | Op::Fifo { path, .. }
            | Op::Socket { path, .. }
            | Op::Unlink { path }
            | Op::RemoveDir { path } => self.of_entry(path)?,
            Op::Link { file, path } => match self.of_entry(path)? {
                disk if files.get(file).is_none_or(|of_file| *of_file == disk) => disk,
                _ => {
                    return Err(format!(
                        "links {path:?} to a file on another disk; {CROSSES}"
                    ));
                }
            },
            Op::Rename { from, to } | Op::Exchange { a: from, b: to } => {
                let disk = self.of_entry(from)?;
                if self.of_entry(to)? != disk {
                    return Err(format!(
                        "renames {from:?} to {to:?} on another disk; {CROSSES}"
                    ));
                }
                disk
            }
            Op::Write { file, .. }
            | Op::SetLen { file, .. }
            | Op::Allocate { file, .. }
            | Op::Sync { file, .. }
            | Op::SyncFailed { file }
            | Op::SyncRange { file, .. } => return Ok(files.get(file).copied()),
        };
        Ok(Some(disk))
    }

    /// The disk of a directory entry that is changed, other than by `mkdir`.
    fn of_entry(&self, path: &str) -> Result<Volume, String> {
        match self.paths.iter().find(|disk| is_within(disk, path)) {
            None => Ok(self.of_path(path)),
            Some(disk) => Err(format!(
                "changes the entry {path:?}, but the disk {disk:?} must be a directory that stays \
                 in its place"
            )),
        }
    }
}

/// Whether `path` is `dir` or is below it.
fn is_within(path: &str, dir: &str) -> bool {
    let rest = path.strip_prefix(dir);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn normalized(path: &Path) -> Result<String, DiskError> {
    let parts = path.components().filter(|part| *part != Component::CurDir);
    let names = parts.map(|part| match part {
        Component::Normal(name) => name.to_str(),
        _ => None,
    });
    match names.collect::<Option<Vec<&str>>>() {
        Some(names) if !names.is_empty() => Ok(names.join("/")),
        _ => Err(DiskError(format!(
            "the disk {path:?} must be a relative path to a directory inside the recorded one"
        ))),
    }
}

impl Recording {
    /// The directories that are disks of their own.
    pub fn disks(&self) -> Disks {
        let initial = self.details_until(0).iter();
        let paths = initial.filter_map(|detail| match detail {
            Detail::Disk { path, .. } => Some(path.clone()),
            _ => None,
        });
        Disks {
            paths: paths.collect(),
        }
    }

    /// Replaces the disks. Crash IDs from before then mean other states.
    ///
    /// # Errors
    ///
    /// If a disk's directory never exists, or the program did what separate disks do not permit.
    pub fn set_disks(&mut self, disks: &Disks) -> Result<(), DiskError> {
        if *disks == self.disks() {
            return Ok(());
        }
        for disk in &disks.paths {
            let creates = |op: &Op| matches!(op, Op::CreateDir { path, .. } if path == disk);
            if !self.before.iter().any(|old| old.path == *disk)
                && !self.events.iter().any(|event| creates(&event.op))
            {
                return Err(DiskError(format!(
                    "the disk {disk:?} does not exist: neither the setup nor the program created \
                     such a directory"
                )));
            }
        }
        disks.of_events(self)?;
        self.details
            .retain(|detail| !matches!(detail, Detail::Disk { .. }));
        self.details.splice(..0, disks.details());
        self.auto_da_alloc = true;
        Ok(())
    }

    /// What a report says about the disks.
    pub fn notes_on_disks(&self) -> Vec<String> {
        let disks = self.disks();
        let used = disks.of_events(self).unwrap_or_default();
        let unused = (1..).zip(&disks.paths);
        let unused = unused.filter(|(disk, _)| !used.contains(&Some(*disk)));
        let unused = unused.map(|(_, path)| format!("the program never used the disk {path:?}"));
        let paths = Vec::from_iter(disks.paths.iter().map(|path| format!("{path:?}"))).join(", ");
        let all = format!("separate disks, which lose power all at once and each alone: {paths}");
        let all = (!disks.is_empty()).then_some(all);
        all.into_iter().chain(unused).collect()
    }
}
