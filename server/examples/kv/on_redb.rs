//! The same state in redb, for data that does not fit in memory.
//!
//! A snapshot is a series of `Put` commands.

use std::collections::VecDeque;
use std::io::{self, Read};

use afterimage_server::{DiskMachine, Index};
use redb::{
    Database, Durability, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction,
};

use super::command::Command;

const VALUES: TableDefinition<&str, &str> = TableDefinition::new("values");
const APPLIED: TableDefinition<(), u64> = TableDefinition::new("applied");
const CHECKPOINT: TableDefinition<(), &[u8]> = TableDefinition::new("checkpoint");

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

pub struct KvOnRedb {
    database: Database,
    /// The beginning of a command of a snapshot, whose rest is in the next piece.
    arriving: Vec<u8>,
}

impl KvOnRedb {
    pub fn new(database: Database) -> Self {
        KvOnRedb {
            database,
            arriving: Vec::new(),
        }
    }

    /// With `Durability::None` it does not sync, and a crash undoes it.
    fn write<T>(
        &self,
        durability: Durability,
        change: impl FnOnce(&WriteTransaction) -> Result<T>,
    ) -> io::Result<T> {
        attempt(|| {
            let mut transaction = self.database.begin_write()?;
            transaction.set_durability(durability)?;
            let result = change(&transaction)?;
            transaction.commit()?;
            Ok(result)
        })
    }
}

fn attempt<T>(work: impl FnOnce() -> Result<T>) -> io::Result<T> {
    work().map_err(io::Error::other)
}

/// Returns the new length of the value.
fn execute(transaction: &WriteTransaction, command: Command) -> Result<usize> {
    let mut values = transaction.open_table(VALUES)?;
    let (key, value) = match command {
        Command::Put { key, value } => (key, value.to_owned()),
        Command::Append { key, value } => {
            let stored = values.get(key)?.map(|stored| stored.value().to_owned());
            (key, stored.unwrap_or_default() + value)
        }
    };
    values.insert(key, &*value)?;
    Ok(value.len())
}

impl DiskMachine for KvOnRedb {
    fn applied(&mut self) -> io::Result<(Index, Vec<u8>)> {
        // A write, which creates the tables if they are missing.
        self.write(Durability::None, |transaction| {
            let index = transaction
                .open_table(APPLIED)?
                .get(())?
                .map(|it| it.value());
            let checkpoint = transaction
                .open_table(CHECKPOINT)?
                .get(())?
                .map(|it| it.value().to_vec());
            Ok((Index(index.unwrap_or(0)), checkpoint.unwrap_or_default()))
        })
    }

    fn apply(&mut self, index: Index, command: &[u8]) -> io::Result<Vec<u8>> {
        // The command is in the log: an error here would stop every node, at every start.
        let Ok(command) = postcard::from_bytes(command) else {
            return Ok(b"not a command".to_vec());
        };
        self.write(Durability::None, |transaction| {
            transaction.open_table(APPLIED)?.insert((), index.0)?;
            Ok(execute(transaction, command)?.to_string().into_bytes())
        })
    }

    fn query(&self, key: &[u8]) -> io::Result<Vec<u8>> {
        attempt(|| {
            let values = self.database.begin_read()?.open_table(VALUES)?;
            let stored = str::from_utf8(key).map_or(Ok(None), |key| values.get(key))?;
            Ok(postcard::to_vec(&stored.as_ref().map(|it| it.value()))?)
        })
    }

    fn commit(&mut self, checkpoint: &[u8]) -> io::Result<()> {
        self.write(Durability::Immediate, |transaction| {
            transaction.open_table(CHECKPOINT)?.insert((), checkpoint)?;
            Ok(())
        })
    }

    fn snapshot(&self) -> io::Result<Box<dyn Read + Send>> {
        let rows = attempt(|| {
            Ok(self
                .database
                .begin_read()?
                .open_table(VALUES)?
                .range_owned(..)?)
        })?;
        Ok(Box::new(Frozen {
            rows,
            unread: VecDeque::new(),
        }))
    }

    fn reset(&mut self) -> io::Result<()> {
        self.arriving.clear();
        self.write(Durability::None, |transaction| {
            transaction.delete_table(CHECKPOINT)?;
            transaction.delete_table(APPLIED)?;
            transaction.delete_table(VALUES)?;
            transaction.open_table(VALUES)?;
            Ok(())
        })
    }

    fn restore(&mut self, piece: &[u8]) -> io::Result<()> {
        self.arriving.extend_from_slice(piece);
        let used = self.write(Durability::None, |transaction| {
            let mut rest = &self.arriving[..];
            loop {
                match postcard::take_from_bytes(rest) {
                    Err(postcard::DeserializerError::Decode(postcard::DecodeError::Pop(_))) => {
                        return Ok(self.arriving.len() - rest.len());
                    }
                    taken => {
                        let (command, after) = taken?;
                        execute(transaction, command)?;
                        rest = after;
                    }
                }
            }
        })?;
        self.arriving.drain(..used);
        Ok(())
    }

    fn restored(&mut self) -> io::Result<()> {
        match self.arriving[..] {
            [] => Ok(()),
            _ => Err(io::Error::other("the snapshot ends within a command")),
        }
    }
}

/// It holds a read transaction, which later writes do not change.
struct Frozen {
    rows: redb::OwnedRange<&'static str, &'static str>,
    unread: VecDeque<u8>,
}

impl Read for Frozen {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty()
            && let Some(row) = self.rows.next()
        {
            let (key, value) = row.map_err(io::Error::other)?;
            self.unread = Command::Put {
                key: key.value(),
                value: value.value(),
            }
            .encode()
            .into();
        }
        self.unread.read(out)
    }
}
