//! A random case: a short program on three files, a profile, and a check. Any step can be deleted,
//! so a case that fails is shrunk.

use std::collections::BTreeSet;
use std::fmt;

use afterimage_disk::disk::{Profile, SimFs};
use afterimage_disk::recording::{Detail, Op, Outline, Recording};
use afterimage_disk::rng::SimRng;

use super::naive::{self, SECOND_DISK, parent};
use super::program::Program;
use super::{Files, files};

pub type Names = [&'static str; 3];

pub const NAMES: Names = ["a", "b", "c"];
/// The search takes these for one kind of file: a sync that one lacks is tried for all of them.
pub const SERIES: Names = ["wal-2", "wal-1", "wal-3"];

/// Where the subdirectory is after each of its renames. `old` exists from the start.
const SUBDIRS: [&str; 3] = ["dir", "old/dir", "new"];

#[derive(Clone)]
pub struct Case {
    pub seed: u64,
    pub profile: Profile,
    /// The directory in which each file begins.
    homes: [Home; 3],
    /// The length of the first file, which exists from the start.
    initial_len: usize,
    /// Each with the index of its file.
    pub steps: Vec<(usize, Step)>,
    /// Which files the check reads.
    reads: [bool; 3],
    rejects_empty: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Home {
    Root,
    Subdir,
    SecondDisk,
}

#[derive(Debug, Clone)]
pub enum Step {
    Append(usize),
    /// A record in two writes.
    AppendTwice(usize),
    /// An append, of which `len` bytes from `offset` on are overwritten, as by a commit mark.
    AppendAndOverwrite {
        appended: usize,
        offset: usize,
        len: usize,
    },
    Overwrite(usize),
    Truncate,
    /// To the name of the next file on the same disk.
    Rename,
    Unlink,
    Sync,
    /// Of the file's directory.
    SyncDir,
    Ack,
    /// To these pages of a memory map, and then perhaps an `msync` of so many pages.
    Store(&'static [usize], Option<usize>),
    /// An append, a sync that fails, and perhaps another that succeeds.
    FailedSync {
        appended: usize,
        is_retried: bool,
    },
    /// Into the subdirectory, or out of it.
    Move,
    RenameSubdir,
}

impl Case {
    /// Each case has only some of the features, so that their steps meet in a short program.
    pub fn of(seed: u64) -> Case {
        let mut rng = SimRng::new(seed, "program");
        let [has_maps, has_disk, has_dirs, has_failures] = [3, 3, 2, 4].map(|n| rng.below(n) == 0);
        let mut homes = [Home::Root; 3];
        if has_dirs {
            homes[rng.below(3) as usize] = Home::Subdir;
        }
        if has_disk {
            homes[rng.below(3) as usize] = Home::SecondDisk;
        }
        let count = 3 + rng.below(5) as usize;
        let mut steps = Vec::new();
        while steps.len() < count {
            let (file, len) = (rng.below(3) as usize, *rng.pick(&[10, 10, 600, 5_000]));
            let step = match rng.below(28) {
                0..=2 => Step::Append(len),
                3 | 4 => Step::Overwrite(len),
                5 => Step::Truncate,
                6 => Step::Rename,
                7 => Step::Unlink,
                8 => Step::Sync,
                9 => Step::SyncDir,
                10 | 11 => Step::Ack,
                12 => Step::AppendTwice(len),
                13 | 14 => {
                    let (offset, part) = *rng.pick(&[(0, 1), (len / 3, len / 3), (len / 2, len)]);
                    Step::AppendAndOverwrite {
                        appended: len,
                        offset,
                        len: part,
                    }
                }
                15..=18 if has_maps => Step::Store(
                    rng.pick::<&[usize]>(&[&[0], &[1], &[0, 1], &[1, 0], &[1, 2, 0]]),
                    *rng.pick(&[None, None, Some(1), Some(3)]),
                ),
                19..=21 if has_failures => Step::FailedSync {
                    appended: len,
                    is_retried: rng.below(2) == 0,
                },
                22..=24 if has_dirs => Step::Move,
                25 | 26 if has_dirs => Step::RenameSubdir,
                27 if has_dirs => Step::SyncDir,
                _ => continue,
            };
            steps.push((file, step));
        }
        // The default and the one without any order come twice.
        let profiles = [
            &Profile::ALL[..],
            &[Profile::EXT4_ORDERED, Profile::POSIX_WORST],
        ]
        .concat();
        let read = 1 + rng.below(7);
        Case {
            seed,
            profile: profiles[(seed % profiles.len() as u64) as usize],
            homes,
            initial_len: if has_maps { 9_000 } else { 600 },
            steps,
            reads: [0, 1, 2].map(|file| read >> file & 1 == 1),
            rejects_empty: rng.below(4) == 0,
        }
    }

    /// `with_log`: the program also appends to the file `log`, which the check does not read.
    pub fn recording(&self, names: Names, with_log: bool) -> Recording {
        let mut writer = Writer {
            program: Program::default(),
            names,
            homes: self.homes,
            subdir: (self.homes[0] == Home::Subdir).then_some(0),
        };
        writer.program.existing_dir("old");
        if writer.subdir.is_some() {
            writer.program.existing_dir(SUBDIRS[0]);
        }
        if self.homes.contains(&Home::SecondDisk) {
            let path = SECOND_DISK.to_owned();
            writer.program.existing_dir(SECOND_DISK);
            writer.program.details.push(Detail::Disk { at: 0, path });
        }
        let first = writer.path(0);
        writer.program.existing(&first, self.initial_len);
        writer.program.existing("log", 10);
        for (index, (file, step)) in self.steps.iter().enumerate() {
            let byte = b'a' + index as u8;
            writer.step(*file, step, byte);
            // A call between two stores would reveal their order, which is not irrelevant.
            let is_between_stores = matches!(
                self.steps[index..],
                [(_, Step::Store(_, None)), (_, Step::Store(..)), ..]
            );
            if with_log && byte.is_multiple_of(2) && !is_between_stores {
                writer.program.append("log", byte, 10);
            }
        }
        let mut program = writer.program;
        program.ack();
        program.recording.auto_da_alloc =
            !program.details.is_empty() || !self.seed.is_multiple_of(4);
        program.recording.details = program.details;
        program.recording
    }

    /// A check that reads some of the three files, in whichever directories they are. Each must be
    /// as it was at the last acknowledgement or later. Some checks also reject a version that the
    /// program writes.
    pub fn check(&self, names: Names) -> impl Fn(&SimFs, usize) -> bool + Sync {
        let named = |disk: &SimFs, name: &str| -> Files {
            let mut files = files(disk);
            files.retain(|path, _| path.rsplit('/').next() == Some(name));
            files
        };
        let moments = naive::moments(&self.recording(names, false), Profile::POSIX_WORST);
        let read = (0..3).filter(|file| self.reads[*file]).map(|file| {
            let versions = moments.iter();
            let versions = versions.map(|moment| (named(&moment.disk, names[file]), moment.acks));
            (names[file], Vec::from_iter(versions))
        });
        let read = Vec::from_iter(read);
        move |disk, acks| {
            read.iter().all(|(name, versions)| {
                let found = named(disk, name);
                let is_rejected = self.rejects_empty && found.values().any(|(len, _)| *len == 0);
                let mut later = versions.iter().filter(|(_, then)| *then >= acks);
                !is_rejected && later.any(|(version, _)| *version == found)
            })
        }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let read = Vec::from_iter(
            (0..3)
                .filter(|file| self.reads[*file])
                .map(|file| NAMES[file]),
        );
        let strict = if self.rejects_empty {
            " and rejects empty files"
        } else {
            ""
        };
        write!(f, "on {}, the check reads {read:?}{strict}:", self.profile)?;
        let recording = self.recording(NAMES, false);
        let (outline, kinds) = (Outline::of(&recording), recording.kinds());
        for (at, event) in recording.events.iter().enumerate() {
            let (kind, path) = (kinds[at], &outline.steps[at].path);
            match &event.op {
                Op::Write {
                    offset, data, by, ..
                } => write!(f, " {at} write {path} {offset}+{} {by:?};", data.len()),
                Op::Rename { from, to } => write!(f, " {at} rename {from} {to};"),
                Op::SetLen { len, .. } => write!(f, " {at} truncate {path} {len};"),
                Op::SyncFailed { .. } => write!(f, " {at} failed fsync {path};"),
                _ => write!(f, " {at} {kind} {path};"),
            }?;
        }
        Ok(())
    }
}

/// Turns steps into operations.
struct Writer {
    program: Program,
    names: Names,
    homes: [Home; 3],
    /// An index into `SUBDIRS`, once the subdirectory exists.
    subdir: Option<usize>,
}

impl Writer {
    /// The directory, which is created if need be.
    fn dir(&mut self, home: Home) -> &'static str {
        match home {
            Home::Root => "",
            Home::SecondDisk => SECOND_DISK,
            Home::Subdir => {
                let index = self.subdir.get_or_insert_with(|| {
                    self.program.mkdir(SUBDIRS[0]);
                    0
                });
                SUBDIRS[*index]
            }
        }
    }

    fn path(&mut self, file: usize) -> String {
        match self.dir(self.homes[file]) {
            "" => self.names[file].to_owned(),
            dir => format!("{dir}/{}", self.names[file]),
        }
    }

    fn step(&mut self, file: usize, step: &Step, byte: u8) {
        match step {
            Step::Ack => {
                self.program.ack();
                return;
            }
            Step::RenameSubdir => {
                let from = self.dir(Home::Subdir);
                self.subdir = self.subdir.map(|index| (index + 1) % SUBDIRS.len());
                let to = self.dir(Home::Subdir);
                self.program.rename_dir(from, to);
                return;
            }
            _ => (),
        }
        let (path, home) = (&self.path(file), self.homes[file]);
        let program = &mut self.program;
        match *step {
            Step::Append(len) => program.append(path, byte, len),
            Step::AppendTwice(len) => program.append(path, byte, 2_500).append(path, byte, len),
            Step::AppendAndOverwrite {
                appended,
                offset,
                len,
            } => program
                .append(path, byte, appended)
                .overwrite_end(path, appended - offset, len),
            Step::Overwrite(len) => program.write(path, 0, byte, len),
            Step::Truncate => program.truncate(path),
            Step::Unlink => program.unlink(path),
            Step::Sync => program.sync(path),
            Step::SyncDir => program.sync_dir(parent(path)),
            Step::Store(pages, None) => program.store(path, pages, byte),
            Step::Store(pages, Some(end)) => program.store(path, pages, byte).msync(path, 0..end),
            Step::FailedSync {
                appended,
                is_retried,
            } => {
                program.append(path, byte, appended).failed_sync(path);
                if is_retried {
                    program.sync(path)
                } else {
                    program
                }
            }
            // The second disk has one file, and nothing moves between disks.
            Step::Rename | Step::Move if home == Home::SecondDisk => {
                let temporary = format!("{SECOND_DISK}/tmp");
                program
                    .append(&temporary, byte, 10)
                    .rename(&temporary, path)
            }
            Step::Rename => {
                let mut others = [1, 2].map(|next| (file + next) % 3).into_iter();
                let other = others.find(|other| self.homes[*other] != Home::SecondDisk);
                let to = self.path(other.unwrap());
                self.program.rename(path, &to)
            }
            Step::Move => {
                let is_in_root = home == Home::Root;
                self.homes[file] = if is_in_root { Home::Subdir } else { Home::Root };
                let to = self.path(file);
                self.program.rename(path, &to)
            }
            Step::Ack | Step::RenameSubdir => unreachable!("these have no file"),
        };
    }
}

pub const FEATURES: [&str; 10] = [
    "pages written back together",
    "msync",
    "unsynced changes on both disks",
    "mkdir",
    "a rename across directories",
    "a rename of a directory with files",
    "a failed sync",
    "a sync after a failed one",
    "an overwrite within an unsynced append",
    "a rename within a directory",
];

/// Which of [`FEATURES`] a recording has. This looks at its events, not at the steps.
pub fn features(recording: &Recording) -> BTreeSet<&'static str> {
    let moments = naive::moments(recording, Profile::POSIX_WORST);
    let (outline, kinds) = (Outline::of(recording), recording.kinds());
    let mut features = BTreeSet::new();
    for (at, event) in recording.events.iter().enumerate() {
        let (op, before) = (&event.op, files(&moments[at].disk));
        let previous = &recording.events[at.saturating_sub(1)].op;
        let moved = match op {
            Op::Rename { from, to } if before.contains_key(from) => {
                Some(parent(from) != parent(to))
            }
            _ => None,
        };
        let is_same_file = at > 0 && previous.file() == op.file();
        let is_call = |op: &Op| matches!(op, Op::Write { .. }) && op.page().is_none();
        let has = [
            recording.written_back_with(at).len() > 1,
            kinds[at] == "range sync",
            moments[at].has_changes_on_both_disks(),
            matches!(op, Op::CreateDir { .. }),
            moved == Some(true),
            matches!(op, Op::Rename { from, .. } if before.keys().any(|path| parent(path) == from)),
            matches!(op, Op::SyncFailed { .. }),
            is_same_file && matches!((previous, op), (Op::SyncFailed { .. }, Op::Sync { .. })),
            is_same_file
                && is_call(op)
                && outline.steps[at].in_place
                && !outline.steps[at - 1].in_place
                && matches!(
                    (previous, op),
                    (Op::Write { offset: start, .. }, Op::Write { offset, .. }) if offset > start
                ),
            moved == Some(false),
        ];
        let present = FEATURES.into_iter().zip(has).filter(|(_, has)| *has);
        features.extend(present.map(|(feature, _)| feature));
    }
    features
}
