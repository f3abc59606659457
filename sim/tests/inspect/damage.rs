//! Damages a store's files in ways that a power cut does not: flipped bits, overwritten sectors,
//! and files that are truncated, removed or renamed. The tests then run `verify` and `repair`.

use std::path::Path;

use afterimage_engine::fs::{FileExt, Fs};
use afterimage_sim::disk::SimFs;
use afterimage_sim::rng::SimRng;

/// Damages a random file, one to three times, and syncs the disk. Returns a description of each.
pub fn damage(disk: &SimFs, rng: &mut SimRng) -> Vec<String> {
    let fs = disk.boot();
    let count = rng.between(1, 3);
    let descriptions = (0..count)
        .map(|_| damage_one_file(disk, &*fs, rng))
        .collect();
    disk.sync_all();
    descriptions
}

fn damage_one_file(disk: &SimFs, fs: &dyn Fs, rng: &mut SimRng) -> String {
    let files = disk.cached_files();
    let is_store_file = |name: &&String| name.starts_with("raft/") && !name.ends_with("LOCK");
    let names: Vec<&String> = files.keys().filter(is_store_file).collect();
    if names.is_empty() {
        return "nothing is there".to_owned();
    }
    let name = *rng.pick(&names);
    let len = files[name].len() as u64;
    let path = Path::new(name);
    match rng.below(12) {
        0 => {
            fs.unlink(path).expect("it is there");
            format!("removed {name}")
        }
        1 => {
            let len = rng.between(0, len);
            fs.open(path).and_then(|f| f.set_len(len)).expect("shorter");
            format!("cut {name} at {len}")
        }
        2 => {
            let to = match rng.below(2) {
                // A well-formed name of a segment: first index 3, generation 0x4f.
                0 => "raft/log-00000000000000000003-000000000000004f.seg".to_owned(),
                _ => (*rng.pick(&names)).clone(),
            };
            fs.rename(path, Path::new(&to)).expect("it is there");
            format!("renamed {name} to {to}")
        }
        3..5 => {
            // Fill a whole sector with zeros or garbage.
            let at = rng.below(len.max(1)) / 512 * 512;
            let fill = [0, 0xff, 0x5a][rng.below(3) as usize];
            overwrite(fs, path, at, &[fill; 512]);
            format!("overwrote {name} @{at}")
        }
        _ => {
            let at = match rng.below(3) {
                0 => rng.below(512), // in the header sector
                _ => rng.below(len.max(1)),
            };
            let byte = files[name].get(at as usize).copied().unwrap_or(0);
            overwrite(fs, path, at, &[byte ^ (1 << rng.below(8))]);
            format!("flipped a bit of {name} @{at}")
        }
    }
}

fn overwrite(fs: &dyn Fs, path: &Path, at: u64, bytes: &[u8]) {
    let file = fs.open(path).expect("it is there");
    file.write_all_at(bytes, at).expect("there is space");
}
