//! Snapshots for a state that serde can write: a magic number, then MessagePack with field names.
//!
//! serde can't pause, so it runs on a thread of its own, behind a pipe. The encoded state is thus
//! never in memory as a whole, except under madsim, which has no threads.

use std::io::{self, BufReader, BufWriter, Cursor, PipeWriter, Read, Write};
use std::ops::Deref;
use std::thread::{self, JoinHandle};
use std::{fmt, mem};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Fallible, read_piece};
use crate::{Index, SnapshotSource, StateMachine, rt};

/// Its last byte is the version.
const MAGIC: &[u8; 8] = b"AFTIMST\x01";
const BUFFER_BYTES: usize = 64 << 10;

/// A deterministic state that needs no snapshot code: give the server an [`InMemory`] of it.
///
/// Commands wait while the state is cloned, and the clone is written in the background. So a large
/// state should share its data with its clones, as `Arc` and the collections of `imbl` do.
///
/// Snapshots name the fields, so a later version can add one with `#[serde(default)]`. If the states are
/// compared, that version must raise [`Config::state_version`](crate::Config::state_version). As in JSON,
/// `Some(None)` and `Some(())` come back as `None`.
pub trait State: Clone + Default + Serialize + DeserializeOwned + Send + 'static {
    /// Applies a committed command. The answer goes to the client.
    fn apply(&mut self, index: Index, command: &[u8]) -> Vec<u8>;
    /// Answers a read from the current state.
    fn query(&self, request: &[u8]) -> Vec<u8>;
    /// Reads a snapshot from the time when this service had a [`StateMachine`] of its own.
    fn migrate(_snapshot: &[u8]) -> Result<Self, String> {
        Err("another `StateMachine` has written it: implement `State::migrate`".to_owned())
    }
    /// For [`Config::compare_every`](crate::Config::compare_every). Equal states must give equal
    /// bytes, which are only hashed. The default is what serde writes, so replace it if the state has
    /// a hash map or a hash set.
    fn write_canonical(&self, to: &mut dyn Write) -> io::Result<()> {
        rmp_serde::encode::write(to, self).map_err(io::Error::other)
    }
}

/// The [`StateMachine`] of a [`State`]. Make it with `default`.
#[derive(Default)]
pub struct InMemory<S> {
    state: S,
    /// The pieces of a snapshot, if no thread takes them.
    arriving: Vec<u8>,
    reader: Option<io::Result<(PipeWriter, Helper<S>)>>,
}

type Helper<T> = JoinHandle<io::Result<T>>;

fn spawn<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<Helper<T>> {
    thread::Builder::new()
        .name("raft-serde".to_owned())
        .spawn(work)
}

fn join<T>(helper: Helper<T>) -> io::Result<T> {
    helper
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

type Buffered<'a> = BufWriter<&'a mut dyn Write>;

fn write<S: State>(state: &S, to: &mut Buffered<'_>) -> io::Result<()> {
    to.write_all(MAGIC)?;
    rmp_serde::encode::write_named(to, state).map_err(io::Error::other)
}

fn encoded<S: State>(
    state: S,
    encode: fn(&S, &mut Buffered<'_>) -> io::Result<()>,
) -> Box<dyn SnapshotSource> {
    let write = move |state: &S, to: &mut dyn Write| {
        let mut to = BufWriter::with_capacity(BUFFER_BYTES, to);
        encode(state, &mut to)?;
        to.flush()
    };
    let (mut frozen, mut writer) = (Some(state), None);
    let mut bytes: Box<dyn Read + Send> = Box::new(io::empty());
    Box::new(Fallible(move |out: &mut Vec<u8>, max| {
        if let Some(state) = frozen.take() {
            bytes = if rt::HAS_THREADS {
                let (from, mut to) = io::pipe()?;
                writer = Some(spawn(move || write(&state, &mut to))?);
                Box::new(from)
            } else {
                let mut all = Vec::new();
                write(&state, &mut all)?;
                Box::new(Cursor::new(all))
            };
        }
        let has_more = read_piece(&mut bytes, out, max)?;
        // The pipe also ends if the writer fails.
        writer.take_if(|_| !has_more).map_or(Ok(()), join)?;
        Ok(has_more)
    }))
}

fn read<S: State>(from: impl Read) -> io::Result<S> {
    let (mut from, mut front) = (BufReader::with_capacity(BUFFER_BYTES, from), Vec::new());
    read_piece(&mut from, &mut front, MAGIC.len())?;
    match front.strip_prefix(&MAGIC[..7]) {
        Some([1]) => {}
        Some([version]) => {
            return Err(io::Error::other(format!(
                "it has version {version}, but this server reads 1"
            )));
        }
        _ => {
            from.read_to_end(&mut front)?;
            return S::migrate(&front).map_err(io::Error::other);
        }
    }
    let state = rmp_serde::from_read(&mut from).map_err(io::Error::other)?;
    match from.read(&mut [0])? {
        0 => Ok(state),
        _ => Err(io::Error::other("bytes follow the end of the state")),
    }
}

impl<S: State> StateMachine for InMemory<S> {
    fn apply(&mut self, index: Index, command: &[u8]) -> Vec<u8> {
        self.state.apply(index, command)
    }

    fn query(&self, request: &[u8]) -> Vec<u8> {
        self.state.query(request)
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        encoded(self.state.clone(), write)
    }

    fn canonical_snapshot(&self) -> Box<dyn SnapshotSource> {
        encoded(self.state.clone(), |state, to| state.write_canonical(to))
    }

    fn reset(&mut self) {
        *self = InMemory::default();
    }

    fn restore(&mut self, piece: &[u8]) {
        if !rt::HAS_THREADS {
            return self.arriving.extend_from_slice(piece);
        }
        let start = || io::pipe().and_then(|(from, to)| Ok((to, spawn(|| read(from))?)));
        if let Ok((to, _)) = self.reader.get_or_insert_with(start) {
            // This fails only if the reader has, whose error `restored` returns.
            drop(to.write_all(piece));
        }
    }

    fn restored(&mut self) -> Result<(), String> {
        let state = match self.reader.take() {
            None => read(&mem::take(&mut self.arriving)[..]),
            Some(started) => started.and_then(|(to, reader)| {
                drop(to);
                join(reader)
            }),
        };
        self.state = state.map_err(|error| error.to_string())?;
        Ok(())
    }
}

impl<S> Deref for InMemory<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.state
    }
}

impl<S: fmt::Debug> fmt::Debug for InMemory<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.state.fmt(f)
    }
}
