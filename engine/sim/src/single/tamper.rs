//! What a trial does to a file on its copy of the disk: damage, or a mistake of an operator.

use std::io;
use std::path::Path;

use afterimage_engine::Index;
use afterimage_engine::format::{VERSION, parse_segment_name};
use afterimage_engine::fs::{FileExt, Fs};
use afterimage_sim::disk::SimFs;
use afterimage_sim::rng::SimRng;

use crate::check::on_disk::copies::{SECTOR, names, readable};
use crate::check::on_disk::stored;
use crate::node::DIR;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Tampering {
    Flip,
    Garble,
    Delete,
    Shorten,
    Rename,
    OtherLog,
    NewerVersion,
}

impl Tampering {
    /// Returns what has happened to the file, in words.
    pub fn apply(self, fs: &dyn Fs, name: &str, rng: &mut SimRng) -> io::Result<&'static str> {
        let path = Path::new(DIR).join(name);
        let file = fs.open(&path)?;
        let set_field = |at: usize, value: u32| {
            let mut header = [0; SECTOR];
            file.read_at(&mut header, 0)?;
            header[at..at + 4].copy_from_slice(&value.to_le_bytes());
            let crc = crc32fast::hash(&header[..SECTOR - 4]);
            header[SECTOR - 4..].copy_from_slice(&crc.to_le_bytes());
            file.write_all_at(&header, 0)
        };
        match self {
            Tampering::Flip => {
                let bytes = readable(&*file);
                let last = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64;
                let from = *rng.pick(&[0, last.saturating_sub(1500)]);
                let at = rng.between(from, last);
                file.write_all_at(&[bytes[at as usize] ^ 1 << rng.below(8)], at)
                    .map(|()| "has a flipped bit")
            }
            Tampering::Garble => file
                .write_all_at(&vec![0xa5; file.len()? as usize], 0)
                .map(|()| "is overwritten"),
            Tampering::Delete => fs.unlink(&path).map(|()| "is deleted"),
            Tampering::Shorten => file
                .set_len(rng.below(file.len()?.max(1)))
                .map(|()| "is cut short"),
            Tampering::Rename => fs
                .rename(
                    &path,
                    &path.with_file_name(name.replace("log-00", "log-01")),
                )
                .map(|()| "is renamed"),
            Tampering::OtherLog => set_field(16, 7).map(|()| "is of another log"),
            Tampering::NewerVersion => set_field(8, VERSION + 1).map(|()| "has a newer version"),
        }
    }
}

/// Picks a file, and a change of it that the store can notice.
pub(super) fn choose(
    disk: &SimFs,
    is_member: bool,
    rng: &mut SimRng,
) -> Option<(String, Tampering)> {
    use Tampering::{Delete, Flip, Garble, NewerVersion, OtherLog, Rename, Shorten};
    let mut names = names(disk);
    names.retain(|it| it != "LOCK" && !it.ends_with(".tmp"));
    let generation = |name: &str| Some(parse_segment_name(name)?.1);
    // The newest segments come last, and are hit most often: there an open has to decide.
    names.sort_by_key(|it| generation(it));
    let newest = generation(names.last()?);
    let from = *rng.pick(&[0, names.len().saturating_sub(3), names.len() - 1]);
    let name = rng.pick(&names[from..]);
    let ways: &[Tampering] = match name.as_str() {
        "member" if newest.is_some() => &[Delete, Flip, Garble],
        "hardstate" if is_member => &[Delete, Garble, NewerVersion],
        _ if is_member && generation(name).is_some() => {
            &[Flip, Flip, Flip, Flip, OtherLog, NewerVersion]
        }
        // `ledger.rs` checks what a member salvages of its other files.
        _ if is_member => return None,
        "hardstate" if newest.is_some() || names.iter().any(|it| it == "snapshot") => {
            &[Delete, Flip, Flip, Garble, NewerVersion]
        }
        "snapshot" => &[Flip, Flip, Shorten, OtherLog, NewerVersion],
        "commit" if stored::hint(disk) > Index(0) => &[Flip, OtherLog, NewerVersion],
        _ if generation(name).is_none() => return None,
        _ if rng.below(2) == 0 => &[Flip],
        // Nothing refers to the newest segment, so no store can notice that it has lost its end.
        _ if generation(name) == newest => &[Flip, Flip, Flip, Rename, OtherLog, NewerVersion],
        _ => &[Delete, Delete, Shorten, Shorten, Rename, OtherLog],
    };
    Some((name.clone(), *rng.pick(ways)))
}
