//! Level 2 by its definition, without any code of the search: it tries every subset of the unsynced
//! changes at every crash point, and carries out each power cut.

use afterimage_disk::disk::{Fates, Part, Profile, SimFs, Unit};
use afterimage_disk::recording::{Player, Recording, prepare};

/// The disk before each event and after the last, with the number of acknowledgements.
pub fn moments(recording: &Recording, profile: Profile) -> Vec<(SimFs, usize)> {
    let disk = prepare(recording, profile).unwrap();
    let mut player = Player::new(recording, &disk).unwrap();
    let (mut moments, mut acks) = (vec![(disk.fork(), 0)], 0);
    for event in &recording.events {
        player.play(&event.op).unwrap();
        acks += usize::from(event.op.is_print());
        moments.push((disk.fork(), acks));
    }
    moments
}

/// Each state of level 2 that shows no bytes of deleted files.
pub fn states(recording: &Recording, profile: Profile) -> Vec<(SimFs, usize)> {
    let mut states = Vec::new();
    for (disk, acks) in moments(recording, profile) {
        let mut units = disk.pending();
        units.retain(|unit| matches!(unit.part, Part::Name | Part::Sector(_) | Part::Size));
        let is_data = |unit: &Unit| matches!(unit.part, Part::Sector(_));
        let changes = units.chunk_by(|a, b| a.op == b.op && is_data(a) && is_data(b));
        let changes: Vec<&[Unit]> = changes.collect();
        for kept in 0..1u32 << changes.len() {
            if (0..=changes.len()).any(|prefix| (kept ^ ((1 << prefix) - 1)).count_ones() <= 2) {
                let kept = (0..changes.len()).filter(|change| kept >> change & 1 == 1);
                let keep = kept.flat_map(|change| changes[change]).copied().collect();
                let crashed = disk.fork();
                crashed.power_cut_unreported(&Fates::Explicit(keep));
                states.push((crashed, acks));
            }
        }
    }
    states
}
