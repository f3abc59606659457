//! Level 2 by its definition, without any code of the search: at every crash point, it carries out
//! each power cut that keeps a prefix of the unsynced changes, with up to two exceptions.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_disk::disk::{Fates, OpId, Part, Profile, SimFs, Unit};
use afterimage_disk::explain::{CrashSpec, EventEffect};
use afterimage_disk::recording::{Outline, Player, Recording, prepare};

/// The directory that is a disk of its own, if a program has one.
pub const SECOND_DISK: &str = "mnt";

/// A step of a replay, to which syncs may be added.
#[derive(Debug, Clone)]
pub enum Action {
    Play(usize),
    /// It takes no operation number, so later operations show the same garbage as without it.
    SyncAll,
}

pub struct Moment {
    pub disk: SimFs,
    pub acks: usize,
    /// The event of each operation that left something unsynced, and whether it is on the second
    /// disk.
    origins: BTreeMap<OpId, (usize, bool)>,
    is_within_write_back: bool,
}

pub fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(dir, _)| dir)
}

/// Whether this event and the one before it are mapped pages, whose order is unknown.
pub fn is_within_write_back(recording: &Recording, event: usize) -> bool {
    recording.written_back_with(event).start < event
}

/// The disk before each event and after the last.
pub fn moments(recording: &Recording, profile: Profile) -> Vec<Moment> {
    let actions = (0..recording.events.len()).map(Action::Play);
    replay(recording, profile, actions)
}

/// The disk at the start, and after each event that the actions play.
pub fn replay(
    recording: &Recording,
    profile: Profile,
    actions: impl IntoIterator<Item = Action>,
) -> Vec<Moment> {
    let (disk, outline) = (prepare(recording, profile).unwrap(), Outline::of(recording));
    let mut player = Player::new(recording, &disk).unwrap();
    let (mut acks, mut origins) = (0, BTreeMap::new());
    let mut moments = vec![Moment {
        disk: disk.fork(),
        acks,
        origins: origins.clone(),
        is_within_write_back: false,
    }];
    for action in actions {
        match action {
            Action::SyncAll => disk.sync_all(),
            Action::Play(event) => {
                player.play_event(event).unwrap();
                acks += usize::from(recording.events[event].op.is_print());
                let is_on_second = parent(&outline.steps[event].path) == SECOND_DISK;
                for unit in disk.pending() {
                    origins.entry(unit.op).or_insert((event, is_on_second));
                }
                moments.push(Moment {
                    disk: disk.fork(),
                    acks,
                    origins: origins.clone(),
                    is_within_write_back: is_within_write_back(recording, moments.len()),
                });
            }
        }
    }
    moments
}

impl Moment {
    fn is_on_second_disk(&self, unit: &Unit) -> bool {
        self.origins[&unit.op].1
    }

    pub fn has_changes_on_both_disks(&self) -> bool {
        let units = self.disk.pending();
        BTreeSet::from_iter(units.iter().map(|unit| self.is_on_second_disk(unit))).len() > 1
    }

    fn power_cut(&self, kept: impl IntoIterator<Item = Unit>) -> SimFs {
        let crashed = self.disk.fork();
        crashed.power_cut_unreported(&Fates::Explicit(kept.into_iter().collect()));
        crashed
    }

    pub fn crashed(&self, crash: &CrashSpec) -> SimFs {
        self.power_cut(self.disk.pending().into_iter().filter(|unit| {
            let (event, part) = (self.origins[&unit.op].0, unit.part);
            crash.keeps(EventEffect { event, part })
        }))
    }

    /// Each state of level 2 that shows no bytes of deleted files. The power fails on all disks at
    /// once, and on each alone.
    fn states(&self) -> Vec<SimFs> {
        let mut units = self.disk.pending();
        units.retain(|unit| matches!(unit.part, Part::Name | Part::Sector(_) | Part::Size));
        let mut cuts = vec![(units.clone(), Vec::new())];
        if self.has_changes_on_both_disks() && !self.is_within_write_back {
            let (second, first): (Vec<_>, Vec<_>) =
                units.iter().partition(|unit| self.is_on_second_disk(unit));
            cuts.extend([(first.clone(), second.clone()), (second, first)]);
        }
        let mut states = Vec::new();
        for (at_risk, safe) in cuts {
            let is_data = |unit: &Unit| matches!(unit.part, Part::Sector(_));
            let changes = at_risk.chunk_by(|a, b| a.op == b.op && is_data(a) && is_data(b));
            let changes: Vec<&[Unit]> = changes.collect();
            for kept in level_2(changes.len()) {
                let kept = (0..changes.len()).filter(|change| kept >> change & 1 == 1);
                let kept = kept.flat_map(|change| changes[change]).chain(&safe);
                states.push(self.power_cut(kept.copied()));
            }
        }
        states
    }
}

/// The sets of so many changes that level 2 keeps, as bits.
fn level_2(changes: usize) -> BTreeSet<u64> {
    let flips = Vec::from_iter((0..changes).map(|change| 1 << change).chain([0]));
    let mut sets = BTreeSet::new();
    for prefix in (0..=changes).map(|len| (1 << len) - 1) {
        for one in &flips {
            sets.extend(flips.iter().map(|other| prefix ^ (one | other)));
        }
    }
    sets
}

/// The states of all these moments, each once, with the number of acknowledgements.
pub fn states(moments: &[Moment]) -> impl Iterator<Item = (SimFs, usize)> {
    let mut seen = BTreeSet::new();
    let states = moments.iter().flat_map(|moment| {
        let states = moment.states().into_iter();
        states.map(|disk| (disk, moment.acks))
    });
    states.filter(move |(disk, acks)| seen.insert((disk.image_hash(), *acks)))
}
