//! The two ends of a backup. Each has a thread for its file, behind a queue of one piece.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use afterimage_engine::fs::{Advice, File, FileExt, Fs, SyncMode};
use afterimage_engine::rule::Rule;
use afterimage_engine::store::SnapshotReader;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};
use tracing::{info, warn};

use super::file::{Header, PIECE_BYTES, Reader};
use super::{BACKUPS_MAX, Backup, beside, failed};
use crate::call::{Answer, Call};
use crate::compare::rounds::vouch_for_snapshot;
use crate::net::Shared;
use crate::workers::{Thread, Work, on_thread};
use crate::{Error, Index, rt};

/// The backup that a server sends on one connection.
#[derive(Default)]
pub struct Outgoing {
    /// The snapshot that is to be sent, while the members compare their states.
    comparing: Option<(SnapshotReader, oneshot::Receiver<Result<(), Error>>)>,
    compared: Option<SnapshotReader>,
    pieces: Option<mpsc::Receiver<Answer>>,
}

async fn open_snapshot(shared: &Shared) -> Result<Option<SnapshotReader>, Error> {
    let (sender, opened) = oneshot::channel();
    shared.inbox.send(Work::OpenSnapshot(sender)).await?;
    Ok(opened.await.ok().flatten())
}

impl Outgoing {
    /// Serves the calls that save the snapshot. To a client, of whichever version, the comparison
    /// looks like a part of the save.
    pub async fn prepare(&mut self, shared: &Shared, save: Call) -> Result<Answer, Error> {
        if let Some((snapshot, mut verdict)) = self.comparing.take() {
            let index = snapshot.meta().last_index.0;
            return Ok(match verdict.try_recv() {
                Ok(Ok(())) => {
                    self.compared = Some(snapshot);
                    Answer::Index(index)
                }
                Ok(Err(Error::Unavailable(why))) => Answer::Elsewhere(why),
                Ok(Err(error)) => Answer::Elsewhere(error.to_string()),
                Err(TryRecvError::Closed) => return Err(Error::Stopped),
                Err(TryRecvError::Empty) => {
                    self.comparing = Some((snapshot, verdict));
                    Answer::Saving(index)
                }
            });
        }
        let compares = shared.config.compare_every.is_some() && Rule::BackupsAreCompared.is_kept();
        match shared.call(save, None).await?.0 {
            Answer::Index(index) if compares => {
                let epoch = shared.comparisons.epoch();
                if let Some(snapshot) = open_snapshot(shared).await? {
                    let saved = snapshot.meta().last_index;
                    let vouch = move |shared: Arc<Shared>| async move {
                        vouch_for_snapshot(&shared, saved, epoch).await
                    };
                    self.comparing = Some((snapshot, shared.begin_errand(vouch).await?));
                }
                Ok(Answer::Saving(index))
            }
            answer => Ok(answer),
        }
    }

    #[allow(clippy::disallowed_methods, reason = "madsim simulates the clock")]
    pub async fn begin(&mut self, shared: &Shared) -> Result<Answer, Error> {
        let Ok(permit) = shared.backups.clone().try_acquire_owned() else {
            return Ok(Answer::Busy(format!(
                "it is sending {BACKUPS_MAX} backups already"
            )));
        };
        let snapshot = match self.compared.take() {
            None => open_snapshot(shared).await?,
            compared => compared,
        };
        let Some(snapshot) = snapshot else {
            return Ok(Answer::Busy("it has no snapshot".to_owned()));
        };
        let header = Header {
            cluster: shared.config.cluster.clone(),
            cluster_id: shared.cluster.id(),
            index: snapshot.meta().last_index.0,
            term: snapshot.meta().last_term.0,
            taken_at: SystemTime::now().max(UNIX_EPOCH),
            bytes: snapshot.data_len(),
        };
        info!(
            node = shared.config.id.0,
            index = header.index,
            "sends a backup"
        );
        let (sender, pieces) = mpsc::channel(1);
        Thread::spawn("raft-backup", async move {
            let _permit = permit;
            Ok(send(header, snapshot, sender).await)
        })?;
        self.pieces = Some(pieces);
        Ok(self.next().await)
    }

    pub async fn next(&mut self) -> Answer {
        let next = async { self.pieces.as_mut()?.recv().await };
        next.await
            .unwrap_or_else(|| Answer::Refused("no backup is being sent".to_owned()))
    }
}

/// `None` if the client has left.
async fn send(header: Header, snapshot: SnapshotReader, to: mpsc::Sender<Answer>) -> Option<()> {
    let ((mut piece, mut crc), mut offset) = (header.encode(), 0);
    while offset < header.bytes {
        let snapshot = snapshot.clone();
        let chunk = match rt::blocking(move || snapshot.read(offset)).await {
            Ok(chunk) => chunk,
            Err(error) => return to.send(Answer::Busy(error.to_string())).await.ok(),
        };
        offset += chunk.len() as u64;
        crc.update(&chunk);
        piece.extend_from_slice(&chunk);
        if piece.len() >= PIECE_BYTES.min(4 * chunk.len()) {
            to.send(Answer::Done(std::mem::take(&mut piece)))
                .await
                .ok()?;
        }
    }
    piece.extend(crc.finalize().to_le_bytes());
    to.send(Answer::Done(piece)).await.ok()?;
    to.send(Answer::Done(Vec::new())).await.ok()
}

/// The file that a client writes. If this is dropped, the thread removes it.
pub struct Incoming {
    pieces: mpsc::Sender<Vec<u8>>,
    end: oneshot::Sender<Result<Index, Error>>,
    thread: Thread<Backup>,
}

impl Incoming {
    pub async fn create(path: &Path) -> Result<Self, Error> {
        let (parent, partial) = beside(path, &format!(".{:08x}.partial", rt::random() as u32))?;
        let place = Arc::new((rt::disk().await, path.to_owned(), partial));
        let (for_create, for_publish) = (place.clone(), place.clone());
        let file = on_thread(move || {
            let (fs, path, partial) = &*for_create;
            check_is_free(&**fs, path)
                .and_then(|()| rt::create_private_file(&**fs, partial))
                .map_err(failed("create", path))
        });
        let file: Arc<dyn File> = file.await?.into();
        let ((pieces, queued), (end, ended)) = (mpsc::channel(1), oneshot::channel());
        let complete = async move {
            write(file.clone(), queued)
                .await
                .map_err(failed("write", &for_publish.1))?;
            let covering = ended.await.unwrap_or(Err(Error::Stopped))?;
            rt::blocking(move || {
                let (fs, path, partial) = &*for_publish;
                if Rule::BackupsAreSynced.is_kept() {
                    file.sync(SyncMode::All).map_err(failed("sync", path))?;
                }
                let backup = Reader::open(&**fs, partial)?.verify()?;
                if backup.index < covering {
                    return Err(Error::Unavailable(
                        "the server has lost its snapshot".to_owned(),
                    ));
                }
                let named = check_is_free(&**fs, path).and_then(|()| fs.rename(partial, path));
                named
                    .and_then(|()| fs.sync_dir(&parent))
                    .map_err(failed("create", path))?;
                Ok(Backup {
                    path: path.clone(),
                    ..backup
                })
            })
            .await
        };
        let thread = Thread::spawn("raft-backup", async move {
            let result = complete.await;
            if result.is_err()
                && let Err(error) = rt::blocking(move || place.0.unlink(&place.2)).await
            {
                warn!("can't remove an unfinished backup: {error}");
            }
            result
        })?;
        Ok(Incoming {
            pieces,
            end,
            thread,
        })
    }

    /// Returns `false` after an error, which `finish` returns.
    pub async fn push(&mut self, piece: Vec<u8>) -> bool {
        self.pieces.send(piece).await.is_ok()
    }

    /// Takes the entry that the backup must cover, or why it is incomplete.
    pub async fn finish(self, received: Result<Index, Error>) -> Result<Backup, Error> {
        drop((self.end.send(received), self.pieces));
        self.thread.join().await
    }
}

fn check_is_free(fs: &dyn Fs, path: &Path) -> io::Result<()> {
    match fs.open(path) {
        Ok(_) => Err(io::Error::new(
            ErrorKind::AlreadyExists,
            "it exists already",
        )),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

async fn write(file: Arc<dyn File>, mut pieces: mpsc::Receiver<Vec<u8>>) -> io::Result<()> {
    let mut offset = 0;
    while let Some(piece) = pieces.recv().await {
        let (file, len) = (file.clone(), piece.len() as u64);
        rt::blocking(move || {
            let written = file.write_all_at(&piece, offset);
            // One large sync at the end would hold up a server on the same disk.
            file.advise(Advice::WillSync, offset, len);
            written
        })
        .await?;
        offset += len;
    }
    Ok(())
}
