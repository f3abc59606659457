//! Tells a workload that *starts over* from a store that loses its data at a restart. Both print the first run's
//! lines again. But if that run's saves have added up, a second run that lacks them has lost data.

use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;

use afterimage_disk::disk::{Kind, Profile, SimFs};
use xxhash_rust::xxh3::xxh3_64;

use crate::check::NextRun;
use crate::faults::moment;
use crate::recording::Recording;
use crate::tmpdir;

const EXTENT_BYTES: usize = 1 << 20;

/// `run` follows the clean exit of `first`.
pub(super) fn starts_over(first: &Recording, run: &NextRun, profile: Profile) -> io::Result<bool> {
    let lines = run.recording.printed_bytes().split_off(run.earlier_lines());
    let first_line = first.events.iter().position(|event| event.op.is_print());
    let Some(first_line) = first_line.filter(|_| lines == first.printed_bytes()) else {
        return Ok(false);
    };
    let early = words(&moment(first, profile, first_line + 1)?.disk);
    let all = words(&moment(first, profile, first.events.len())?.disk);
    Ok(early == all || !early.is_subset(&all))
}

/// A written check shows no data, so the words in the files stand for it.
fn words(disk: &SimFs) -> BTreeSet<u64> {
    let mut words = BTreeSet::new();
    for entry in tmpdir::visible_entries(disk) {
        if let Kind::File { .. } = entry.kind {
            let ControlFlow::Continue(()) =
                disk.extents::<!>(entry.id, EXTENT_BYTES, |_, bytes| {
                    let found = bytes.split(|byte| !byte.is_ascii_alphanumeric());
                    words.extend(found.filter(|word| !word.is_empty()).map(xxh3_64));
                    ControlFlow::Continue(())
                });
        }
    }
    words
}
