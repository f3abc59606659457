//! Keeps the written bytes of a large recording in a scratch file.
//!
//! [`Recording`] is an exhaustive public type, and all of the search takes a reference to one. So a
//! [`BackedRecording`] owns the file, and the `Recording` in it only names the file: its `data`
//! begins with a `Header`, by which the file is looked up. Ranges from `STORED` on are in the file.
//! Lower ones are in `data` as usual, so a copy can still be cut off and extended.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::ops::{Deref, DerefMut, Range};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use super::{Existing, Node, Op, Recording};
use crate::data_file::DataFile;
use crate::disk::Pager;

/// A recording with up to this many bytes is kept in memory.
pub const RESIDENT_MAX: usize = 32 << 20;
/// How many bytes are copied at a time.
pub(super) const PIECE: usize = 1 << 20;
const STORED: usize = 1 << (usize::BITS - 1);

/// `MAGIC`, and a key of `STORES`.
type Header = [[u8; 8]; 3];
const MAGIC: [[u8; 8]; 2] = [*b"\0\xffafterI", *b"backed\0\xfe"];

static STORES: Mutex<BTreeMap<u64, Weak<Store>>> = Mutex::new(BTreeMap::new());
static NEXT_KEY: AtomicU64 = AtomicU64::new(0);

fn stores() -> MutexGuard<'static, BTreeMap<u64, Weak<Store>>> {
    STORES.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Debug)]
pub(super) struct Store {
    pub pager: Pager,
    /// The recording's bytes. The pager appends others after them.
    len: usize,
    /// A replay is refused if its unsynced changes would need more memory.
    pub memory_max: u64,
}

/// A [`Recording`] whose bytes may be in a file. Read them with [`Recording::bytes`]. A copy of the
/// `Recording` can be played and saved only as long as this exists. Once a read of the file has
/// failed, [`Recording::bytes`], saving, searching and all reads on its disks fail.
#[derive(Debug)]
pub struct BackedRecording {
    recording: Recording,
    _store: Option<Arc<Store>>,
}

impl BackedRecording {
    /// `recording` has no bytes of its own: its ranges are those of `file`.
    pub fn new(mut recording: Recording, file: Arc<DataFile>, memory_max: u64) -> Self {
        assert!(recording.written().is_empty(), "the bytes are in the file");
        let len = usize::try_from(file.len()).expect("the recording has ranges for them");
        let store = Arc::new(Store {
            pager: Pager::new(file),
            len,
            memory_max,
        });
        let key = NEXT_KEY.fetch_add(1, Ordering::Relaxed);
        let mut stores = stores();
        stores.retain(|_, store| store.strong_count() > 0);
        stores.insert(key, Arc::downgrade(&store));
        let header: Header = [MAGIC[0], MAGIC[1], key.to_le_bytes()];
        recording.data.splice(..0, header.into_iter().flatten());
        recording.move_ranges(&|position| position + STORED);
        BackedRecording {
            recording,
            _store: Some(store),
        }
    }

    /// With all bytes in [`Recording::data`].
    pub fn into_whole(mut self) -> io::Result<Recording> {
        let whole = self.recording.whole()?;
        if let Some(store) = &whole.store {
            let mut data = vec![0; store.len];
            store.pager.file.read(&mut data, 0)?;
            data.extend(&self.recording.data[size_of::<Header>()..]);
            let store_len = store.len;
            self.recording.data = data;
            (self.recording).move_ranges(&|position| whole_position(position, store_len));
        }
        Ok(self.recording)
    }
}

impl From<Recording> for BackedRecording {
    fn from(recording: Recording) -> Self {
        BackedRecording {
            recording,
            _store: None,
        }
    }
}

impl Deref for BackedRecording {
    type Target = Recording;

    fn deref(&self) -> &Recording {
        &self.recording
    }
}

impl DerefMut for BackedRecording {
    fn deref_mut(&mut self) -> &mut Recording {
        &mut self.recording
    }
}

/// Shows a recording as it would be with all bytes in memory: first the stored, then the others.
pub(super) struct Whole<'a> {
    recording: &'a Recording,
    store: Option<Arc<Store>>,
}

fn whole_position(position: usize, store_len: usize) -> usize {
    let resident = || store_len + position.saturating_sub(size_of::<Header>());
    position.checked_sub(STORED).unwrap_or_else(resident)
}

impl Whole<'_> {
    pub fn before(&self) -> Vec<Existing> {
        let mut before = self.recording.before.clone();
        if let Some(store) = &self.store {
            move_extents(&mut before, &|at| whole_position(at, store.len));
        }
        before
    }

    pub fn op<'o>(&self, op: &'o Op) -> Cow<'o, Op> {
        let mut op = Cow::Borrowed(op);
        if let Some(store) = &self.store {
            move_data(op.to_mut(), &|at| whole_position(at, store.len));
        }
        op
    }

    fn parts(&self) -> (usize, &[u8]) {
        let written = self.recording.written();
        match &self.store {
            Some(store) => (store.len, &written[size_of::<Header>()..]),
            None => (0, written),
        }
    }

    pub fn len(&self) -> usize {
        let (stored, resident) = self.parts();
        stored + resident.len()
    }

    pub fn copy_to(&self, out: &mut impl io::Write) -> io::Result<()> {
        if let Some(store) = &self.store {
            let mut piece = vec![0; PIECE];
            for start in (0..store.len).step_by(PIECE) {
                piece.truncate(store.len - start);
                store.pager.file.read(&mut piece, start as u64)?;
                out.write_all(&piece)?;
            }
        }
        out.write_all(self.parts().1)
    }
}

fn move_range(range: &mut Range<usize>, moved: &dyn Fn(usize) -> usize) {
    *range = moved(range.start)..moved(range.start) + range.len();
}

fn move_data(op: &mut Op, moved: &dyn Fn(usize) -> usize) {
    if let Op::Write { data, .. } = op {
        move_range(data, moved);
    }
}

fn move_extents(before: &mut [Existing], moved: &dyn Fn(usize) -> usize) {
    for existing in before {
        if let Node::File { extents, .. } = &mut existing.node {
            for (_, range) in extents {
                move_range(range, moved);
            }
        }
    }
}

/// Where a range of a recording is in its scratch file. `None` if it is in `data`.
pub(super) fn stored(range: &Range<usize>) -> Option<Range<u64>> {
    let start = range.start.checked_sub(STORED)? as u64;
    Some(start..start + range.len() as u64)
}

/// Fails if bytes of the recording could not be read, so that what was computed from it is wrong.
pub fn verify_bytes(recording: &Recording) -> io::Result<()> {
    let store = recording.store()?;
    store.map_or(Ok(()), |store| store.pager.file.verify())
}

impl Recording {
    fn move_ranges(&mut self, moved: &dyn Fn(usize) -> usize) {
        move_extents(&mut self.before, moved);
        for event in &mut self.events {
            move_data(&mut event.op, moved);
        }
    }

    pub(super) fn store_key(&self) -> Option<u64> {
        match self.data.as_chunks().0 {
            [a, b, key, ..] if [*a, *b] == MAGIC => Some(u64::from_le_bytes(*key)),
            _ => None,
        }
    }

    pub(super) fn store(&self) -> io::Result<Option<Arc<Store>>> {
        let store = |key| stores().get(&key).and_then(Weak::upgrade);
        let gone = || io::Error::other("the scratch file of the recording is gone");
        let key = self.store_key();
        key.map(|key| store(key).ok_or_else(gone)).transpose()
    }

    pub(super) fn whole(&self) -> io::Result<Whole<'_>> {
        let (recording, store) = (self, self.store()?);
        Ok(Whole { recording, store })
    }

    /// The bytes that a write or an extent refers to, wherever they are kept.
    pub fn bytes(&self, range: &Range<usize>) -> io::Result<Cow<'_, [u8]>> {
        if let Some(stored) = stored(range)
            && let Some(store) = self.store()?
        {
            let mut bytes = vec![0; range.len()];
            store.pager.file.read(&mut bytes, stored.start)?;
            return Ok(bytes.into());
        }
        let missing = || io::Error::new(io::ErrorKind::InvalidData, "bytes that it does not have");
        Ok(self.data.get(range.clone()).ok_or_else(missing)?.into())
    }

    /// How many bytes the initial files and the writes have together.
    pub fn byte_count(&self) -> u64 {
        let whole = self.whole();
        whole.map_or(self.written().len(), |whole| whole.len()) as u64
    }
}
