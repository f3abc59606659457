//! Checks that nobody has to write: a crash state is compared with what the program itself left
//! when it ran without a crash. `observe` and `old_or_new` are the two ways to compare.

use std::ffi::OsString;
use std::fmt;
use std::io;
use std::sync::Arc;

use afterimage_disk::disk::{Profile, SimFs};

use super::Isolation;
use super::observe::{Lines, Observer};
use super::old_or_new::OldOrNew;
use crate::originals::{CACHES, is_in_cache};
use crate::recording::{Player, Recording, prepare};
use crate::sandbox::SandboxOptions;

/// How crash states are checked, beyond what [`Explore`](crate::SearchOptions) says.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Checking {
    pub isolation: Isolation,
    /// The search ends when it takes more memory than these permit.
    pub limits: crate::limits::Limits,
    /// Takes the place of [`Explore::check`](crate::SearchOptions::check).
    pub comparison: Option<Comparison>,
    /// Variables that a command gets, in addition to those of this process.
    pub environment: Vec<(OsString, OsString)>,
    /// [`Comparison::OldOrNew`] accepts a missing or incomplete file if the data has another name.
    pub allow_backups: bool,
    /// The names of the files and directories that it ignores. `None`: the usual caches.
    pub caches: Option<Vec<String>>,
    /// The user has chosen no check, and so has not accepted what [`Comparison::OldOrNew`] ignores.
    pub(crate) is_implied: bool,
    pub(crate) sandbox: SandboxOptions,
    pub(crate) later_saves: LaterSaves,
}

/// Whether the saves after a crash are tested. The program is run again for that.
#[derive(Debug, Clone, Default)]
pub(crate) enum LaterSaves {
    #[default]
    Off,
    /// The program is that of a stranger's recording, and must not run.
    Untrusted,
    /// With the program and its arguments.
    Of(Vec<OsString>),
}

impl Checking {
    pub(crate) fn is_in_cache(&self, path: &str) -> bool {
        match &self.caches {
            Some(caches) => is_in_cache(path.as_ref(), caches),
            None => is_in_cache(path.as_ref(), &CACHES),
        }
    }

    /// A second run on the program's own result leaves files that are neither old nor new.
    pub(crate) fn may_restart(&self) -> bool {
        self.comparison != Some(Comparison::OldOrNew)
    }
}

/// What a crash state is compared with.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Comparison {
    /// The command runs in the directory. Its output and status must be those at the last
    /// acknowledgement or the next; with `in_between`, or those at a moment between the two.
    Observe { command: String, in_between: bool },
    /// Each initial file is there, or what replaces it is complete.
    OldOrNew,
}

impl Comparison {
    /// As in [`TestReport::comparison`](crate::TestReport::comparison).
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Comparison::Observe { in_between, .. } if *in_between => "observe-in-between",
            Comparison::Observe { .. } => "observe",
            Comparison::OldOrNew => "old-or-new",
        }
    }
}

/// As in [`TestReport::search`](crate::TestReport::search).
impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())?;
        match self {
            Comparison::Observe { command, .. } => write!(f, " {command}"),
            Comparison::OldOrNew => Ok(()),
        }
    }
}

/// A [`Comparison`], prepared for one recording.
#[derive(Clone)]
pub(crate) enum Expected<'a> {
    Observed(Arc<Observer<'a>>),
    OldOrNew(Arc<OldOrNew>),
}

impl<'a> Expected<'a> {
    pub fn has_skipped_line(&self) -> bool {
        matches!(self, Expected::Observed(observer) if observer.has_skipped_line())
    }

    /// The disk as the program has left it, if this comparison has played the recording on that profile.
    pub fn final_files(&self, profile: Profile) -> Option<SimFs> {
        let end = match self {
            Expected::Observed(observer) => observer.reference_state(usize::MAX),
            Expected::OldOrNew(rules) => &rules.played.as_ref()?.end,
        };
        (profile == PLAYED_ON).then(|| end.fork())
    }

    pub fn of(checking: &'a Checking, recording: &'a Recording) -> io::Result<Option<Self>> {
        Ok(match &checking.comparison {
            None => None,
            Some(Comparison::Observe {
                command,
                in_between,
            }) => {
                let observer = Observer::new(command, *in_between, recording, None)?;
                Some(Expected::Observed(observer.into()))
            }
            Some(Comparison::OldOrNew) => Some(Expected::OldOrNew(
                OldOrNew::of(recording, checking)?.into(),
            )),
        })
    }
}

/// The run without a fault, with which the runs with an I/O fault are compared. What those leave
/// can't be taken as right: it may be a truncated file.
pub(crate) struct Reference<'a>(Expected<'a>, Lines);

impl<'a> Reference<'a> {
    /// `again`: another run without a fault.
    pub fn of(
        checking: &'a Checking,
        recording: &'a Recording,
        again: &Recording,
    ) -> io::Result<Option<Self>> {
        let expected = Expected::of(checking, recording)?;
        Ok(expected.map(|expected| Reference(expected, Lines::of(recording, again))))
    }

    /// `restart`: the number of events after which the program is started again, if it is.
    /// `fault`: the same for the fault.
    pub fn expect_of(
        &self,
        run: &'a Recording,
        restart: Option<usize>,
        fault: Option<usize>,
    ) -> io::Result<Expected<'a>> {
        Ok(match &self.0 {
            Expected::Observed(reference) => Expected::Observed(
                Observer::with_reference(reference, &self.1, run, restart, fault)?.into(),
            ),
            rules @ Expected::OldOrNew(_) => rules.clone(),
        })
    }

    /// Whether another run prints the same lines, as far as they matter.
    pub fn prints_like(&self, run: &Recording) -> bool {
        match &self.0 {
            Expected::Observed(reference) => {
                self.1.printed_by(reference.recording) == self.1.printed_by(run)
            }
            Expected::OldOrNew(_) => true,
        }
    }
}

/// What is known after a [`replay`]. A large recording takes seconds to play, so this is kept.
pub(crate) struct Played {
    /// The disk after the last event.
    pub end: SimFs,
    /// The crash points at which [`Limits::unsynced`](crate::Limits::unsynced) has made a batch.
    pub batched: Vec<usize>,
}

/// Without a crash, all profiles show the same files.
const PLAYED_ON: Profile = Profile::EXT4_ORDERED;

/// Calls `visit` with the disk of a run without a crash: before the first event, and after each up
/// to `end`. It also gets the number of events so far.
pub(super) fn replay(
    recording: &Recording,
    end: usize,
    mut visit: impl FnMut(usize, &SimFs),
) -> io::Result<Played> {
    let disk = prepare(recording, PLAYED_ON)?;
    let mut player = Player::new(recording, &disk)?;
    let mut batched = Vec::new();
    visit(0, &disk);
    for event in 0..end {
        player.play_event(event)?;
        visit(event + 1, &disk);
        batched.extend(disk.has_batch().then_some(event + 1));
    }
    drop(player);
    Ok(Played { end: disk, batched })
}
