//! Writes the table of client sessions (each client's last command number and answer) into a
//! snapshot, and reads it back, both piece by piece. All numbers are little-endian.
//!
//! ```text
//! table   length u64 (bytes of the records), count u64, then the records by client
//! record  client u64, sequence u64, used u64 (index of the last use),
//!         answer length u64, answer
//! ```

use std::collections::btree_map;

use super::{Limits, Session, Sessions};
use crate::bytes::Get;
use crate::ids::Index;

const TABLE_HEADER: usize = 16;
const RECORD_HEADER: usize = 32;

impl Sessions {
    /// The table as it is now, to be read while later commands are applied.
    pub fn freeze(&self) -> Frozen {
        let length = self.by_client.len() * RECORD_HEADER + self.answer_bytes;
        Frozen {
            header: Some([length as u64, self.by_client.len() as u64]),
            // Clones share the answers.
            records: self.by_client.clone().into_iter(),
        }
    }
}

/// A table that is being written into a snapshot.
#[derive(Debug)]
pub struct Frozen {
    header: Option<[u64; 2]>,
    records: btree_map::IntoIter<u64, Session>,
}

impl Frozen {
    /// Appends whole records to `out` until it has grown by at least `max` bytes, or none is left.
    /// Returns whether more records remain.
    pub fn read(&mut self, out: &mut Vec<u8>, max: usize) -> bool {
        let begin = out.len();
        if let Some([length, count]) = self.header.take() {
            out.extend_from_slice(&length.to_le_bytes());
            out.extend_from_slice(&count.to_le_bytes());
        }
        while out.len() - begin < max {
            let Some((client, session)) = self.records.next() else {
                break;
            };
            let answer_len = session.answer.len() as u64;
            for field in [client, session.sequence, session.used.0, answer_len] {
                out.extend_from_slice(&field.to_le_bytes());
            }
            out.extend_from_slice(&session.answer);
        }
        self.records.len() > 0
    }
}

/// A table that is being read from a snapshot, in pieces of any size.
#[derive(Debug)]
pub struct Decoder {
    sessions: Sessions,
    /// The bytes received so far of the current *item*: the table's header, or one record.
    item: Vec<u8>,
    /// How many bytes and records are still to come, once the header was read.
    left: Option<(u64, u64)>,
}

impl Decoder {
    pub fn new(limits: Limits) -> Self {
        Decoder {
            sessions: Sessions::new(limits),
            item: Vec::new(),
            left: None,
        }
    }

    /// Takes the next piece of the stream. Returns the part of it that comes after the table.
    pub fn push<'a>(&mut self, mut piece: &'a [u8]) -> Result<&'a [u8], String> {
        while !self.is_complete() {
            let needed = self.item_len()?;
            let missing = needed - self.item.len();
            let (taken, rest) = piece.split_at(missing.min(piece.len()));
            self.item.extend_from_slice(taken);
            piece = rest;
            if taken.len() < missing {
                break;
            }
            // Once a record's header is complete, `item_len` grows by its answer, which comes next.
            if self.item_len()? == needed {
                self.end_item()?;
            }
        }
        Ok(piece)
    }

    pub fn finish(self) -> Result<Sessions, String> {
        if self.is_complete() {
            Ok(self.sessions)
        } else {
            Err("the table of client sessions is cut off".into())
        }
    }

    fn is_complete(&self) -> bool {
        self.left == Some((0, 0))
    }

    /// The first `N` numbers of the current item, in the layout at the top of this file.
    fn fields<const N: usize>(&self) -> [u64; N] {
        let mut get = Get::new(&self.item);
        std::array::from_fn(|_| get.u64())
    }

    /// The length of the current item, as far as it is known.
    fn item_len(&self) -> Result<usize, String> {
        let Some((bytes, records)) = self.left else {
            return Ok(TABLE_HEADER);
        };
        let len = if self.item.len() < RECORD_HEADER {
            Some(RECORD_HEADER as u64)
        } else {
            let [_client, _sequence, _used, answer_len] = self.fields();
            answer_len.checked_add(RECORD_HEADER as u64)
        };
        // Checked before anything is stored, so that a wrong length costs no memory.
        match len {
            Some(len) if len <= bytes && records > 0 => Ok(len as usize),
            _ => Err(format!(
                "a client session is longer than its table: {bytes} bytes and {records} records left"
            )),
        }
    }

    fn end_item(&mut self) -> Result<(), String> {
        self.left = Some(match self.left {
            None => {
                let [bytes, records] = self.fields();
                (bytes, records)
            }
            Some((bytes, records)) => {
                self.end_record()?;
                (bytes - self.item.len() as u64, records - 1)
            }
        });
        self.item.clear();
        Ok(())
    }

    fn end_record(&mut self) -> Result<(), String> {
        let [client, sequence, used] = self.fields();
        let session = Session {
            sequence,
            used: Index(used),
            answer: self.item[RECORD_HEADER..].into(),
        };
        let last = self.sessions.by_client.last_key_value();
        if last.is_some_and(|(&last, _)| last >= client) {
            return Err(format!("client {client} is out of order"));
        }
        if let Some(other) = self.sessions.by_use.insert(session.used, client) {
            return Err(format!(
                "clients {other} and {client} both used index {}",
                session.used
            ));
        }
        self.sessions.answer_bytes += session.answer.len();
        self.sessions.by_client.insert(client, session);
        Ok(())
    }
}
