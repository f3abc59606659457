//! The step after `run.rs` has recorded a program: searches the recording for crashes after which
//! the user's check fails, and explains them.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use afterimage_disk::explain::{Explained, Options, Progress, explain};
use afterimage_disk::recording::{finished, prepare};

use crate::check::{Check, Checker, Trouble};
use crate::lock;
use crate::recording::Recording;
use crate::recovery::{SecondCrashes, crash_recoveries};
use crate::sys::now;

/// At most this many *sound* states (which passed the check) are kept for a second crash.
const SOUND_MAX: usize = 10_000;

/// Extra time to explain what was found when the time was up.
const GRACE: Duration = Duration::from_secs(5);

/// How to explore a recording.
#[derive(Debug, Clone)]
pub struct Explore {
    pub check: Check,
    pub options: Options,
    /// The number of crashes in a row, at most 2. With 2, the power is also cut while the check
    /// recovers the files from the first crash.
    pub depth: u32,
    /// Any earlier state of the files is accepted, but not a mixture of several. This is for
    /// programs that promise no durability.
    pub integrity: bool,
    /// A check that takes longer than this has failed.
    pub check_limit: Duration,
    /// A failure is ignored if the check's message contains one of these strings.
    pub known: Vec<String>,
    /// The search ends after this time. With a depth of 2, its last third is kept for the second
    /// crashes.
    pub time: Duration,
}

impl Explore {
    /// One crash at a time on ext4, for a minute at most.
    pub fn new(check: Check) -> Self {
        Explore {
            check,
            options: Options::default(),
            depth: 1,
            integrity: false,
            check_limit: Duration::from_secs(20),
            known: Vec::new(),
            time: Duration::from_mins(1),
        }
    }
}

/// The result of a search.
#[derive(Debug)]
pub struct Found {
    /// The findings for a single crash.
    pub explained: Explained,
    pub second: SecondCrashes,
    /// How long the search took.
    pub wall: Duration,
    /// Failures that did not count: the program had printed no line yet, and the check fails in the
    /// same way on the files from before the program started.
    pub as_before: u64,
    /// Failures that did not count because they are known, see [`Explore::known`].
    pub set_aside: u64,
}

impl Found {
    /// Whether all that was asked for was searched.
    pub fn is_complete(&self) -> bool {
        self.explained.complete && self.second.is_complete
    }
}

/// Cuts the power everywhere in a recording. `watch` is called with the progress, and returns
/// whether to go on.
pub fn explore(
    recording: &Recording,
    explore: &Explore,
    watch: &(dyn Fn(&Progress) -> bool + Sync),
) -> Result<Found, Trouble> {
    let profile = explore.options.profile;
    let no_scratch = |source| Trouble::LayOut {
        dir: std::env::temp_dir(),
        source,
    };
    let began = now();
    let kept_for_second = if explore.depth > 1 {
        explore.time / 3
    } else {
        Duration::ZERO
    };
    let limit = Mutex::new(explore.time - kept_for_second); // raised for the second crashes
    let is_cancelled = AtomicBool::new(false);
    let go_on = |progress: &Progress| {
        if !watch(progress) {
            is_cancelled.store(true, Ordering::Relaxed);
            return false;
        }
        let grace = if progress.explaining {
            GRACE
        } else {
            Duration::ZERO
        };
        began.elapsed().saturating_sub(grace) < *lock(&limit)
    };
    let mut checker = Checker::new(explore, recording, &go_on).map_err(no_scratch)?;
    // First try the check without a crash, on the disk as the program found it and as it left it.
    let before = prepare(recording, profile).map_err(Trouble::Play)?;
    let after = finished(recording, profile).map_err(Trouble::Play)?;
    checker.begin(&before, &after)?;
    let options = Options {
        sound_max: if explore.depth > 1 { SOUND_MAX } else { 0 },
        ..explore.options
    };
    let explained = explain(recording, options, &checker).map_err(Trouble::Play)?;
    checker.take_trouble()?;
    // A flaky check: it failed and then passed on the same state.
    if let Some(message) = explained.flaky {
        return Err(Trouble::Flaky(message));
    }
    // Second crashes get their share of the time even if the first search used up its own.
    if !is_cancelled.load(Ordering::Relaxed) {
        *lock(&limit) = explore.time;
        checker.resume();
    }
    let mut second = crash_recoveries(recording, explore, &checker, &explained)?;
    // If the limit was reached, some sound states may have had no second crash.
    second.is_complete &= explained.sound.len() < SOUND_MAX;
    checker.take_trouble()?;
    Ok(Found {
        explained,
        second,
        wall: began.elapsed(),
        as_before: checker.as_before(),
        set_aside: checker.set_aside(),
    })
}
