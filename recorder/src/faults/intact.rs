//! Tells which files a fault has left intact, although they differ from those of the run without it.
//! Keys, identifiers and times differ from run to run.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_disk::disk::{Kind, SimFs};
use afterimage_disk::recording::FileNames;

use super::describe::{Files, by_path};
use super::launch::FaultRun;
use crate::recording::{FileId, Op, Recording};

/// What two runs without a fault have left at their ends.
pub(super) struct UsualFiles([Files; 2]);

/// The changes that have given a file its present contents.
#[derive(Default)]
struct Version {
    /// The first event after the file was created or emptied.
    start: usize,
    last_change: usize,
    changes: u64,
    bytes_written: u64,
}

/// The files of a run after so many events.
pub(super) struct WrittenFiles {
    names: FileNames,
    versions: BTreeMap<FileId, Version>,
}

impl WrittenFiles {
    pub fn at(recording: &Recording, end: usize) -> Self {
        let mut versions: BTreeMap<FileId, Version> = BTreeMap::new();
        for (at, event) in recording.events[..end].iter().enumerate() {
            let (file, bytes) = match &event.op {
                Op::Create { file, .. } | Op::SetLen { file, len: 0 } => {
                    let empty = Version {
                        start: at + 1,
                        last_change: at,
                        ..Version::default()
                    };
                    versions.insert(*file, empty);
                    continue;
                }
                Op::Write { file, data, .. } => (file, data.len() as u64),
                Op::SetLen { file, .. } | Op::Allocate { file, .. } => (file, 0),
                _ => continue,
            };
            let version = versions.entry(*file).or_default();
            version.last_change = at;
            version.changes += 1;
            version.bytes_written += bytes;
        }
        let names = FileNames::at(recording, end);
        WrittenFiles { names, versions }
    }

    fn get(&self, path: &str) -> Option<(FileId, &Version)> {
        let file = self.names.get(path)?;
        Some((file, self.versions.get(&file)?))
    }
}

impl UsualFiles {
    pub fn new(ends: [&SimFs; 2]) -> Self {
        UsualFiles(ends.map(by_path))
    }

    /// The intact ones among the files `found` after `at` events of the run. `usual`: the files of
    /// the run without a fault at the same step.
    pub fn intact(
        &self,
        run: &FaultRun,
        at: usize,
        found: &SimFs,
        usual: &WrittenFiles,
    ) -> BTreeSet<String> {
        let (struck, written) = (run.struck(), WrittenFiles::at(&run.recording, at));
        let failed = struck.failed_writes.iter().filter_map(|(path, event)| {
            Some((FileNames::at(&run.recording, *event).get(path)?, *event))
        });
        let failed = BTreeSet::from_iter(failed);
        let is_intact = |path: &String, kind: &Kind| {
            let [one, other] = self.0.each_ref().map(|files| files.get(path));
            let varies = one != other;
            // The program may have got further than its last acknowledgement.
            if one == Some(kind) {
                return true;
            }
            let Some(((file, version), (usual_file, usual))) =
                written.get(path).zip(usual.get(path))
            else {
                return varies && matches!(kind, Kind::Symlink { .. });
            };
            let mut failures = failed.range((file, version.start)..=(file, usize::MAX));
            let is_complete = version.bytes_written == usual.bytes_written
                || version.changes == usual.changes && failures.next().is_none();
            // After the fault, the program may also have written wrong data in full.
            let precedes_fault = file == usual_file && version.last_change < struck.call.event;
            is_complete && (varies || precedes_fault)
        };
        let mut files = by_path(found);
        files.retain(|path, kind| is_intact(path, kind));
        files.into_keys().collect()
    }
}
