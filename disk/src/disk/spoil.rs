//! Spoils the files that a workload has saved, to learn whether its check would notice.

use std::collections::BTreeMap;
use std::io;

use afterimage_fs::FileExt;

use super::{Entry, Kind, SimFs};

const GARBLED_LEN: usize = 4096;

/// Two copies of `disk`, in which those of the `entries` that differ from the `initial` ones are empty, and
/// garbled. There is no copy if no such file has data.
///
/// The empty files come first, because most checks reject them, and a store may trust a garbled length.
pub fn spoiled_copies(
    initial: &[Entry],
    disk: &SimFs,
    entries: &[Entry],
) -> io::Result<Vec<SimFs>> {
    let initial = BTreeMap::from_iter(initial.iter().map(|old| (&old.path, &old.kind)));
    let is_saved = |entry: &&Entry| {
        matches!(entry.kind, Kind::File { len: 1.., .. })
            && initial.get(&entry.path) != Some(&&entry.kind)
    };
    let saved = Vec::from_iter(entries.iter().filter(is_saved));
    if saved.is_empty() {
        return Ok(Vec::new());
    }
    let (empty, garbled) = (disk.fork(), disk.fork());
    let (on_empty, on_garbled) = (empty.boot(), garbled.boot());
    for entry in saved {
        let path = entry.path.as_ref();
        on_empty.open(path)?.set_len(0)?;
        on_garbled
            .open(path)?
            .write_all_at(&[b'?'; GARBLED_LEN], 0)?;
    }
    Ok(vec![empty, garbled])
}
