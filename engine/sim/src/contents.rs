//! Reads everything that a store holds through its public interface, so that the checkers can
//! compare it with what the store promised.

use afterimage_engine::node::StateMachine;
use afterimage_engine::raft::LogView;
use afterimage_engine::store::Store;
use afterimage_engine::{Entry, Error, Index};
use afterimage_sim::kv;
use afterimage_sim::trace::{Complaint, Contents};

const READ_BYTES: usize = 1 << 20;

/// Everything that the store holds.
///
/// # Errors
///
/// If a file operation fails. Wrong bytes are not an error here: they are reported in
/// `unreadable`.
pub fn read(store: &Store) -> Result<Contents, Error> {
    read_noting(store, |_| true)
}

/// Like [`read`], but damage is an error.
pub(crate) fn read_unless_damaged(store: &Store) -> Result<Contents, Error> {
    read_noting(store, |error| !error.is_damage())
}

fn read_noting(store: &Store, is_noted: fn(&Error) -> bool) -> Result<Contents, Error> {
    let mut contents = Contents {
        hard_state: store.hard_state(),
        first_index: store.first_index(),
        last_index: store.last_index(),
        ..Contents::default()
    };
    // The snapshot is read even if the log can't be, because the checkers judge both.
    let log = read_log(store, &mut contents);
    let snapshot = read_snapshot(store, &mut contents);
    for error in [log.err(), snapshot.err()].into_iter().flatten() {
        if !is_noted(&error) {
            return Err(error);
        }
        note_unreadable(&mut contents, error)?;
    }
    check_last_term(&mut contents, store)?;
    Ok(contents)
}

/// Stores a read error in `unreadable`, unless one is there. An I/O error is returned instead.
fn note_unreadable(contents: &mut Contents, error: Error) -> Result<(), Error> {
    if matches!(error, Error::Io { .. }) {
        return Err(error);
    }
    if contents.unreadable.is_none() {
        contents.corrupt = matches!(error, Error::Corrupt { .. });
        contents.unreadable = Some(Complaint::of(&error));
    }
    Ok(())
}

/// The store must report the right term for its last entry, because votes depend on it: the
/// term in the entry, or in the snapshot if no entry follows it.
fn check_last_term(contents: &mut Contents, store: &Store) -> Result<(), Error> {
    if contents.unreadable.is_some() {
        return Ok(());
    }
    let last = contents
        .entries
        .last()
        .map(|entry| (entry.index, entry.term));
    let covered = contents.snapshot.map(|(index, term, _)| (index, term));
    let (index, term) = last.max(covered).unwrap_or_default();
    let reported = store.term(index)?;
    if index == store.last_index() && reported != term {
        let what =
            format!("the last entry, {index}, is of term {term}, and the store says {reported}");
        contents.unreadable = Some(what.into());
    }
    Ok(())
}

/// Reads the log once more, at most `piece` bytes at once. The entries must be the same. A read
/// must not return more than was asked for, unless it is a single entry. Differences are
/// reported in `unreadable`.
///
/// # Errors
///
/// If a file operation fails.
pub fn compare_in_pieces(
    contents: &mut Contents,
    store: &Store,
    piece: usize,
) -> Result<(), Error> {
    if contents.unreadable.is_some() {
        return Ok(());
    }
    let mut expected = contents.entries.as_slice();
    while let Some(first) = expected.first() {
        let entries = match store.entries(first.index, piece) {
            Ok(entries) => entries,
            Err(e) => return note_unreadable(contents, e),
        };
        let bytes: usize = entries.iter().map(|e| e.data.len()).sum();
        let ids: Vec<_> = entries.iter().map(Entry::id).collect();
        let is_too_long = bytes > piece && entries.len() > 1;
        if entries.is_empty() || !expected.starts_with(&ids) || is_too_long {
            let what = format!(
                "{} entries of {bytes} bytes from {} on, {piece} asked for: not what is there",
                entries.len(),
                first.index
            );
            contents.unreadable = Some(what.into());
            return Ok(());
        }
        expected = &expected[entries.len()..];
    }
    Ok(())
}

fn read_log(store: &Store, contents: &mut Contents) -> Result<(), Error> {
    let mut next: Index = contents.first_index;
    while next <= contents.last_index {
        let entries = store.entries(next, READ_BYTES)?;
        assert!(!entries.is_empty(), "the store returns no entry {next}");
        next = next + entries.len() as u64;
        contents.entries.extend(entries.iter().map(Entry::id));
    }
    Ok(())
}

fn read_snapshot(store: &Store, contents: &mut Contents) -> Result<(), Error> {
    let Some(reader) = store.open_snapshot()? else {
        return Ok(());
    };
    let mut data = Vec::new();
    loop {
        let piece = reader.read(data.len() as u64)?;
        if piece.is_empty() {
            break;
        }
        data.extend(piece);
    }
    let offset = data.len() as u64;
    let meta = reader.meta();
    let len = reader.data_len();
    if offset != len {
        let why = format!("the snapshot has {len} bytes, {offset} read");
        contents.unreadable.get_or_insert(why.into());
    }
    if store.snapshot().as_ref() != Some(meta) {
        let why = "the store reports one snapshot and opens another".to_owned();
        contents.unreadable.get_or_insert(why.into());
    }
    let crc = crc32fast::hash(&without_stamp(&data).unwrap_or(data));
    contents.snapshot = Some((meta.last_index, meta.last_term, crc));
    Ok(())
}

/// The snapshot of a simulated node as it is without a stamp, so that equal states have equal
/// checksums. `None` for any other data, which is compared as it is.
fn without_stamp(data: &[u8]) -> Option<Vec<u8>> {
    let (sessions, state) = kv::of_node_snapshot(data)?;
    let mut bytes = data[..kv::NODE_HEAD + sessions.len()].to_vec();
    state.snapshot().read(&mut bytes, usize::MAX);
    Some(bytes)
}
