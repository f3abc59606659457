//! Streams a snapshot into a temporary file (format: `snapshot/mod.rs`). `save.rs` and `install.rs`
//! call `create`, `pull` or `push`, `finish_data` and `finish`; then `publish.rs` renames the file.

use std::sync::Arc;

pub use afterimage_host::store::SnapshotSource;

use crate::dir::{EarlyWriteback, Handle};
use crate::entry::SnapshotMeta;
use crate::error::{Error, Op, Result};
use crate::fs::SyncMode;
use crate::knob::{Knob, Limit};
use crate::membership::encode_membership;
use crate::raft::history::TermStart;
use crate::shared::Shared;
use crate::shared::reserve::Loan;
use crate::snapshot::{
    self, ChunkLayout, Header, MEMBERSHIP_BYTES_MAX, SnapshotReader, chunks_start,
};

/// Write-back is started after every this many bytes, so that the final sync has less to do.
const WRITE_BACK: Limit<u64> = Limit(8 << 20, Knob::WriteBackBytes);

/// A snapshot that is being written into its file, chunk by chunk.
pub(crate) struct SnapshotWriter {
    tmp: String,
    file: Handle,
    pub meta: SnapshotMeta,
    pub terms: Vec<TermStart>,
    membership: Vec<u8>,
    chunks: ChunkLayout,
    chunks_written: u64,
    /// The data of the current chunk.
    pending: Vec<u8>,
    writeback: EarlyWriteback,
    /// Takes space from the store's emergency reserve if the disk is full.
    loan: Loan,
    data_len: u64,
    crc_of_chunk_crcs: crc32fast::Hasher,
}

impl SnapshotWriter {
    /// Creates the temporary file. The caller must hold the guard until the file is renamed.
    pub(super) async fn create(
        shared: &Arc<Shared>,
        meta: SnapshotMeta,
    ) -> Result<(Self, TmpGuard<'_>)> {
        let membership = encode_membership(&meta.membership);
        if membership.len() > MEMBERSHIP_BYTES_MAX {
            return Err(Error::Misuse("the membership is larger than 1 MiB"));
        }
        let tmp = shared.tmp_name(snapshot::NAME);
        // The file may exist although its creation reports an error, or the job is dropped there.
        let guard = TmpGuard {
            shared,
            name: Some(tmp.clone()),
        };
        let mut loan = Loan::new(shared);
        let mut created = shared.dir.create_new(&tmp).await;
        if loan.make_room_after(&created).await? {
            created = shared.dir.create_new(&tmp).await;
        }
        let writer = SnapshotWriter {
            tmp,
            file: created?,
            chunks: ChunkLayout {
                start: chunks_start(membership.len()),
                chunk_bytes: shared.options.chunk_bytes.clamp(1, 1 << 30) as u64,
                // Seeds the CRCs, so that a chunk of another snapshot is not accepted.
                nonce: shared.host.env.random(),
            },
            meta,
            terms: Vec::new(),
            membership,
            chunks_written: 0,
            pending: Vec::new(),
            writeback: EarlyWriteback::new(0, WRITE_BACK.get()),
            loan,
            data_len: 0,
            crc_of_chunk_crcs: crc32fast::Hasher::new(),
        };
        Ok((writer, guard))
    }

    fn room_in_chunk(&self) -> usize {
        (self.chunks.chunk_bytes as usize).saturating_sub(self.pending.len())
    }

    /// Takes any amount of data, and writes each chunk that becomes complete.
    pub async fn push(&mut self, mut data: &[u8]) -> Result<()> {
        self.data_len += data.len() as u64;
        while !data.is_empty() {
            let n = self.room_in_chunk().min(data.len());
            self.pending.extend_from_slice(&data[..n]);
            data = &data[n..];
            if self.room_in_chunk() == 0 {
                self.write_chunk().await?;
            }
        }
        Ok(())
    }

    /// Takes the next data from the source, as [`SnapshotWriter::push`] does, but without a copy.
    /// Returns `false` once the source has given everything.
    pub async fn pull(&mut self, source: &mut dyn SnapshotSource) -> Result<bool> {
        let before = self.pending.len();
        let room_in_chunk = self.room_in_chunk();
        let more = source.try_read(&mut self.pending, room_in_chunk);
        // Not `Op::Read`, which would count as damage of the directory.
        let more = more.map_err(|source| Error::Io {
            op: Op::Write,
            path: snapshot::NAME.into(),
            source: Arc::new(source),
        })?;
        self.data_len += (self.pending.len() - before) as u64;
        while self.pending.len() as u64 >= self.chunks.chunk_bytes {
            // A source may give more than it was asked for.
            let rest = self.pending.split_off(self.chunks.chunk_bytes as usize);
            self.write_chunk().await?;
            self.pending.extend_from_slice(&rest);
        }
        Ok(more)
    }

    async fn write_chunk(&mut self) -> Result<()> {
        let number = self.chunks_written;
        let crc = self.chunks.crc(number, &self.pending).to_le_bytes();
        self.crc_of_chunk_crcs.update(&crc);
        self.pending.extend_from_slice(&crc);
        let Some(offset) = self.chunks.offset(number) else {
            return Err(Error::Misuse("the snapshot is longer than a file can be"));
        };
        let loan = &mut self.loan;
        loan.write_all(&self.file, &self.pending, offset).await?;
        self.writeback
            .written(&self.file, offset + self.pending.len() as u64);
        self.pending.clear();
        self.chunks_written += 1;
        Ok(())
    }

    pub async fn finish_data(&mut self) -> Result<()> {
        if !self.pending.is_empty() {
            self.write_chunk().await?;
        }
        Ok(())
    }

    /// Writes the header. Everything except the name is durable on return. Once it is renamed, this
    /// snapshot discards the log's segments whose generation is below `min_generation`.
    pub async fn finish(mut self, shared: &Shared, min_generation: u64) -> Result<Finished> {
        assert!(self.pending.is_empty(), "finish_data comes first");
        let header = Header {
            chunk_bytes: self.chunks.chunk_bytes as u32,
            log_id: shared.log_id,
            last_index: self.meta.last_index,
            last_term: self.meta.last_term,
            min_generation,
            data_len: self.data_len,
            data_crc: self.crc_of_chunk_crcs.finalize(),
            membership_len: self.membership.len() as u32,
            membership_crc: crc32fast::hash(&self.membership),
            nonce: self.chunks.nonce,
        };
        let (sector, trailer) = header.encode_with(&self.terms);
        if !trailer.is_empty() {
            let offset = header.chunks_end().expect("the chunks are written");
            self.loan.write_all(&self.file, &trailer, offset).await?;
        }
        let mut front = sector.to_vec();
        front.extend_from_slice(&self.membership);
        front.resize(self.chunks.start as usize, 0);
        self.loan.write_all(&self.file, &front, 0).await?;
        // Sync before the rename. Otherwise the rename may become durable first, and a crash
        // would leave a snapshot without its data.
        self.file.sync(SyncMode::All).await?;
        // Only the handle gets the final path here. The file is renamed later.
        let file = self.file.renamed(shared.dir.join(snapshot::NAME));
        Ok(Finished {
            tmp: self.tmp,
            reader: SnapshotReader::new(file, header, self.meta, self.terms),
        })
    }
}

/// A guard that hands the temporary file to the cleaner on drop, unless `keep` was called.
pub(super) struct TmpGuard<'a> {
    shared: &'a Shared,
    name: Option<String>,
}

impl TmpGuard<'_> {
    /// The file was renamed, and is now the current snapshot.
    pub fn keep(&mut self) {
        self.name = None;
    }
}

impl Drop for TmpGuard<'_> {
    fn drop(&mut self) {
        if let Some(name) = self.name.take() {
            self.shared.state().garbage.names.push(name);
        }
    }
}

/// A complete snapshot that still has its temporary name, `tmp`.
pub(crate) struct Finished {
    pub tmp: String,
    pub reader: SnapshotReader,
}
