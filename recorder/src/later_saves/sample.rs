//! Chooses the crashes after which the program is run again.
//!
//! A run of the program costs much more than a check. So these are only kills, and crashes that tear
//! one operation and keep all earlier ones. Crashes that leave the same kind of files have the same
//! [`Signature`], and only the first is taken. A kill that leaves a new file is taken again after the first save,
//! when there is data to lose. Some more kills follow if the program has temporary files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use afterimage_disk::disk::{Part, Profile, SimFs};
use afterimage_disk::explain::{CrashSpec, EventEffect};
use afterimage_disk::recording::{By, Outline, role};

use super::leftovers::{Files, Leftover, files_of, leftovers};
use super::rerun::after_lines;
use super::transient::{Identity, Transients};
use crate::faults::{Moment, moment, moments};
use crate::recording::{Op, Recording};
use crate::temp_files::{self, Kill};

const SECTOR: u64 = 512;
const PAGE: u64 = 4096;
/// A record may take two writes, so this many appends are interrupted at each end of the run.
const APPENDS_AT_EACH_END: usize = 2;

/// What a crash does to the last operation before it. The order is that of the tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tear {
    /// The file ends within the write.
    Length,
    /// All sectors of the write are lost, and the file has its new length.
    Zeros,
    /// The later sectors of the write are lost.
    End,
    /// Its first sector is lost.
    Start,
    /// The operation is complete: the crash is a kill.
    None,
}

/// The last event before a crash. The order is that of the tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LastEvent {
    Acknowledgement,
    /// An append to a log.
    Append,
    /// A write to a new file that the next acknowledgement relies on. The file may be a log with
    /// only one record so far.
    FirstRecord,
    Other,
}

pub(super) struct Sampled {
    pub crash: CrashSpec,
    pub tear: Tear,
    pub last_event: LastEvent,
    /// The file of the last event. After an acknowledgement, the first of the leftovers.
    pub path: String,
    pub acknowledged: usize,
    pub disk: SimFs,
    /// The files without a crash, before the last event and after it.
    pub before: SimFs,
    pub after: SimFs,
    pub leftovers: Vec<(String, Leftover)>,
    /// The program has these files without a crash too, where it may have synced more.
    pub is_only_unsynced: bool,
    /// Set if the crash is tried for the temporary files that it leaves.
    pub temp_files: Option<Kill>,
}

impl Sampled {
    /// Tells it from the other crashes of its recording.
    pub fn key(&self) -> String {
        temp_files::key(&self.crash, self.temp_files.as_ref())
    }

    /// A kill at the same crash point.
    pub fn without_tear(&self) -> Sampled {
        Sampled {
            crash: CrashSpec::kill(self.crash.profile, self.crash.at),
            tear: Tear::None,
            path: self.path.clone(),
            disk: self.after.fork(),
            before: self.before.fork(),
            after: self.after.fork(),
            leftovers: self.leftovers.clone(),
            temp_files: self.temp_files.clone(),
            ..*self
        }
    }
}

/// Whether an operation is among the first of its kind, the last, or the first that follows a save.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Early,
    Late,
    AfterSave,
}

/// Crashes with the same signature are taken to have the same effect on the next run.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Signature {
    leftovers: BTreeSet<(Identity, Leftover)>,
    /// A kill leaves whole files, which the next run may trust although they are not synced.
    is_kill: bool,
    /// The reader of a log treats each kind of damaged end in its own way.
    end_of_log: Option<(Tear, Phase)>,
    /// In a log that has its full length from the start, an overwrite may leave half a record.
    follows_overwrite: bool,
    follows_save: bool,
}

impl Signature {
    fn of(
        state: &Sampled,
        transients: &Transients<'_>,
        phase: Phase,
        follows_overwrite: bool,
    ) -> Self {
        let leftovers = state.leftovers.iter();
        let end_of_log = match (state.last_event, state.tear) {
            (LastEvent::Acknowledgement | LastEvent::Other, _) => None,
            _ if state.is_only_unsynced => None,
            // Zeros do not depend on the record or on its place.
            (_, Tear::Zeros) => Some((Tear::Zeros, Phase::Early)),
            (_, tear) => Some((tear, phase)),
        };
        Signature {
            leftovers: leftovers
                .map(|(path, how)| (transients.identity(path), *how))
                .collect(),
            is_kill: state.tear == Tear::None,
            end_of_log,
            follows_overwrite,
            follows_save: phase == Phase::AfterSave,
        }
    }
}

/// Writes of one kind also agree in whether they cross the end of a sector, and of a page.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct OperationKind {
    is_append: bool,
    shape: u32,
    file: Identity,
    /// The transient entries that exist after it.
    beside: BTreeSet<Identity>,
    stack: Option<u32>,
    crosses: [bool; 2],
}

pub(super) struct Sampler<'a> {
    pub recording: &'a Recording,
    pub outline: &'a Outline,
    /// The events that append to a log.
    pub appends: &'a BTreeSet<usize>,
    pub transients: &'a Transients<'a>,
    pub profile: Profile,
    /// The files without a crash after so many acknowledgements, or at the end if there are fewer.
    pub reference: &'a dyn Fn(usize) -> &'a SimFs,
}

impl Sampler<'_> {
    /// The crashes to test, the most promising first. `saves`: the acknowledgements to kill at,
    /// counted from 1.
    pub fn sample(&self, saves: &[usize]) -> io::Result<Vec<Sampled>> {
        let mut interrupted = self.interrupted_operations(saves.first().copied())?;
        put_in_order(&mut interrupted);
        let kills = self.kills_at_acknowledgements(saves).into_iter();
        let mut all = Vec::from_iter(kills.chain(interrupted));
        for kill in temp_files::kills(self.recording) {
            all.push(self.with_temp_files(kill)?);
        }
        let exit = CrashSpec::kill(self.profile, self.recording.events.len());
        if exit.at > 0 && !all.iter().any(|state| state.key() == exit.to_string()) {
            all.push(self.at_exit(exit)?);
        }
        Ok(all)
    }

    /// No other crash is sure to be taken, or to leave all the data.
    fn at_exit(&self, crash: CrashSpec) -> io::Result<Sampled> {
        let Moment {
            disk, acknowledged, ..
        } = moment(self.recording, self.profile, crash.at)?;
        Ok(Sampled {
            tear: Tear::None,
            last_event: LastEvent::Other,
            path: self.outline.steps[crash.at - 1].path.to_string(),
            crash,
            acknowledged,
            before: disk.fork(),
            after: disk.fork(),
            disk,
            leftovers: Vec::new(),
            is_only_unsynced: true,
            temp_files: None,
        })
    }

    fn with_temp_files(&self, kill: Kill) -> io::Result<Sampled> {
        let Moment {
            disk, acknowledged, ..
        } = moment(self.recording, self.profile, kill.at)?;
        let at_exit = files_of((self.reference)(usize::MAX));
        let (last_event, path) = match self.recording.events[kill.at - 1].op {
            Op::Print { .. } => (LastEvent::Acknowledgement, &*kill.names[0]),
            _ => (LastEvent::Other, &*self.outline.steps[kill.at - 1].path),
        };
        Ok(Sampled {
            crash: CrashSpec::kill(self.profile, kill.at),
            tear: Tear::None,
            last_event,
            path: path.to_owned(),
            acknowledged,
            before: disk.fork(),
            after: disk.fork(),
            leftovers: leftovers(&files_of(&disk), &at_exit, &at_exit),
            disk,
            is_only_unsynced: false,
            temp_files: Some(kill),
        })
    }

    /// Their leftovers are what a clean exit would have changed. Later kills come first.
    fn kills_at_acknowledgements(&self, saves: &[usize]) -> Vec<Sampled> {
        let events = self.recording.events.iter().enumerate();
        let prints = Vec::from_iter(events.filter(|(_, event)| event.op.is_print()));
        let at_exit = files_of((self.reference)(usize::MAX));
        let mut signatures = BTreeSet::new();
        let mut kills = Vec::new();
        for &acknowledged in saves.iter().rev() {
            let disk = (self.reference)(acknowledged);
            let leftovers = leftovers(&files_of(disk), &at_exit, &at_exit);
            let Some((path, _)) = leftovers.first() else {
                continue;
            };
            // Earlier data differs anyway, so an earlier kill is worth a run only for a further file.
            let has_new_file = leftovers.iter().any(|(_, how)| how.is_new());
            if Some(&acknowledged) != saves.last() && !has_new_file {
                continue;
            }
            let (print, _) = prints[acknowledged - 1];
            let kill = Sampled {
                crash: CrashSpec::kill(self.profile, print + 1),
                tear: Tear::None,
                last_event: LastEvent::Acknowledgement,
                path: path.clone(),
                acknowledged,
                disk: disk.fork(),
                before: disk.fork(),
                after: disk.fork(),
                leftovers,
                is_only_unsynced: false,
                temp_files: None,
            };
            if signatures.insert(Signature::of(
                &kill,
                self.transients,
                Phase::Early,
                /* follows_overwrite */ false,
            )) {
                kills.push(kill);
            }
        }
        kills
    }

    /// One crash for each signature, in the order of the events. `first_save`: its acknowledgement, from 1.
    fn interrupted_operations(&self, first_save: Option<usize>) -> io::Result<Vec<Sampled>> {
        let saved_at = first_save.map(|line| after_lines(self.recording)[line - 1]);
        let operations = self.operations(saved_at.unwrap_or(usize::MAX));
        let around = operations.keys().flat_map(|event| [*event, event + 1]);
        let mut signatures = BTreeSet::new();
        let mut chosen = Vec::new();
        let mut previous: Option<Moment> = None;
        for moment in moments(self.recording, self.profile, BTreeSet::from_iter(around))? {
            let after = moment?;
            if let Some(before) = previous.take()
                && let Some(phase) = operations.get(&before.at)
            {
                let states = self.crashes_between(&before, &after).into_iter();
                let states = states.filter(|state| {
                    let leaves_new_file = state.leftovers.iter().any(|(_, how)| how.is_new());
                    *phase != Phase::AfterSave || state.tear == Tear::None && leaves_new_file
                });
                let is_write = matches!(self.recording.events[before.at].op, Op::Write { .. });
                let is_overwrite = is_write && self.outline.steps[before.at].in_place;
                chosen.extend(states.filter(|state| {
                    signatures.insert(Signature::of(state, self.transients, *phase, is_overwrite))
                }));
            }
            previous = Some(after);
        }
        Ok(chosen)
    }

    /// The events to interrupt: the first operation of each kind, the first from the event `saved_at` on that
    /// has a transient entry beside it, and some more appends.
    fn operations(&self, saved_at: usize) -> BTreeMap<usize, Phase> {
        let mut kinds: BTreeMap<OperationKind, Vec<usize>> = BTreeMap::new();
        let mut existing: BTreeMap<Identity, &str> = BTreeMap::new();
        let mut created = self.transients.created.iter().peekable();
        for (event, recorded) in self.recording.events.iter().enumerate() {
            if let Op::Unlink { path } | Op::RemoveDir { path } | Op::Rename { from: path, .. } =
                &recorded.op
            {
                existing.retain(|_, other| other != path);
            }
            if let Some((path, _)) = created.next_if(|(_, at)| *at == event) {
                existing.insert(self.transients.identity(path), path);
            }
            if let Some(kind) = self.kind_of(event, existing.keys().cloned().collect()) {
                kinds.entry(kind).or_default().push(event);
            }
        }
        let mut chosen = BTreeMap::new();
        for (kind, events) in kinds {
            let mut early_count = 1;
            if kind.is_append {
                early_count = APPENDS_AT_EACH_END;
                let late = events.iter().rev().take(APPENDS_AT_EACH_END);
                chosen.extend(late.map(|event| (*event, Phase::Late)));
            } else if !kind.beside.is_empty() {
                let next = events.iter().find(|event| **event >= saved_at);
                chosen.extend(next.map(|event| (*event, Phase::AfterSave)));
            }
            let early = events.iter().take(early_count);
            chosen.extend(early.map(|event| (*event, Phase::Early)));
        }
        chosen
    }

    /// `None` for an event that leaves nothing half done.
    fn kind_of(&self, index: usize, beside: BTreeSet<Identity>) -> Option<OperationKind> {
        let event = &self.recording.events[index];
        let crosses = match &event.op {
            // The order in which mapped pages were recorded is arbitrary, so only their last one counts.
            Op::Write { by: By::Map, .. } if self.is_store(index + 1) => return None,
            Op::Write { by: By::Map, .. } => [false; 2],
            Op::Print { .. }
            | Op::Mode { .. }
            | Op::Sync { .. }
            | Op::SyncDir { .. }
            | Op::SyncRange { .. }
            | Op::SyncAll => return None,
            Op::Write { offset, data, .. } => {
                [SECTOR, PAGE].map(|unit| offset % unit + data.len() as u64 > unit)
            }
            _ => [false; 2],
        };
        Some(OperationKind {
            is_append: self.appends.contains(&index),
            shape: self.outline.steps[index].shape,
            file: self.transients.identity(&self.outline.steps[index].path),
            beside,
            stack: event.stack,
            crosses,
        })
    }

    fn is_store(&self, event: usize) -> bool {
        let event = self.recording.events.get(event);
        event.is_some_and(|event| matches!(event.op, Op::Write { by: By::Map, .. }))
    }

    /// The first of the events that a crash after this one tears. The stores that a sync is about to save are torn as
    /// one write, whatever their order. Other maps, such as an index that is never synced, are left whole.
    fn torn_from(&self, event: usize) -> usize {
        let events = &self.recording.events;
        let is_synced_next = events
            .get(event + 1)
            .is_some_and(|next| matches!(next.op, Op::Sync { .. } | Op::SyncRange { .. }));
        if !self.is_store(event) {
            event
        } else if is_synced_next {
            let stores = (0..event)
                .rev()
                .take_while(|earlier| self.is_store(*earlier));
            stores.last().unwrap_or(event)
        } else {
            event + 1
        }
    }

    /// The different states that a crash in one operation leaves, except those that the program
    /// also has at an acknowledgement, with as much synced.
    fn crashes_between(&self, before: &Moment, after: &Moment) -> Vec<Sampled> {
        let at_last = files_of((self.reference)(after.acknowledged));
        let at_next = files_of((self.reference)(after.acknowledged + 1));
        let is_store = self.is_store(before.at);
        // Before its last page, a map is torn too. It is whole if all stores are lost.
        let untorn = [(!is_store).then_some(before), Some(after)].into_iter();
        let untorn = Vec::from_iter(untorn.flatten().map(|moment| files_of(&moment.disk)));
        let mut seen = vec![at_last.clone(), at_next.clone()];
        let mut states = Vec::new();
        for (tear, crash) in tears(after, self.torn_from(before.at), self.profile) {
            let disk = after.after(&crash);
            let files = files_of(&disk);
            // The profile's rules may have kept or lost the whole write.
            let is_tear_void =
                tear != Tear::None && untorn.contains(&files) || tear == Tear::Zeros && is_store;
            let is_only_unsynced = tear == Tear::None
                && files == at_next
                && files != at_last
                && self.is_synced_next(after.at);
            if is_tear_void || seen.contains(&files) && !is_only_unsynced {
                continue;
            }
            states.push(Sampled {
                crash,
                tear,
                last_event: self.last_event(before.at, &at_next),
                path: self.outline.steps[before.at].path.to_string(),
                acknowledged: after.acknowledged,
                disk,
                before: before.disk.fork(),
                after: after.disk.fork(),
                leftovers: leftovers(&files, &at_last, &at_next),
                is_only_unsynced,
                temp_files: None,
            });
            seen.push(files);
        }
        states
    }

    /// Whether the program syncs between this moment and its next acknowledgement or its exit.
    fn is_synced_next(&self, at: usize) -> bool {
        let later = self.recording.events[at..].iter().map(|event| &event.op);
        let mut of_save = later.take_while(|op| !op.is_print());
        of_save.any(|op| matches!(op, Op::Sync { .. } | Op::SyncDir { .. } | Op::SyncAll))
    }

    /// `at_next`: the files at the acknowledgement that follows the event.
    fn last_event(&self, event: usize, at_next: &Files) -> LastEvent {
        let step = &self.outline.steps[event];
        let op = &self.recording.events[event].op;
        let is_mapped = || {
            let mut pages = self.recording.events.iter().filter_map(|it| it.op.page());
            pages.any(|(file, _)| Some(file) == op.file())
        };
        let grows_file = matches!(op, Op::Write { .. }) && !step.in_place;
        if self.appends.contains(&event) {
            LastEvent::Append
        } else if grows_file && at_next.contains_key(&*step.path) && !is_mapped() {
            LastEvent::FirstRecord
        } else {
            LastEvent::Other
        }
    }
}

/// The crashes at this moment that keep everything but a part of the events from `first` on.
fn tears(moment: &Moment, first: usize, profile: Profile) -> Vec<(Tear, CrashSpec)> {
    let pending = |is_wanted: fn(Part) -> bool| -> Vec<EventEffect> {
        let all = moment.pending.iter().copied();
        let of_last = all.filter(|effect| effect.event >= first);
        of_last.filter(|effect| is_wanted(effect.part)).collect()
    };
    let lengths = pending(|part| matches!(part, Part::PartialSize(1..) | Part::Size));
    let sectors = pending(|part| matches!(part, Part::Sector(_)));
    let (first_sector, later_sectors) = sectors.split_at(sectors.len().min(1));
    let losses = [
        (Tear::Length, &lengths[..]),
        (Tear::Zeros, &sectors[..]),
        (Tear::End, later_sectors),
        // Some filesystems write new blocks before the length, and can lose only the earlier sectors.
        (Tear::Start, first_sector),
    ];
    let kill = CrashSpec::kill(profile, moment.at);
    let mut crashes = Vec::new();
    for (tear, lost) in losses.into_iter().filter(|(_, lost)| !lost.is_empty()) {
        let mut crash = kill.clone();
        crash.lost.extend(lost);
        crashes.push((tear, crash));
    }
    crashes.push((Tear::None, kill));
    crashes
}

/// Logs come first, and each file gets its first crash before any file gets its second.
fn put_in_order(states: &mut [Sampled]) {
    states.sort_by_key(|state| (state.last_event, state.tear));
    let mut turns: BTreeMap<String, usize> = BTreeMap::new();
    states.sort_by_cached_key(|state| {
        let turn = turns.entry(role(&state.path)).or_default();
        *turn += 1;
        (state.last_event != LastEvent::Append, *turn)
    });
}
