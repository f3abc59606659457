//! Spoils the files that a workload has saved, to learn whether its check looks into them.

use std::collections::BTreeMap;
use std::io;

use super::{Entry, Kind, SimFs};

/// Two copies of a disk. A crash can leave each of their files, so no store is shown anything new.
pub struct Spoiled {
    /// The files have their lengths, and only zeros.
    zeroed: SimFs,
    removed: SimFs,
}

impl Spoiled {
    /// Spoils those of the `entries` of `disk` that differ from the `initial` ones. `None` if none of them has
    /// a byte other than zero.
    pub fn of(initial: &[Entry], disk: &SimFs, entries: &[Entry]) -> io::Result<Option<Self>> {
        let initial = kinds(initial);
        let (zeroed, removed) = (disk.fork(), disk.fork());
        let (on_zeroed, on_removed) = (zeroed.boot(), removed.boot());
        let mut saved = Vec::new();
        for entry in entries
            .iter()
            .filter(|entry| initial.get(&*entry.path) != Some(&&entry.kind))
        {
            if let Kind::File { len, .. } = entry.kind {
                let file = on_zeroed.open(entry.path.as_ref())?;
                file.set_len(0)?;
                file.set_len(len)?;
                saved.push(entry);
            }
        }
        let zeroed_entries = zeroed.entries();
        let zeroed_kinds = kinds(&zeroed_entries);
        saved.retain(|entry| zeroed_kinds.get(&*entry.path) != Some(&&entry.kind));
        for entry in &saved {
            on_removed.unlink(entry.path.as_ref())?;
        }
        Ok((!saved.is_empty()).then(|| Spoiled {
            zeroed: zeroed.fork(),
            removed: removed.fork(),
        }))
    }

    /// The disk without those files.
    pub fn removed(&self) -> &SimFs {
        &self.removed
    }

    /// Whether the check verifies the contents of these files. `None` if they `may_be_unrelated` to the data,
    /// and the check does not need them.
    pub fn are_verified<E>(
        &self,
        may_be_unrelated: bool,
        mut accepts: impl FnMut(&SimFs) -> Result<bool, E>,
    ) -> Result<Option<bool>, E> {
        if !accepts(&self.zeroed)? {
            return Ok(Some(true));
        }
        let is_irrelevant = may_be_unrelated && accepts(&self.removed)?;
        Ok((!is_irrelevant).then_some(false))
    }
}

/// Whether the later acknowledgements stand only for names: no file has got bytes since the `first` one. The
/// bytes from before may then be unrelated to the data, as those of a version number are.
pub fn saves_only_names(first: &SimFs, end: &SimFs, entries: &[Entry]) -> io::Result<bool> {
    Ok(Spoiled::of(&first.entries(), end, entries)?.is_none())
}

fn kinds(entries: &[Entry]) -> BTreeMap<&str, &Kind> {
    entries
        .iter()
        .map(|entry| (&*entry.path, &entry.kind))
        .collect()
}
