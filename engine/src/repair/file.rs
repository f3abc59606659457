//! The file `member`, which stores a [`Memory`] in four sectors. Each has the magic, the version,
//! the log's ID, a sequence number and a CRC.
//!
//! Sectors 0 and 1 are two copies of the member's own part, so that one flipped bit costs no vote.
//! Sectors 2 and 3 have the peers, and as many terms as fit after them. The file is overwritten in
//! place, which needs no free space, and after a crash each sector may be old or new.

use super::memory::{Memory, OPENS, Peer};
use super::survey::read_tolerantly;
use super::wire::Wire;
use crate::bytes::{CRC_BYTES, SECTOR, Sector, VERSION_MEMBER, fields, seal};
use crate::dir::{Dir, Handle};
use crate::error::Result;
use crate::fs::SyncMode;
use crate::ids::{Index, NodeId};
use crate::raft::history::TermStart;
use crate::repair::Doubt;

pub(crate) const NAME: &str = "member";
const TMP: &str = "member.tmp";
/// An empty file. While it exists, the next open reads everything.
pub(crate) const SUSPECT: &str = "suspect";
/// The host has found its state wrong. While this file exists, an open takes the snapshot as damaged.
pub const OUTVOTED: &str = "outvoted";
const MAGIC: &[u8; 8] = b"AFTIM-ME";
const BODY_AT: usize = 32;
const PEERS_PER_SECTOR: usize = 8;
/// Further peers are remembered only until the member restarts.
pub(crate) const PEERS_MAX: usize = 2 * PEERS_PER_SECTOR;
/// A sector has room for this many bytes beside the length of its list of terms.
const ROOM_BYTES: usize = SECTOR - BODY_AT - CRC_BYTES - 8;
pub(crate) const TERMS_MAX: usize = ROOM_BYTES / size_of::<TermStart>();

#[derive(Debug, Clone)]
pub(crate) struct MemberFile {
    /// `None`: it is missing or has a bad sector, and must be created.
    file: Option<Handle>,
    /// The file that was found, if it has a bad sector and the memory could still be read.
    damaged: Option<Handle>,
    pub log_id: u64,
    sequence: u64,
}

impl MemberFile {
    pub fn missing() -> Self {
        MemberFile {
            file: None,
            damaged: None,
            log_id: 0,
            sequence: 0,
        }
    }

    pub fn is_intact(&self) -> bool {
        self.file.is_some()
    }

    /// The memory is `None` if both copies are damaged.
    pub async fn read(dir: &Dir) -> Result<(Self, Option<Memory>)> {
        let file = dir.open(NAME).await?;
        let (mut bytes, _) = read_tolerantly(&file).await?;
        bytes.resize(4 * SECTOR, 0);
        let mut sectors = Vec::new();
        for sector in bytes.as_chunks::<SECTOR>().0 {
            let found = fields(sector, MAGIC).map_err(|version| file.too_new(version))?;
            sectors.push(found.map(|mut get| {
                let (_zero, log_id, sequence) = (get.u32(), get.u64(), get.u64());
                (sequence, log_id, &sector[BODY_AT..])
            }));
        }
        let Some((sequence, log_id, own)) = sectors[0].max(sectors[1]) else {
            return Ok((MemberFile::missing(), None));
        };
        let mut memory = decode_own(own);
        if let Some(memory) = &mut memory {
            // After a crash, the newer sector has the right terms. Of two equal ones, the last has more.
            let mut newest = 0;
            for &(sequence, _, mut body) in sectors[2..].iter().flatten() {
                let (peers, terms): (Vec<(NodeId, Peer)>, Vec<TermStart>) =
                    Wire::take(&mut body).unwrap_or_default();
                memory.peers.extend(peers);
                if sequence >= newest && !terms.is_empty() {
                    (newest, memory.terms) = (sequence, terms);
                }
            }
        }
        let is_intact = sectors.iter().all(Option::is_some);
        let found = MemberFile {
            damaged: (!is_intact && memory.is_some()).then(|| file.clone()),
            file: is_intact.then_some(file),
            log_id,
            sequence,
        };
        Ok((found, memory))
    }

    /// Durable on return. Every sector is written again, so this may be retried after a failed sync.
    pub async fn write(&mut self, dir: &Dir, memory: &Memory) -> Result<()> {
        self.sequence += 1;
        let own = self.sector(&encode_own(memory));
        let mut peers = memory.peers.iter().map(|(id, peer)| (*id, *peer));
        let mut some_peers = || {
            let mut body = Vec::new();
            Vec::from_iter(peers.by_ref().take(PEERS_PER_SECTOR)).put(&mut body);
            let room = (ROOM_BYTES - body.len()) / size_of::<TermStart>();
            Vec::from_iter(memory.terms.iter().copied().take(room)).put(&mut body);
            self.sector(&body)
        };
        let sectors = [own, own, some_peers(), some_peers()];
        if let Some(file) = &self.file {
            // One by one: a write of several may stop in the middle of a sector.
            for (sector, offset) in sectors.iter().zip((0..).step_by(SECTOR)) {
                file.write_all(sector, offset).await?;
            }
            return file.sync(SyncMode::Data).await;
        }
        dir.unlink(TMP).await?;
        let file = dir.create_new(TMP).await?;
        file.write_all(sectors.as_flattened(), 0).await?;
        file.sync(SyncMode::All).await?;
        dir.rename(TMP, NAME).await?;
        dir.sync().await?;
        self.file = Some(file.renamed(dir.join(NAME)));
        self.damaged = None;
        Ok(())
    }

    /// Gives up replacing a damaged file, so that the next write repairs that file in place. Returns
    /// whether there is such a file.
    pub async fn keep_damaged(&mut self, dir: &Dir) -> Result<bool> {
        let Some(damaged) = self.damaged.take() else {
            return Ok(false);
        };
        dir.unlink(TMP).await?;
        self.file = Some(damaged);
        Ok(true)
    }

    fn sector(&self, body: &[u8]) -> Sector {
        let mut sector = [0; SECTOR];
        crate::bytes::Put::new(&mut sector)
            .bytes(MAGIC)
            .u32(VERSION_MEMBER)
            .u32(0)
            .u64(self.log_id)
            .u64(self.sequence)
            .bytes(body);
        seal(&mut sector);
        sector
    }
}

/// Only release 0.1.4 writes another value into this field: the index that a new member had to reach.
const NO_JOIN_INDEX: Index = Index(0);
/// Releases before 0.2.0 keep a flag in this field, which has no meaning for a reader.
const UNUSED: bool = false;

fn encode_own(memory: &Memory) -> Vec<u8> {
    let mut out = Vec::new();
    memory.id.put(&mut out);
    memory.lineage.put(&mut out);
    memory.number.put(&mut out);
    memory.nonces.put(&mut out);
    memory.promised.put(&mut out);
    memory.generation.put(&mut out);
    UNUSED.put(&mut out);
    memory.doubt.put(&mut out);
    memory.forgiven.put(&mut out);
    // Older versions leave zeros from here on, which are the defaults.
    memory.is_diverged.put(&mut out);
    memory.agreed_index.put(&mut out);
    memory.outlook.put(&mut out);
    memory.opens.put(&mut out);
    memory.committed.put(&mut out);
    NO_JOIN_INDEX.put(&mut out);
    memory.durable_index.put(&mut out);
    out
}

fn decode_own(mut body: &[u8]) -> Option<Memory> {
    let bytes = &mut body;
    let mut memory = Memory {
        id: Wire::take(bytes)?,
        lineage: Wire::take(bytes)?,
        number: u64::take(bytes).filter(|number| *number <= crate::ids::NUMBER_MAX)?,
        nonces: Wire::take(bytes)?,
        promised: Wire::take(bytes)?,
        generation: <(u64, bool)>::take(bytes).map(|(generation, _unused)| generation)?,
        doubt: Wire::take(bytes)?,
        forgiven: Wire::take(bytes)?,
        is_diverged: Wire::take(bytes)?,
        agreed_index: Wire::take(bytes)?,
        outlook: Wire::take(bytes)?,
        opens: Vec::take(bytes).filter(|opens| opens.len() <= OPENS)?,
        committed: Wire::take(bytes)?,
        ..Memory::default()
    };
    if Index::take(bytes)? != NO_JOIN_INDEX {
        // The member began empty under release 0.1.4, and has not caught up.
        memory.doubt = Some(Doubt::Votes);
    }
    memory.durable_index = Wire::take(bytes)?;
    Some(memory)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repair::{Outlook, Position};

    #[test]
    fn the_longest_own_part_fits_into_its_sector() {
        let (at, index) = (Position::default(), Index(7));
        let memory = Memory {
            doubt: Some(Doubt::Entries(at)),
            forgiven: Some(at),
            agreed_index: Some(index),
            outlook: Some(Outlook {
                kept: index,
                known: index,
            }),
            opens: vec![at; OPENS],
            durable_index: index,
            ..Memory::default()
        };
        let sector = MemberFile::missing().sector(&encode_own(&memory));
        let body = &sector[BODY_AT..SECTOR - CRC_BYTES];
        assert_eq!(decode_own(body), Some(memory));
    }
}
