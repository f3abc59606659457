//! A small key-value store on the `std::fs` API: an append-only log, and a checkpoint that is
//! replaced by a rename. `super::fs` is the real or the simulated API. `forgets` plants a bug, by
//! naming a step to skip, which `explored.rs` must then find.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use super::fs::{self, File, OpenOptions};
use crate::std_fs::explored::Step;

/// The size of a record in bytes: key, value and CRC-32.
const RECORD: usize = 6;

pub struct Store {
    dir: PathBuf,
    values: BTreeMap<u8, u8>,
    log: BufWriter<File>,
    forgets: Option<Step>,
}

impl Store {
    pub fn open(dir: &Path, forgets: Option<Step>) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "tmp") {
                fs::remove_file(path)?;
            }
        }
        let mut values = BTreeMap::new();
        match fs::read(dir.join("checkpoint")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => (),
            checkpoint => drop(replay(&checkpoint?, &mut values)),
        }
        let mut options = OpenOptions::new();
        options.read(true).append(true).create(true);
        let mut log = options.open(dir.join("log"))?;
        let mut records = Vec::new();
        log.read_to_end(&mut records)?;
        let whole = replay(&records, &mut values);
        if whole < records.len() && forgets != Some(Step::CutTornTail) {
            log.set_len(whole as u64)?;
        }
        log.sync_all()?;
        let log = BufWriter::new(log);
        let store = Store {
            dir: dir.to_owned(),
            values,
            log,
            forgets,
        };
        store.sync_names(dir)?;
        store.sync_names(dir.parent().expect("a store has a directory of its own"))?;
        Ok(store)
    }

    pub fn get(&self, key: u8) -> Option<u8> {
        self.values.get(&key).copied()
    }

    /// Durable on return.
    pub fn put(&mut self, key: u8, value: u8) -> io::Result<()> {
        self.log.write_all(&record(key, value))?;
        self.log.flush()?;
        self.log.get_ref().sync_data()?;
        self.values.insert(key, value);
        Ok(())
    }

    /// Replaces the log by a checkpoint.
    pub fn checkpoint(&mut self) -> io::Result<()> {
        let tmp = self.dir.join("checkpoint.tmp");
        let mut file = BufWriter::new(File::create(&tmp)?);
        for (key, value) in &self.values {
            file.write_all(&record(*key, *value))?;
        }
        let file = file.into_inner()?;
        if self.forgets != Some(Step::SyncCheckpoint) {
            file.sync_all()?;
        }
        fs::rename(tmp, self.dir.join("checkpoint"))?;
        self.sync_names(&self.dir)?;
        self.log.get_ref().set_len(0)?;
        self.log.get_ref().sync_all()
    }

    fn sync_names(&self, dir: &Path) -> io::Result<()> {
        match self.forgets {
            Some(Step::SyncNames) => Ok(()),
            _ => File::open(dir)?.sync_all(),
        }
    }
}

fn record(key: u8, value: u8) -> [u8; RECORD] {
    let mut record = [key, value, 0, 0, 0, 0];
    record[2..].copy_from_slice(&crc32fast::hash(&[key, value]).to_le_bytes());
    record
}

/// Applies the records to `values`, up to the first damaged one. Returns the bytes consumed.
fn replay(records: &[u8], values: &mut BTreeMap<u8, u8>) -> usize {
    let mut consumed = 0;
    for found in records.as_chunks::<RECORD>().0 {
        let (key, value) = (found[0], found[1]);
        if *found != record(key, value) {
            break;
        }
        values.insert(key, value);
        consumed += RECORD;
    }
    consumed
}
