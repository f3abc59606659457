//! Chooses the crashes after which the program is run again.
//!
//! A run of the program costs much more than a check, so only one crash is taken for each kind of
//! *leftover*: each way in which the files differ from those at the acknowledgements around the crash.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use afterimage_disk::disk::{Kind, Part, Profile, SimFs};
use afterimage_disk::explain::{Crash, Effect};
use afterimage_disk::recording::{By, Outline, role};

use crate::faults::{Moment, moments};
use crate::recording::{Op, Recording};
use crate::tmpdir;

const SECTOR: u64 = 512;
const PAGE: u64 = 4096;
/// At most this many kinds of operation are interrupted, and this many crashes are chosen.
const KINDS_MAX: usize = 48;
const CRASHES_MAX: usize = 12;

/// What a crash does to the last operation before it. The order is that of the tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tear {
    /// The file ends within the write.
    Length,
    /// The later sectors of the write are lost.
    End,
    /// Its first sector is lost.
    Start,
    /// The operation is complete: the crash is a kill.
    None,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Leftover {
    /// The path is as at the next acknowledgement.
    Finished,
    Missing,
    NewAndEmpty,
    New,
    Changed,
}

pub(super) struct Sampled {
    pub crash: Crash,
    pub tear: Tear,
    /// Whether the crash interrupts an append to a log.
    pub is_append: bool,
    pub acknowledged: usize,
    pub disk: SimFs,
    /// The files without a crash, before the last operation and after it.
    pub before: SimFs,
    pub after: SimFs,
    pub leftovers: Vec<(String, Leftover)>,
}

pub(super) type Files = BTreeMap<String, Kind>;

pub(super) fn files_of(disk: &SimFs) -> Files {
    let entries = tmpdir::visible_entries(disk).into_iter();
    entries.map(|entry| (entry.path, entry.kind)).collect()
}

/// The crashes to test, the most promising first. `reference` gives the files after so many
/// acknowledgements.
pub(super) fn sample<'a>(
    recording: &Recording,
    outline: &Outline,
    appends: &BTreeSet<usize>,
    profile: Profile,
    reference: impl Fn(usize) -> &'a SimFs,
) -> io::Result<Vec<Sampled>> {
    let events = interrupted_events(recording, outline, appends);
    let wanted = BTreeSet::from_iter(events.keys().flat_map(|event| [*event, event + 1]));
    let (mut chosen, mut known) = (Vec::new(), BTreeSet::new());
    let mut previous: Option<Moment> = None;
    for moment in moments(recording, profile, wanted)? {
        let moment = moment?;
        let before = previous.take().filter(|before| before.at + 1 == moment.at);
        if let Some(before) = before
            && let Some(is_late) = events.get(&before.at)
        {
            let is_append = appends.contains(&before.at);
            let [last, next] = [0, 1].map(|more| files_of(reference(moment.acknowledged + more)));
            let mut seen = vec![last.clone(), next.clone()];
            let whole = [&before.disk, &moment.disk].map(files_of);
            for (tear, crash) in crashes(&moment, profile) {
                let disk = moment.after(&crash);
                let files = files_of(&disk);
                // The profile's rules may have kept or lost the whole write.
                if seen.contains(&files) || tear != Tear::None && whole.contains(&files) {
                    continue;
                }
                let leftovers = leftovers(&files, &last, &next);
                seen.push(files);
                let roles = leftovers
                    .iter()
                    .map(|(path, how)| (role(path), how.clone()));
                let append = is_append.then_some((tear, *is_late));
                if known.insert((BTreeSet::from_iter(roles), append)) {
                    chosen.push(Sampled {
                        crash,
                        tear,
                        is_append,
                        acknowledged: moment.acknowledged,
                        disk,
                        before: before.disk.fork(),
                        after: moment.disk.fork(),
                        leftovers,
                    });
                }
            }
        }
        previous = Some(moment);
    }
    // Each log gets its first crash before any log gets its second.
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    chosen.sort_by_key(|state| (!state.is_append, state.tear));
    chosen.sort_by_cached_key(|state| {
        let path = &outline.steps[state.crash.at - 1].path;
        let count = counts.entry(role(path)).or_default();
        *count += 1;
        (!state.is_append, *count)
    });
    chosen.truncate(CRASHES_MAX);
    Ok(chosen)
}

/// The first operation of each kind, and whether it is late in the run. Of appends, the first two
/// and the last two are taken, because a record may take two writes.
fn interrupted_events(
    recording: &Recording,
    outline: &Outline,
    appends: &BTreeSet<usize>,
) -> BTreeMap<usize, bool> {
    let mut kinds: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (index, (event, step)) in recording.events.iter().zip(&outline.steps).enumerate() {
        let crosses = match &event.op {
            // The order in which mapped pages were recorded is arbitrary.
            Op::Write { by: By::Map, .. }
            | Op::Print { .. }
            | Op::Mode { .. }
            | Op::Sync { .. }
            | Op::SyncDir { .. }
            | Op::SyncRange { .. }
            | Op::SyncAll => continue,
            Op::Write { offset, data, .. } => {
                [SECTOR, PAGE].map(|unit| offset % unit + data.len() as u64 > unit)
            }
            _ => [false; 2],
        };
        let kind = (appends.contains(&index), step.shape, event.stack, crosses);
        kinds.entry(kind).or_default().push(index);
    }
    let mut kinds = Vec::from_iter(kinds);
    kinds.sort_by_key(|((is_append, ..), events)| (!is_append, events[0]));
    let mut chosen = BTreeMap::new();
    for ((is_append, ..), events) in kinds.into_iter().take(KINDS_MAX) {
        let (early, late) = if is_append { (2, 2) } else { (1, 0) };
        chosen.extend(events.iter().rev().take(late).map(|event| (*event, true)));
        chosen.extend(events.iter().take(early).map(|event| (*event, false)));
    }
    chosen
}

/// The crashes at this moment that keep everything but a part of the last operation.
fn crashes(moment: &Moment, profile: Profile) -> Vec<(Tear, Crash)> {
    let own = |effect: &&Effect| effect.event + 1 == moment.at;
    let effects = Vec::from_iter(moment.pending.iter().filter(own).copied());
    let has = |is_wanted: fn(Part) -> bool| {
        Vec::from_iter(effects.iter().copied().filter(|one| is_wanted(one.part)))
    };
    let sectors = has(|part| matches!(part, Part::Sector(_)));
    let lengths = has(|part| matches!(part, Part::PartialSize(1..) | Part::Size));
    // Some filesystems write new blocks before the length, and can lose only the earlier sectors.
    let all = [
        (Tear::Length, &lengths[..]),
        (Tear::End, &sectors[sectors.len().min(2) / 2..]),
        (Tear::Start, &sectors[..sectors.len().min(1)]),
    ];
    let kill = Crash::kill(profile, moment.at);
    let torn = all.into_iter().filter(|(_, lost)| !lost.is_empty());
    let torn = torn.map(|(tear, lost)| {
        let mut crash = kill.clone();
        crash.lost.extend(lost);
        (tear, crash)
    });
    torn.chain([(Tear::None, kill.clone())]).collect()
}

/// Each path that is not as at the `last` acknowledgement.
fn leftovers(files: &Files, last: &Files, next: &Files) -> Vec<(String, Leftover)> {
    let paths = BTreeSet::from_iter(files.keys().chain(last.keys()));
    let changed = paths.into_iter().filter_map(|path| {
        let leftover = match (files.get(path), last.get(path)) {
            (found, old) if found == old => return None,
            (found, _) if found == next.get(path) => Leftover::Finished,
            (None, _) => Leftover::Missing,
            (Some(Kind::File { len: 0, .. }), None) => Leftover::NewAndEmpty,
            (Some(_), None) => Leftover::New,
            (Some(_), Some(_)) => Leftover::Changed,
        };
        Some((path.clone(), leftover))
    });
    changed.collect()
}
