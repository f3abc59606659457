//! Finds out which sync a recorded program is missing.
//!
//! The recording is replayed on a simulated disk. The power is cut after each event, with many
//! choices of what persists. If a check fails on what is left, the failure is explained:
//!
//! 1. The *loss* (the unsynced changes that did not persist) is shrunk as far as the check still
//!    fails (`shrink`). The crash is moved to the first moment at which this loss does harm.
//! 2. The last event before that moment is the *fatal* one: an operation that persisted too early,
//!    or an acknowledgement. A sync of what was lost has to come before it.
//! 3. That sync is added to the recording, wherever the program repeats the step (`places`), and
//!    the crash is tried again. It is called missing only if that passes now (`missing_sync`).
//! 4. With that sync in place the search goes on. So one run finds several causes, each once.
//!
//! If the check fails although everything before the fatal event is durable, no sync can help: the
//! write was torn, or the file was changed in place, or the order of the operations is wrong.
//!
//! A failure is identified by its crash state. The check's message is only quoted, and used to
//! choose which examples a report shows.
//!
//! Each part uses only those before it:
//!
//! | part | modules |
//! |---|---|
//! | the recording and its crash states | `events`, `entries`, `rewrites`, `crash`, `timeline`, `states`, `probes` |
//! | verdicts on states | `verdicts`, with `workers`, `checkpoint` and `setup` |
//! | a walker for each profile | `walker`, with `lineup`, `excused` and `tally` |
//! | from a failure to its cause | `diagnosis`, with `shrink` and `missing_sync`; `refine`, `hidden` |
//! | findings | `merge`, with `merge_key`, `quotes`, `worst`, `replay` and `finding` |
//! | the whole search | `run`, which follows the table in `passes` |
//! | known update patterns | the table in `patterns`, with `sqlite` |
//! | a second search, with the rewrites made atomic | `fixes`, with `replacement` |
//! | rendering | `text`, with `headline`, `evidence` and `fates`; `data` |
//!
//! *Moment* `at` is the crash point after `at` events. A *state* is a disk image plus what was
//! acknowledged. A *kill* loses nothing, and a *kill window* is a span of moments at which even that
//! fails. A *need* is a place that lacks a sync, up to its *deadline*. The *chosen* disk has the
//! user's profile, and the *unordered* one may lose all that POSIX permits.

mod cause;
mod checker;
mod checkpoint;
mod coverage;
mod crash;
mod damage;
mod data;
mod diagnosis;
mod disks;
mod entries;
mod events;
mod evidence;
mod excused;
mod fates;
mod file_changes;
mod finding;
mod fixes;
mod headline;
mod hidden;
mod inert;
mod kept_moments;
mod lineup;
mod masked;
mod merge;
mod merge_key;
mod missing_sync;
mod new_directory;
mod outcome;
mod passes;
mod patterns;
mod places;
mod probes;
mod quotes;
mod refine;
mod remedy;
mod replacement;
mod replay;
mod rewrites;
mod run;
mod setup;
mod shrink;
mod sqlite;
mod states;
mod tally;
mod teller;
#[cfg(test)]
mod tests;
mod text;
mod timeline;
mod verdicts;
mod walker;
mod workers;
mod worst;

use crate::choices::Level;
use crate::disk::{Profile, SimFs};
use crate::shard::Shard;

pub use checker::{CheckError, CheckRequest, SearchError, StateChecker, Verdict};
pub use checkpoint::Checkpoint;
pub use coverage::{Coverage, GapClass};
pub use crash::{CrashSpec, EventEffect};
pub use damage::Loss;
pub use entries::{destination, is_within};
pub use finding::{Finding, FindingKind, Missing};
pub use fixes::Fixes;
pub use outcome::{SearchOutcome, explain, resume_search, search_recording, suppressed_images};
pub use quotes::kind_of;
pub use remedy::{Remedy, is_named_like_a_lock};
pub use replacement::abandoned_rewrite;
pub use text::{FindingsText, groups};
pub use timeline::{CrashState, pending_before};

/// Checks the files that a crash left, for [`explain`]. See also [`StateChecker`].
pub trait CrashChecker: Sync {
    /// Checks whether a process that starts on `disk` after the crash finds sound files, with
    /// everything that had been promised by then. The error says what is wrong.
    fn check(&self, disk: &SimFs, promised: usize) -> Result<(), String>;

    /// Like `check`, but bypasses any cache of results. Used to detect a flaky check.
    fn check_again(&self, disk: &SimFs, promised: usize) -> Result<(), String> {
        self.check(disk, promised)
    }

    /// What had been promised after this many events, as a number for [`CrashChecker::check`].
    /// Unless the checker counts in its own way, this is the number of `printed` lines.
    fn promise(&self, _events: usize, printed: usize) -> usize {
        printed
    }

    /// Whether there is time to go on. Asked before each check. The first `false` ends the search.
    fn go_on(&self, _progress: &Progress) -> bool {
        true
    }
}

/// How far to search.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The filesystem whose crash behaviour is simulated.
    pub profile: Profile,
    /// Whether to search again for losses that only POSIX permits. The syncs that were missing on
    /// the chosen profile are then in place.
    pub then_posix: bool,
    /// How many of the possible states are tried at each crash point.
    pub level: Level,
    /// How many checks run at the same time. The result does not depend on it.
    pub jobs: usize,
    /// The search ends after this many causes.
    pub findings_max: usize,
    /// At most this many *sound* states, which pass the check, are returned in `Explained::sound`.
    /// The caller may cut the power again in their recoveries.
    pub sound_max: usize,
    /// No crash comes before this many events.
    pub safe_events: usize,
    /// The share of the crash points to search. Explaining a failure may use the others, too.
    pub shard: Shard,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            profile: Profile::EXT4_ORDERED,
            then_posix: false,
            level: Level::TwoFlips,
            jobs: 1,
            findings_max: 20,
            sound_max: 0,
            safe_events: 0,
            shard: Shard::ALL,
        }
    }
}

/// How much was done so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    /// The pass that is under way, from 1.
    pub pass: usize,
    /// How many events of the recording the pass has reached.
    pub events: usize,
    pub crash_points: u64,
    /// Choices of what persists, before duplicates are removed.
    pub states: u64,
    pub checks: u64,
    /// The causes on the chosen profile so far. A report may show several of them as one finding.
    pub findings: usize,
    /// A failure is being explained, so it is worth waiting a moment longer.
    pub explaining: bool,
}

/// The result of a search.
#[derive(Debug)]
pub struct Explained {
    pub findings: Vec<Finding>,
    pub progress: Progress,
    /// Whether all states of the chosen level were checked, on the chosen profile: see
    /// [`Coverage::is_complete`].
    pub complete: bool,
    /// Set if the check is flaky: the message for a state that failed once and then passed.
    pub flaky: Option<String>,
    /// States that passed the check, each with the number of promises made before its crash.
    pub sound: Vec<(CrashSpec, usize)>,
    /// The passes that were begun, each with how much of it was searched.
    pub passes: Vec<Pass>,
    /// What was searched with all missing syncs in place, if any are missing. It is about the
    /// findings on the chosen profile only.
    pub proof: Option<Proof>,
}

/// With this many syncs added to the recording, nothing fails any more, except for the findings
/// that no sync prevents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Proof {
    pub syncs: usize,
    /// The number of different states that were tried with these syncs.
    pub states: u64,
}

/// One walk through the recording, which tries one kind of states on one profile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pass {
    pub profile: Profile,
    pub strategy: Strategy,
    /// The number of events that were searched.
    pub events: usize,
}

/// Which states are tried at each crash point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Strategy {
    /// Everything persists, as after a kill of the process.
    Whole,
    /// The likely losses right after something was promised. If time is short, most bugs are found
    /// there.
    Promised,
    /// The losses that find most bugs: one unsynced operation, all from one on, or a part of the
    /// latest write.
    Likely,
    /// All choices of a level.
    Level(Level),
    /// Two losses at once, for example of a file and its copy, and torn writes.
    Pairs,
}
