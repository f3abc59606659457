//! Two benchmarks on a large log. `run` (W5 in `dev/bench/README.md`) times an open in a child
//! process. `verify` compares `Inspector::verify` with a plain checksum of the same files.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use afterimage_engine::fs::OsReadOnly;
use afterimage_engine::inspect::Inspector;

use crate::large::fill;
use crate::log::{Log, Payloads, Result};
use crate::memory::peak_kib;
use crate::ours::Ours;
use crate::rounds::{interleave, print, timed};
use crate::settings::Settings;

const CHILD: &str = "--open-and-leave";
/// The number of entries in a batch of 1 MiB. A segment has 32 MiB.
const MIB_BATCH: usize = 1 << 10;
const SCAN_BUFFER_BYTES: usize = 1 << 20;

/// A log as a kill leaves it, and its files.
struct LargeLog {
    dir: tempfile::TempDir,
    files: Vec<PathBuf>,
    records: u64,
}

impl LargeLog {
    fn new(settings: &Settings) -> Result<Self> {
        let dir = tempfile::tempdir_in(&settings.dir)?;
        let log = Ours::open(dir.path())?;
        fill(&log, settings.mib)?;
        log.sync()?;
        log.close()?;
        // Make the tail look as in production: a preallocated, half-full segment. An open rewrites
        // the records that no later record shows to be durable. After a bulk load alone, that would
        // be up to 8 MiB, into a segment that is not preallocated.
        let log = Ours::open(dir.path())?;
        let payloads = Payloads::new(1 << 10);
        let mut number = 0;
        let mut append = |batch: usize| -> Result<()> {
            log.append_durable(0, &payloads.batch(number, batch))?;
            number += batch as u64;
            Ok(())
        };
        append(1)?;
        // Fill the segment that the open created. The one after it is preallocated.
        let before = count_segments(dir.path())?;
        while count_segments(dir.path())? == before {
            append(MIB_BATCH)?;
        }
        // Fill that one to a half. End with single entries, so that an open rewrites only the last.
        for batch in [vec![MIB_BATCH; 15], vec![1; 100]].concat() {
            append(batch)?;
        }
        // Closing keeps this state, with the next segment preallocated.
        log.close()?;
        let mut files = std::fs::read_dir(dir.path())?
            .map(|entry| Ok(entry?.path()))
            .collect::<std::io::Result<Vec<_>>>()?;
        files.sort();
        let records = settings.mib * 1024 + number; // an entry has 1 KiB
        Ok(LargeLog {
            dir,
            files,
            records,
        })
    }

    fn evict_caches(&self) -> Result<()> {
        for path in &self.files {
            let file = File::open(path)?;
            file.sync_all()?;
            rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
        }
        // "2" drops dentries and inodes, but not other programs' pages. It needs root.
        let _ = std::fs::write("/proc/sys/vm/drop_caches", "2");
        Ok(())
    }
}

/// Hard-links the file. A `.tmp` file is really copied, so that the open pays for freeing it.
fn link_or_copy(file: &Path, into: &Path) -> Result<()> {
    let to = into.join(file.file_name().ok_or("a file without a name")?);
    if file.extension().is_some_and(|end| end == "tmp") {
        std::fs::copy(file, &to)?;
        File::open(to)?.sync_all()?;
    } else {
        std::fs::hard_link(file, to)?;
    }
    Ok(())
}

fn count_segments(dir: &Path) -> Result<usize> {
    let mut count = 0;
    for entry in std::fs::read_dir(dir)? {
        count += usize::from(entry?.path().extension().is_some_and(|end| end == "seg"));
    }
    Ok(count)
}

/// Times the open with a cold and a warm page cache.
pub fn run(settings: &Settings) -> Result<()> {
    let large = LargeLog::new(settings)?;
    let mut peak = 0;
    let names = ["ours, cold", "ours, warm"];
    let rows = interleave(&names, 1, settings.rounds.min(9), |contestant| {
        // Work on a copy, because an open adds a new segment.
        let copy = tempfile::tempdir_in(&settings.dir)?;
        for file in &large.files {
            link_or_copy(file, copy.path())?;
        }
        if contestant == 0 {
            large.evict_caches()?;
        }
        let (took, kib) = open_in_child(copy.path())?;
        peak = kib.max(peak);
        Ok(took)
    })?;
    let (mib, files) = (settings.mib, large.files.len());
    let title = format!("W5: open a log of {mib} MiB, {files} files");
    print(&title, "opens/s", 1.0, &rows);
    println!("  {:.0} MiB of memory at the most", peak as f64 / 1024.0);
    Ok(())
}

/// Times reading and checksumming the whole log on one thread.
pub fn verify(settings: &Settings) -> Result<()> {
    let large = LargeLog::new(settings)?;
    for warmth in ["cold", "warm"] {
        let names = ["raw scan", "verify"];
        let rows = interleave(&names, 1, settings.rounds.min(5), |contestant| {
            if warmth == "cold" {
                large.evict_caches()?;
            }
            timed(|| match contestant {
                0 => large.files.iter().try_for_each(|path| scan(path)),
                _ => verify_all(large.dir.path(), large.records),
            })
        })?;
        let title = format!("every CRC of {} MiB, {warmth}", settings.mib);
        print(&title, "MiB/s", settings.mib as f64, &rows);
    }
    Ok(())
}

fn scan(path: &Path) -> Result<()> {
    use std::io::Read;
    let mut file = File::open(path)?;
    let mut bytes = vec![0; SCAN_BUFFER_BYTES];
    let mut crc = crc32fast::Hasher::new();
    loop {
        match file.read(&mut bytes)? {
            0 => break,
            got => crc.update(&bytes[..got]),
        }
    }
    std::hint::black_box(crc.finalize());
    Ok(())
}

fn verify_all(dir: &Path, records: u64) -> Result<()> {
    let verified = Inspector::open(Arc::new(OsReadOnly), dir)?.verify()?;
    assert!(verified.is_clean() && verified.records == records);
    Ok(())
}

/// The duration of the open, and the child's peak memory in KiB.
fn open_in_child(dir: &Path) -> Result<(Duration, u64)> {
    let mut child = Command::new(std::env::current_exe()?);
    let output = child.arg(CHILD).arg(dir).output()?;
    let text = String::from_utf8(output.stdout)?;
    let mut numbers = text.split_whitespace().map(str::parse);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(ns)), Some(Ok(kib))) => Ok((Duration::from_nanos(ns), kib)),
        _ => Err(String::from_utf8_lossy(&output.stderr).into()),
    }
}

/// If `open_in_child` started this process: the directory that `main` passes to `run_child`.
pub fn child_args() -> Option<PathBuf> {
    let mut args = std::env::args_os().skip(1);
    let (flag, dir) = (args.next()?, args.next()?);
    (flag == CHILD).then(|| dir.into())
}

pub fn run_child(dir: &Path) -> Result<()> {
    // Kept outside, so that closing the store is not timed.
    let mut opened = None;
    let took = timed(|| {
        opened = Some(Ours::recover(dir)?);
        Ok(())
    })?;
    println!("{} {}", took.as_nanos(), peak_kib()?);
    Ok(())
}
