//! Gives a finding a crash ID that leaves its very files on the recording as it is.
//!
//! A failure is found with the syncs of earlier findings in place, and a sync can make a state
//! possible. On ext4, a new block becomes visible as a whole, but one that is on the disk can tear.
//! The kernel's write-back does the same at any time, so the ID has write-backs for such syncs.

use std::io;

use super::cause::Cause;
use super::crash::{CrashSpec, TARGETS, WriteBack};
use super::events::Events;
use super::timeline::{ReplayedDisk, Syncs, Timeline};
use crate::disk::Part;
use crate::recording::SyncScope;

pub(super) fn replayable(events: &Events<'_>, cause: &Cause) -> io::Result<CrashSpec> {
    let mut crash = cause.smallest.crash.clone();
    let mut syncs = Vec::from_iter(cause.found_with.iter().filter(|(at, _)| *at < crash.at));
    if syncs.is_empty() {
        return Ok(crash);
    }
    let is_same = |crash: &CrashSpec| -> io::Result<bool> {
        let moment = ReplayedDisk::before(events.recording(), crash)?;
        Ok(moment.predictor().image(crash) == cause.smallest.state.image)
    };
    if events.is_within_write_back(crash.at) {
        // A crash before an added sync among mapped pages loses all pages that follow that sync.
        let timeline = Timeline::new(events.recording(), crash.profile)?;
        let synced = timeline.moment(&cause.found_with, crash.at)?;
        let mut plain = crash.clone();
        plain.at = events.recording().written_back_with(crash.at).end;
        let mut later = timeline.moment(&Syncs::new(), plain.at)?.pending();
        later.retain(|it| events.op(it.event).page().is_some() && !it.part.is_garbage());
        later.retain(|it| synced.file_of(it.event).is_none());
        plain.lost.extend(later);
        if is_same(&plain)? {
            return Ok(plain);
        }
    }
    // With all of the syncs it is the crash that was checked. Usually none or the latest will do.
    let mut count = 1;
    while !syncs.is_empty() && !is_same(&crash)? {
        for sync in syncs.split_off(syncs.len().saturating_sub(count)) {
            add_write_backs(events, &mut crash, sync).expect("a sync is that of an event");
        }
        count *= 2;
    }
    Ok(crash)
}

fn add_write_backs(
    events: &Events<'_>,
    crash: &mut CrashSpec,
    sync: &(usize, SyncScope),
) -> Option<()> {
    let (event, scope) = (sync.0, &sync.1);
    let pages = events.recording().written_back_with(event);
    let is_in_dir = |of| events.scopes(of, Part::Name).contains(scope);
    let of = (0..pages.end).rfind(|of| events.is_covered(*of, scope) || is_in_dir(*of))?;
    let is_sync = |it: &WriteBack| match (events.sync_of(*it), scope) {
        (Some((_, SyncScope::Pages { last: page, .. })), SyncScope::Pages { last, .. }) => {
            page.is_subset(last)
        }
        (other, _) => other.as_ref() == Some(sync),
    };
    let all_before = |event| (0..TARGETS.len()).map(move |target| WriteBack { event, target, of });
    let mut matching = pages.chain([event]).flat_map(all_before).filter(is_sync);
    matching.try_for_each(|it| crash.add_write_back(it).map(drop))
}
