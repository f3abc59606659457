//! Tests what findings say, by replays that use no code of the search.

use afterimage_disk::disk::{FailedSync, Part, Profile};
use afterimage_disk::explain::{CrashSpec, CrashState, Finding, FindingKind};
use afterimage_disk::recording::{Op, Recording};

use super::naive::{self, Action, is_within_write_back};
use super::runner::Reached;
use super::{Passes, ensure, files};

pub const MISSING_SYNC: &str = "a missing sync";
pub const UNPREVENTABLE: &str = "a failure that syncs do not prevent";
pub const GARBAGE: &str = "a failure with garbage that syncs do not prevent";
pub const UNEXPLAINED: &str = "left out: an unexplained failure has no advice to test";

/// Whether a finding describes the state that its crash ID gives, names paths that exist, and is
/// right if it says that no sync helps.
pub fn is_true(
    recording: &Recording,
    found: &Finding,
    passes: Passes<'_>,
    reached: &mut Reached,
) -> Result<(), String> {
    let (crash, kind) = (&found.crash, found.kind_name());
    assert_eq!(crash, &found.smallest);
    assert_eq!(crash.profile, found.profile);
    let state = CrashState::of(recording, &crash.to_string().parse().unwrap()).unwrap();
    ensure(!passes(&state.disk, state.promised), || {
        format!("{crash} ({kind}) passes")
    })?;
    let (left, entries) = (files(&state.disk), state.disk.entries());
    for loss in &found.lost {
        let exists = entries.iter().any(|entry| entry.path == *loss.path);
        let holds = match loss.state {
            "is missing" => !exists,
            "is empty" => left.get(&*loss.path).is_some_and(|(len, _)| *len == 0),
            _ => exists,
        };
        ensure(holds, || {
            format!("{crash}: {loss:?}, but it leaves {left:?}")
        })?;
    }
    for sync in &found.missing {
        let first = crash
            .lost
            .first()
            .map_or(sync.after, |lost| lost.event.min(sync.after));
        let moments = naive::moments(recording, crash.profile);
        let moments = &moments[first + 1..=sync.before.max(sync.after + 1)];
        let mut entries = moments.iter().flat_map(|moment| moment.disk.entries());
        let exists = sync.path.is_empty() || entries.any(|entry| entry.path == *sync.path);
        ensure(exists, || {
            format!("{crash}: no such path by then: {sync:?}")
        })?;
    }
    if found.unexplained || found.kind == FindingKind::MissingSync {
        reached.insert(if found.unexplained {
            UNEXPLAINED
        } else {
            MISSING_SYNC
        });
        return Ok(());
    }
    reached.insert(UNPREVENTABLE);
    let shows_garbage = crash
        .garbage
        .iter()
        .any(|it| matches!(it.part, Part::Garbage(_)));
    reached.extend(shows_garbage.then_some(GARBAGE));
    let synced = with_every_sync(recording, crash);
    let moment = &naive::replay(recording, crash.profile, synced)[crash.at];
    ensure(!passes(&moment.crashed(crash), moment.acks), || {
        format!("syncs prevent {crash} ({kind})")
    })
}

/// The events, with a sync wherever a program could add one.
fn with_every_sync(recording: &Recording, crash: &CrashSpec) -> Vec<Action> {
    // btrfs drops data without a crash. A sync before the failed one would only take the fault away.
    let reverts = crash.profile.failed_sync() == FailedSync::RevertsPages;
    let has_failed = |at: &usize| matches!(recording.events[*at].op, Op::SyncFailed { .. });
    let reverted = (0..crash.at).rfind(has_failed).filter(|_| reverts);
    let (id, mut actions) = (crash.to_string(), Vec::new());
    for at in (0..crash.at).filter(|at| !is_within_write_back(recording, *at)) {
        let step = at..recording.written_back_with(at).end.max(at + 1);
        // The ID says which mapped pages come after a write-back of the others.
        let (late, early): (Vec<_>, _) = step.partition(|page| id.contains(&format!("+{page}m")));
        for events in [early, late] {
            actions.extend((Some(at) > reverted).then_some(Action::SyncAll));
            actions.extend(events.into_iter().map(Action::Play));
        }
    }
    actions
}

/// Whether every state passes if everything is synced at the places of the findings.
pub fn are_enough(
    recording: &Recording,
    profile: Profile,
    findings: &[Finding],
    passes: Passes<'_>,
) -> Result<(), String> {
    let mut replays = vec![Vec::new()];
    let mut at = 0;
    while at < recording.events.len() {
        let step = at..recording.written_back_with(at).end.max(at + 1);
        let pages = findings.iter().filter(|found| found.missing[0].pages);
        let among_pages = pages.filter(|found| found.places.contains(&at)).count();
        let ways = with_syncs_among(&Vec::from_iter(step.clone()), among_pages);
        // An ordinary sync whose place is within a write-back can only come after it.
        let ordinary = findings.iter().filter(|found| !found.missing[0].pages);
        let mut places = ordinary.flat_map(|found| &found.places);
        let is_synced = places.any(|place| (step.start + 1..=step.end).contains(place));
        let sync = Vec::from_iter(is_synced.then_some(Action::SyncAll));
        let longer = replays.iter().flat_map(|start| {
            let ways = ways.iter();
            ways.map(|way| [&start[..], way, &sync].concat())
        });
        replays = longer.collect();
        at = step.end;
    }
    let is_cured = replays.into_iter().any(|actions| {
        let moments = naive::replay(recording, profile, actions);
        naive::states(&moments).all(|(disk, acks)| passes(&disk, acks))
    });
    ensure(is_cured, || {
        let advice = findings.iter().map(|found| (&found.missing, &found.places));
        format!("the syncs are not enough: {:?}", Vec::from_iter(advice))
    })
}

/// Each way to put so many syncs among these events. The order of mapped pages is unknown, and a
/// finding names only one page on either side of its sync.
fn with_syncs_among(events: &[usize], syncs: usize) -> Vec<Vec<Action>> {
    if syncs == 0 {
        return vec![events.iter().copied().map(Action::Play).collect()];
    }
    let mut ways = Vec::new();
    for first in 0..1u32 << events.len() {
        let is_first = |event: &&usize| first >> events.binary_search(event).unwrap() & 1 == 1;
        let (first, rest): (Vec<usize>, Vec<usize>) = events.iter().partition(is_first);
        let first = first.into_iter().map(Action::Play).chain([Action::SyncAll]);
        let rest = with_syncs_among(&rest, syncs - 1).into_iter();
        ways.extend(rest.map(|rest| first.clone().chain(rest).collect()));
    }
    ways
}
