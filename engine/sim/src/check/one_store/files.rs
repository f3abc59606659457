//! Checks how a single store treats its files, from their names and bytes.

use afterimage_sim::disk::SimFs;
use afterimage_sim::report::Finding;
use afterimage_sim::verdict::RuleId;

use crate::check::on_disk::copies::names;
use crate::check::on_disk::stored::StoredSlot;

/// A torn write of the hard state is harmless only if it spares the current slot, and if that slot
/// tells it from bit rot.
pub(crate) fn check_next_slot(sequence_before: u64, slot: &StoredSlot) -> Option<Finding> {
    let problem = if sequence_before >= slot.sequence {
        "the hard state is written over its current slot"
    } else if slot.has_wrong_link {
        "the hard state's new slot lacks the CRC of the other slot"
    } else {
        return None;
    };
    Some(Finding::new(RuleId::AlwaysRecoverable, problem))
}

/// An open that refuses must leave the evidence for a repair.
pub(crate) fn check_refusal(before: &SimFs, after: &SimFs) -> Option<Finding> {
    let [before, after] = [before, after].map(|disk| {
        let mut names = names(disk);
        names.retain(|name| name != "LOCK" && !name.ends_with(".tmp"));
        names
    });
    let problem = "an open refuses, and has changed the directory";
    (before != after).then(|| Finding::new(RuleId::BadFileReported, problem))
}
