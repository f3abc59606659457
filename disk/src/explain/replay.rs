//! Makes sure that the crash of a finding fails on the recording as it is, which is what `replay`
//! plays.
//!
//! A failure is found with the syncs of earlier findings in place, and a sync can make a state
//! possible. On ext4, a new block becomes visible as a whole, but one that a sync has allocated is
//! overwritten in place and can tear. The kernel's write-back does the same at any time, so the
//! state is real without the sync, too. The profiles have no timers, though. Such a state is
//! therefore named by a crash on the unordered disk that leaves the same files.

use std::io;

use super::cause::Cause;
use super::crash::Crash;
use super::timeline::{ReplayedDisk, Syncs, Timeline};
use super::walker::Subject;
use crate::disk::{Part, Profile};

/// Changes the example of `cause`, if it does not fail without the added syncs. Returns whether
/// it fails without them now.
pub(super) fn make_replayable(
    subject: Subject<'_>,
    timeline: &Timeline<'_>,
    cause: &mut Cause,
) -> io::Result<bool> {
    let (crash, image) = (cause.smallest.crash.clone(), cause.smallest.state.image);
    if cause.found_with.is_empty() {
        return Ok(true);
    }

    let synced = timeline.moment(&cause.found_with, crash.at)?;
    // A crash before an added sync among mapped pages loses all pages that follow that sync.
    let mut pages = crash.at..crash.at;
    if synced.is_before_page_sync {
        pages = subject.events.recording().written_back_with(crash.at);
    }
    let without_sync = |moment: &ReplayedDisk, mut crash: Crash| {
        let is_later = |event| pages.contains(&event) && synced.file_of(event).is_none();
        let pending = moment.pending().into_iter();
        let later = pending.filter(|it| is_later(it.event) && !it.part.is_garbage());
        crash.lost.extend(later);
        Crash {
            at: pages.end,
            ..crash
        }
    };
    let plain = timeline.moment(&Syncs::new(), pages.end)?;
    let on_plain = without_sync(&plain, crash.clone());
    if plain.predictor().image(&on_plain) == image {
        cause.smallest.crash = on_plain;
        return Ok(true);
    }
    if let Some(failure) = subject.verdicts.failure_of(&plain, &on_plain) {
        cause.smallest = failure;
        return Ok(true);
    }
    let unordered = subject.unordered.moment(&Syncs::new(), pages.end)?;
    let mut same = unordered.with_all_lengths(&without_sync(&unordered, synced.resolved(&crash)));
    same.profile = Profile::POSIX_WORST;
    // The two disks number the lengths from the middle of a write differently.
    let lengths = same.lost.iter();
    let lengths = lengths.filter(|effect| matches!(effect.part, Part::PartialSize(_)));
    let with_length = lengths.map(|length| same.keeping(|effect| effect == *length));
    let mut predictor = unordered.predictor();
    let mut crashes = std::iter::once(same.clone()).chain(with_length);
    let Some(same) = crashes.find(|crash| predictor.image(crash) == image) else {
        return Ok(false);
    };
    cause.smallest.crash = same;
    Ok(true)
}
