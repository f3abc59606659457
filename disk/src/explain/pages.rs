//! Finds a sync that is missing between two stores to a memory map.
//!
//! The kernel writes several pages of memory maps back together. The order in which the program
//! stored to them is not known, so a power cut may keep any of them without the others. For
//! example, a new header may persist without the data page that it points to. The header is then
//! the *harmful* page, and a sync is missing before it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::cause::{Cause, Reason, Trial};
use super::crash::{Crash, Effect};
use super::places::{Need, syncs_for};
use super::search::Search;
use crate::recording::{FileId, Recording, Scope};

impl<'a> Search<'a> {
    /// If the failure comes from one page persisting without another, tries a sync between them,
    /// and records it in `cause` if it helps. `cause.rs` calls this before it tries ordinary syncs.
    /// `cause.smallest` is the shrunk failure, and `cause.fatal` the last event before its crash.
    pub fn look_for_sync_between_pages(
        &mut self,
        cause: &mut Cause,
        trial: Trial<'_, 'a>,
    ) -> io::Result<()> {
        let Some(fatal) = cause.fatal else {
            return Ok(());
        };
        let pages = self.recording.written_back_with(fatal);
        let smallest = cause.smallest.clone();
        let mut lost: Vec<Effect> = cause.blamed.clone();
        lost.retain(|effect| pages.contains(&effect.event));
        let Some(first_lost) = lost.first().map(|effect| effect.event) else {
            return Ok(());
        };
        let Some((file, _)) = self.recording.events[first_lost].op.page() else {
            return Ok(());
        };
        let known_syncs = syncs_for(trial.known);
        let before_crash = trial.timeline.moment(&known_syncs, smallest.crash.at)?;
        // A page is harmful if the check no longer fails when this page is lost, too.
        let mut harmful = BTreeMap::new();
        for event in pages.start..smallest.crash.at {
            let mut crash = smallest.crash.clone();
            crash.lost_events.insert(event);
            let still_fails = self.failure_of(&before_crash, &crash).is_some();
            if !still_fails && let Some(page) = self.recording.events[event].op.page() {
                harmful.insert(page, event);
            }
        }
        let Some(first_harmful) = harmful.values().next().copied() else {
            return Ok(());
        };
        let harmful: BTreeSet<(FileId, u64)> = harmful.into_keys().collect();
        let mut needs = needs_between_pages(self.recording, file, &harmful);
        // Earlier write-backs have already passed the check without the sync.
        needs.retain(|need| need.before > fatal);
        // Neither may any other page do harm when it is lost alone: then one sync is not enough.
        let mut crashes = vec![smallest.crash.clone()];
        crashes.extend(pages.map(|page| Crash {
            lost_events: BTreeSet::from([page]),
            ..Crash::kill(smallest.crash.profile, smallest.crash.at)
        }));
        if let Some(need) = needs.first()
            && self.prevents(trial, &needs, &crashes)?
        {
            cause.reason = Reason::OneSyncMissing;
            cause.fatal = Some(first_harmful);
            cause.syncs = vec![(need.scope.clone(), first_lost)];
            cause.needs = needs;
        }
        Ok(())
    }
}

/// One `Need` (a place where a sync is missing) for each write-back that has one of the `last`
/// pages (given by file and offset) and another page of `file`, which must be durable first.
fn needs_between_pages(
    recording: &Recording,
    file: FileId,
    last: &BTreeSet<(FileId, u64)>,
) -> Vec<Need> {
    let page = |event: usize| recording.events[event].op.page();
    let is_last = |event| page(event).is_some_and(|page| last.contains(&page));
    let must_come_first = |event| page(event).is_some_and(|(id, _)| id == file) && !is_last(event);
    let mut needs = Vec::new();
    let mut next = 0;
    while next < recording.events.len() {
        let pages = recording.written_back_with(next);
        if pages.clone().any(must_come_first) && pages.clone().any(is_last) {
            needs.push(Need {
                scope: Scope::Pages {
                    file,
                    last: last.clone(),
                },
                after: next,
                before: pages.end,
                added_before: next,
            });
        }
        next = pages.end.max(next + 1);
    }
    needs
}
