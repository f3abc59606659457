//! Finds the moments of a run that `--in-between` does not accept.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::recording::{Node, Op, Recording};

#[derive(Clone, Copy, PartialEq)]
enum Begun {
    New,
    Emptied,
    /// Emptied, and written since.
    Rewritten,
}

/// The moments among these events at which a file is half made, so that they are no commits. A file
/// that is emptied or made again is so until its last write before a sync. A new one may be a log,
/// and is so only until its first write. One that is written from its start and then cut off is so
/// until then.
pub fn unfinished(recording: &Recording, events: Range<usize>) -> BTreeSet<usize> {
    let old = recording.before.iter();
    let old = old.filter(|old| matches!(old.node, Node::File { .. }));
    let mut used_paths: BTreeSet<&str> = old.map(|old| &*old.path).collect();
    // By file: the first moment not yet counted.
    let (mut begun, mut overwritten) = (BTreeMap::new(), BTreeMap::new());
    let mut moments = BTreeSet::new();
    for (at, event) in recording.events[..events.end].iter().enumerate() {
        match &event.op {
            Op::Create { path, file, .. } => {
                let is_new = used_paths.insert(path);
                let stage = if is_new { Begun::New } else { Begun::Emptied };
                begun.insert(*file, (at + 1, stage));
            }
            Op::Rename { to: path, .. } | Op::Link { path, .. } => drop(used_paths.insert(path)),
            Op::SetLen { file, len: 0 } => drop(begun.insert(*file, (at + 1, Begun::Emptied))),
            Op::SetLen { file, .. } => {
                if let Some(from) = overwritten.remove(file) {
                    moments.extend(events.start.max(from)..=at);
                }
            }
            Op::Write { file, offset, .. } => {
                if let Some((from, stage)) = begun.remove(file) {
                    moments.extend(from.max(events.start)..=at);
                    let rewritten = (*file, (at + 1, Begun::Rewritten));
                    begun.extend((stage != Begun::New).then_some(rewritten));
                } else if *offset == 0 {
                    overwritten.entry(*file).or_insert(at + 1);
                }
            }
            Op::Sync { file, .. } => {
                begun.retain(|other, (_, stage)| other != file || *stage == Begun::Emptied);
                overwritten.remove(file);
            }
            Op::Print { .. } => {
                begun.clear();
                overwritten.clear();
            }
            _ => (),
        }
    }
    moments
}
