//! A recording, played on a simulated disk that can be looked at after any event.
//!
//! To find out whether a sync is missing, the recording can be played with additional syncs.

use std::cell::LazyCell;
use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::ops::{ControlFlow, Range};

use super::crash::{CrashSpec, EventEffect};
use super::events::Events;
use crate::disk::{CrashPredictor, Fates, Keep, Part, Profile, SimFs, Unit};
use crate::recording::{Op, Player, Recording, SyncScope, prepare};

/// Syncs to add to a recording, each right before the event with this number.
pub(super) type Syncs = BTreeSet<(usize, SyncScope)>;

#[derive(Clone)]
pub(super) struct Timeline<'a> {
    recording: &'a Recording,
    pub profile: Profile,
    /// The disk as the program found it.
    start: SimFs,
    /// Everything is synced right before this event.
    all_synced_before: Option<usize>,
}

/// The disk at the moment `at`. Events are played in order, except for mapped pages around a sync.
pub(super) struct ReplayedDisk {
    pub at: usize,
    profile: Profile,
    /// The number of lines that had been printed.
    pub promised: usize,
    pub disk: SimFs,
    /// An added sync comes next, among mapped pages. Only with that sync is this a crash point.
    pub is_before_page_sync: bool,
    /// Leads from the disk's operation n (a change or a sync) back to its event: `origins[n - 1]`.
    origins: imbl::Vector<Origin>,
}

#[derive(Clone, Copy)]
struct Origin {
    event: usize,
    /// The number that its file has on the disk.
    file: Option<u64>,
}

impl<'a> Timeline<'a> {
    pub fn new(recording: &'a Recording, profile: Profile) -> io::Result<Self> {
        Ok(Timeline {
            recording,
            profile,
            start: prepare(recording, profile)?,
            all_synced_before: None,
        })
    }

    /// The same timeline, with everything made durable right before this event.
    pub fn with_all_synced_before(&self, event: usize) -> Self {
        Timeline {
            all_synced_before: Some(event),
            ..self.clone()
        }
    }

    /// Plays the recording with these syncs. Calls `visit` at each moment of the range, in order,
    /// until it returns `Break`.
    pub fn walk(
        &self,
        syncs: &Syncs,
        range: Range<usize>,
        mut visit: impl FnMut(&ReplayedDisk) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let disk = self.start.fork();
        let mut player = Player::new(self.recording, &disk)?;
        disk.record_ops(true);
        let mut moment = ReplayedDisk {
            at: 0,
            profile: self.profile,
            promised: 0,
            disk,
            is_before_page_sync: false,
            origins: imbl::Vector::new(),
        };
        let mut syncs = syncs.iter().peekable();
        // The recorded order of mapped pages is arbitrary. Those that an added sync is to precede
        // are played `late`, after the `early` ones and the sync.
        let (mut early, mut page_syncs, mut late) = (VecDeque::new(), Vec::new(), VecDeque::new());
        for at in 0..range.end {
            moment.at = at;
            moment.is_before_page_sync = early.is_empty() && !page_syncs.is_empty();
            if range.contains(&at) && visit(&moment).is_break() {
                break;
            }
            if at == self.recording.events.len() {
                break;
            }
            if self.all_synced_before == Some(at) {
                moment.disk.unnumbered(|| player.play(&Op::SyncAll))?;
            }
            let mut last_pages = BTreeSet::new();
            while let Some((_, scope)) = syncs.next_if(|(before, _)| *before <= at) {
                match scope {
                    SyncScope::Pages { last, .. } => {
                        page_syncs.push(scope);
                        last_pages.extend(last.iter().copied().map(Some));
                    }
                    _ => moment.disk.unnumbered(|| player.sync(scope))?,
                }
            }
            if !last_pages.is_empty() {
                let is_late =
                    |it: &usize| last_pages.contains(&self.recording.events[*it].op.page());
                (late, early) = self.recording.written_back_with(at).partition(is_late);
            }
            for scope in page_syncs.extract_if(.., |_| early.is_empty()) {
                moment.disk.unnumbered(|| player.sync(scope))?;
            }
            let played = early.pop_front().or_else(|| late.pop_front()).unwrap_or(at);
            let event = &self.recording.events[played];
            moment.promised += usize::from(event.op.is_print());
            player.play_event(played).map_err(|error| {
                let what = format!("event {played}, {}: {error}", event.op.kind());
                io::Error::new(error.kind(), what)
            })?;
            let ops = moment.disk.take_ops();
            let mutating = ops.iter().filter(|op| op.kind.mutates());
            moment.origins.extend(mutating.map(|op| Origin {
                event: played,
                file: op.file,
            }));
        }
        Ok(())
    }

    /// The moments after these numbers of events, in ascending order. Skips those past the end.
    pub fn moments(
        &self,
        syncs: &Syncs,
        at: impl IntoIterator<Item = usize>,
    ) -> io::Result<Vec<ReplayedDisk>> {
        let (wanted, mut found) = (BTreeSet::from_iter(at), Vec::new());
        let end = wanted.last().map_or(0, |last| last + 1);
        self.walk(syncs, 0..end, |moment| {
            found.extend(wanted.contains(&moment.at).then(|| moment.fork()));
            ControlFlow::Continue(())
        })?;
        Ok(found)
    }

    /// The disk after this many events.
    pub fn moment(&self, syncs: &Syncs, at: usize) -> io::Result<ReplayedDisk> {
        self.moments(syncs, [at])?.pop().ok_or_else(|| {
            let what = format!("no event {at}, it has {}", self.recording.events.len());
            io::Error::new(io::ErrorKind::InvalidInput, what)
        })
    }
}

/// What is left after a crash.
#[derive(Debug)]
pub struct CrashState {
    pub disk: SimFs,
    /// The number of lines that had been printed by then.
    pub promised: usize,
}

impl CrashState {
    /// # Errors
    ///
    /// If the recording can't be played, or ends before the crash.
    pub fn of(recording: &Recording, crash: &CrashSpec) -> io::Result<Self> {
        let moment = ReplayedDisk::before(recording, crash)?;
        Ok(CrashState {
            disk: moment.crashed(crash),
            promised: moment.promised,
        })
    }
}

impl ReplayedDisk {
    /// The disk right before the crash that an ID names.
    pub fn before(recording: &Recording, crash: &CrashSpec) -> io::Result<Self> {
        let events = LazyCell::new(|| Events::of(recording));
        let sync_of = |it| events.sync_of(it).filter(|(before, _)| *before < crash.at);
        let syncs = crash.write_backs().map(sync_of).collect::<Option<Syncs>>();
        let misfit = || io::Error::new(io::ErrorKind::InvalidInput, "no such write-back");
        Timeline::new(recording, crash.profile)?.moment(&syncs.ok_or_else(misfit)?, crash.at)
    }

    pub fn kill(&self) -> CrashSpec {
        CrashSpec::kill(self.profile, self.at)
    }

    /// The crash that keeps each of the pending effects whose `kept` is true.
    pub fn crash_of(&self, effects: &[EventEffect], kept: &[bool]) -> CrashSpec {
        let mut crash = self.kill();
        for (effect, kept) in effects.iter().zip(kept) {
            // Garbage, a new sector that shows the old bytes of its block, goes wrong if kept.
            if *kept == effect.part.is_garbage() {
                crash.add(*effect);
            }
        }
        crash
    }

    /// A copy that later events do not change.
    pub fn fork(&self) -> ReplayedDisk {
        ReplayedDisk {
            disk: self.disk.fork(),
            origins: self.origins.clone(),
            ..*self
        }
    }

    /// Translates units to effects. Both name the smallest thing that a crash keeps or loses: a
    /// `Unit` by the disk's operation number (from 1), an `EventEffect` by the index of the event.
    pub fn effects(&self, units: &[Unit]) -> Vec<EventEffect> {
        let effect = |unit: &Unit| {
            assert!(unit.op.boot == 0, "one process made the recording");
            EventEffect {
                event: self.origins[unit.op.n as usize - 1].event,
                part: unit.part,
            }
        };
        units.iter().map(effect).collect()
    }

    pub fn predictor(&self) -> Predictor {
        let disk = self.disk.predictor();
        let effects = self.effects(disk.units());
        Predictor { disk, effects }
    }

    /// The file that an earlier event was on, as in [`Entry::id`](crate::disk::Entry::id).
    pub fn file_of(&self, event: usize) -> Option<u64> {
        self.origins.iter().rfind(|one| one.event == event)?.file
    }

    /// The effects that are not durable yet.
    pub fn pending(&self) -> Vec<EventEffect> {
        self.effects(&self.disk.pending())
    }

    /// A crash from another profile, for the unordered disk. That one has more lengths from the
    /// middle of a write, which are lost with its last one.
    pub fn with_all_lengths(&self, crash: &CrashSpec) -> CrashSpec {
        let (mut loss, part) = (crash.clone(), Part::Size);
        for effect in self.pending() {
            if matches!(effect.part, Part::PartialSize(_))
                && crash.lost.contains(&EventEffect { part, ..effect })
            {
                loss.add(effect);
            }
        }
        loss
    }

    /// What this crash really loses, once the profile's rules have added what must persist.
    pub fn resolved(&self, crash: &CrashSpec) -> CrashSpec {
        let predictor = self.predictor();
        let fates = Fates::Explicit(predictor.keep(crash));
        let kept = self.disk.fork().power_cut(&fates).keep;
        let kept = Vec::from_iter(predictor.disk.units().iter().map(|it| kept.contains(*it)));
        self.crash_of(&predictor.effects, &kept)
    }

    /// The disk after this crash.
    pub fn crashed(&self, crash: &CrashSpec) -> SimFs {
        self.crashed_keeping(self.predictor().keep(crash))
    }

    /// The disk after a power cut that keeps this.
    pub fn crashed_keeping(&self, keep: Keep) -> SimFs {
        let disk = self.disk.fork();
        disk.power_cut_unreported(&Fates::Explicit(keep));
        disk
    }
}

/// Predicts what the crashes at one moment leave, without carrying them out.
pub(super) struct Predictor {
    pub disk: CrashPredictor,
    /// One for each of the disk's pending units.
    pub effects: Vec<EventEffect>,
}

impl Predictor {
    fn kept(&self, crash: &CrashSpec) -> Vec<bool> {
        let effects = self.effects.iter();
        effects.map(|effect| crash.keeps(*effect)).collect()
    }

    /// The hash of the image that this crash leaves.
    pub fn image(&mut self, crash: &CrashSpec) -> u64 {
        let kept = self.kept(crash);
        self.disk.hash(&kept)
    }

    /// The crash in the form that the disk takes.
    pub fn keep(&self, crash: &CrashSpec) -> Keep {
        self.disk.keep(&self.kept(crash))
    }
}

/// What a power cut may lose at the moment of this crash.
pub fn pending_before(recording: &Recording, crash: &CrashSpec) -> io::Result<Vec<EventEffect>> {
    Ok(ReplayedDisk::before(recording, crash)?.pending())
}
