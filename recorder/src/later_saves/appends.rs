//! Finds the *logs* of a recording: the files that the program appends to.

use std::collections::BTreeSet;

use afterimage_disk::recording::Outline;

use crate::recording::{Op, Recording};
use crate::tmpdir;

/// The events that append to a log. A file that is written in pieces and then synced is no log: a
/// log grows after it was there at the start, at a sync or at an acknowledgement.
pub(super) fn appends(recording: &Recording, outline: &Outline) -> BTreeSet<usize> {
    let (mut unfinished, mut logs) = (BTreeSet::new(), BTreeSet::new());
    let mut writes = Vec::new();
    for (index, (event, step)) in recording.events.iter().zip(&outline.steps).enumerate() {
        match event.op {
            Op::Create { file, .. }
            | Op::CreateUnnamed { file, .. }
            | Op::SetLen { file, len: 0 } => drop(unfinished.insert(file)),
            Op::Sync { file, .. } => drop(unfinished.remove(&file)),
            Op::Print { .. } => unfinished.clear(),
            Op::Write { file, .. } if !step.in_place && !tmpdir::contains(&step.path) => {
                logs.extend((!unfinished.contains(&file)).then_some(file));
                writes.push((index, file));
            }
            _ => (),
        }
    }
    let appends = writes.into_iter().filter(|(_, file)| logs.contains(file));
    appends.map(|(index, _)| index).collect()
}
