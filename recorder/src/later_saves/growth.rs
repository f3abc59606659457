//! Tells a workload that *starts over* from a store that loses its data at a restart. Both do again what the
//! first run did. But if that run's saves have *added up*, a second run that has less has lost data.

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

/// Data in any format. Lines would not do, because a store may keep all its records in one.
#[derive(Default, PartialEq)]
pub(super) struct Words {
    pub count: usize,
    hashes: BTreeSet<u64>,
}

impl Words {
    pub fn of(text: &str) -> Self {
        let mut words = Words::default();
        words.add(text.as_bytes());
        words
    }

    fn in_files(disk: &SimFs) -> Self {
        let mut words = Words::default();
        for entry in tmpdir::visible_entries(disk) {
            if let Kind::File { .. } = entry.kind {
                let ControlFlow::Continue(()) =
                    disk.extents::<!>(entry.id, EXTENT_BYTES, |_, bytes| {
                        words.add(bytes);
                        ControlFlow::Continue(())
                    });
            }
        }
        words
    }

    fn add(&mut self, bytes: &[u8]) {
        let words = bytes.split(|byte| !byte.is_ascii_alphanumeric());
        for word in words.filter(|word| !word.is_empty()) {
            self.count += 1;
            self.hashes.insert(xxh3_64(word));
        }
    }

    /// A save that adds a record may also replace some words, such as a count or a checksum.
    pub fn add_to(&self, early: &Words) -> bool {
        let kept = early.hashes.intersection(&self.hashes).count();
        self.count > early.count && 2 * kept >= early.hashes.len()
    }
}

/// `run` follows the clean exit of `first`. A written check shows no data, so the files stand for it.
pub(super) fn starts_over(first: &Recording, run: &NextRun, profile: Profile) -> io::Result<bool> {
    let lines = run.recording.printed_bytes().split_off(run.earlier_lines());
    let first_line = first.events.iter().position(|event| event.op.is_print());
    let Some(first_line) = first_line.filter(|_| lines == first.printed_bytes()) else {
        return Ok(false);
    };
    let words = |at| moment(&run.recording, profile, at).map(|at| Words::in_files(&at.disk));
    let all = words(first.events.len())?;
    Ok(!all.add_to(&words(first_line + 1)?) && all == words(run.recording.events.len())?)
}
