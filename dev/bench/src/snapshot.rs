//! Measures how fast a snapshot of 256 MiB replaces one of the same size: with the engine ("ours"),
//! and with three plain loops of writes ("raw") for comparison.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use afterimage_engine::store::SnapshotSource;

use crate::log::{Log, Payloads, Result, subdir};
use crate::ours::Ours;
use crate::raw_segments::write_back;
use crate::rounds::{interleave, print, timed};
use crate::settings::Settings;

const MIB: usize = 256;
/// The size of one write, the same as the engine's snapshot chunks.
const PIECE: usize = 256 << 10;
/// With `early_write_back`, write-back is started each time this many bytes are written.
const WRITE_BACK_BYTES: u64 = 8 << 20;
/// The time for freeing the replaced file, so that it does not slow the next contestant.
const PAUSE: Duration = Duration::from_millis(300);

pub fn run(settings: &Settings) -> Result<()> {
    let names = [
        "raw, syncing as it goes",
        "raw",
        "raw, as it goes, name new",
        "ours",
    ];
    let dir = tempfile::tempdir_in(&settings.dir)?;
    let ours = Ours::open(&subdir(&dir, "ours")?)?;
    let data = Payloads::new(PIECE).get(1);
    let entry = Payloads::new(16).batch(1, 1);
    let warm_ups = 2;
    let rows = interleave(&names, warm_ups, settings.rounds.min(11), |contestant| {
        std::thread::sleep(PAUSE);
        let raw = |name, early| timed(|| write(&dir.path().join(name), &data, early));
        match contestant {
            0 => raw("ahead", true),
            1 => raw("plain", false),
            2 => {
                // The file is removed each time, so the rename has no old file to free.
                let fresh = dir.path().join("fresh");
                let took = timed(|| write(&fresh, &data, true))?;
                std::fs::remove_file(fresh)?;
                Ok(took)
            }
            _ => {
                // The engine saves a snapshot only if it covers more than the current one.
                ours.append_durable(0, &entry)?;
                let source = Source {
                    piece: data.to_vec(),
                    left: MIB << 20,
                };
                timed(|| ours.save_snapshot(Box::new(source)))
            }
        }
    })?;
    let title = format!("snapshot of {MIB} MiB over an existing one");
    print(&title, "MiB/s", MIB as f64, &rows);
    Ok(())
}

/// Replaces `path` durably: writes a temporary file, syncs it, renames it, and syncs the directory.
fn write(path: &Path, piece: &[u8], early_write_back: bool) -> Result<()> {
    let tmp = path.with_extension("tmp");
    let file = File::create(&tmp)?;
    let mut write_back_from = 0;
    for at in (0..(MIB as u64) << 20).step_by(PIECE) {
        file.write_all_at(piece, at)?;
        let end = at + PIECE as u64;
        if early_write_back && end >= write_back_from + WRITE_BACK_BYTES {
            write_back(&file, write_back_from, end - write_back_from)?;
            write_back_from = end;
        }
    }
    file.sync_all()?;
    std::fs::rename(&tmp, path)?;
    File::open(path.parent().ok_or("no directory")?)?.sync_all()?;
    Ok(())
}

struct Source {
    piece: Vec<u8>,
    left: usize,
}

impl SnapshotSource for Source {
    fn read(&mut self, out: &mut Vec<u8>, max: usize) -> bool {
        let n = max.min(self.left).min(self.piece.len());
        out.extend_from_slice(&self.piece[..n]);
        self.left -= n;
        self.left > 0
    }
}
