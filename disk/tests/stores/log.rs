//! A set of numbers in an append-only log, as a user would write it on `std::fs`, with seeded bugs.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Write};

use afterimage_disk::std_fs::{self as fs, File};

/// A checksum and a payload. The second record lies in two sectors, so it can be torn.
const RECORD: usize = 300;

/// How the store differs from the plain, correct one.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Variant {
    Correct,
    /// Correct: it panics if a put fails.
    Panics,
    /// Correct as long as no sync fails: `open` keeps the file, and truncates a torn tail.
    Truncates,

    NoSync,
    NoDirSync,
    NoChecksum,
    /// `open` does not sync what a killed process left.
    TrustsKilledProcess,
    NoRepair,
    RepairWithoutDirSync,
    RepairWithoutFileSync,
    /// It truncates the log to nothing, and appends the whole records again.
    RepairInPlace,

    IgnoresSyncError,
    IgnoresDirSyncError,
    IgnoresWriteError,
    IgnoresShortWrite,
    RetriesSync,
    /// After a failed write it takes more puts.
    AppendsAfterError,
    UnreadableIsEmpty,
}

pub struct Log {
    variant: Variant,
    file: File,
    pub keys: BTreeSet<u8>,
    has_failed: bool,
}

impl Log {
    pub fn open(variant: Variant) -> io::Result<Log> {
        // As a rule this is refused, and yet has a number in the trace.
        match fs::remove_file("log.tmp") {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => (),
        }
        let bytes = match fs::read("log") {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            Err(_) if variant == Variant::UnreadableIsEmpty => Vec::new(),
            bytes => bytes?,
        };
        let is_whole =
            |found: &&[u8; RECORD]| variant == Variant::NoChecksum || **found == record(found[4]);
        let records = bytes.as_chunks::<RECORD>().0.iter().take_while(is_whole);
        let keys: Vec<u8> = records.map(|record| record[RECORD - 1]).collect();
        let whole = &bytes[..keys.len() * RECORD];
        let is_torn = whole.len() < bytes.len();
        let mut file = File::options().append(true).create(true).open("log")?;
        if variant != Variant::TrustsKilledProcess {
            file.sync_all()?;
        }
        sync_dir(variant)?;
        match variant {
            Variant::NoRepair => (),
            Variant::Truncates | Variant::TrustsKilledProcess if is_torn => {
                file.set_len(whole.len() as u64)?;
                file.sync_all()?;
            }
            Variant::RepairInPlace if is_torn => {
                file.set_len(0)?;
                file.write_all(whole)?;
                file.sync_all()?;
            }
            Variant::Truncates | Variant::TrustsKilledProcess | Variant::RepairInPlace => (),
            Variant::RepairWithoutDirSync | Variant::RepairWithoutFileSync if !is_torn => (),
            // After a failed sync, the page cache shows bytes that only a new write makes durable.
            _ => file = replace(variant, whole)?,
        }
        Ok(Log {
            variant,
            file,
            keys: keys.into_iter().collect(),
            has_failed: false,
        })
    }

    /// Durable if it returns `Ok`.
    pub fn put(&mut self, key: u8) -> io::Result<()> {
        if self.has_failed {
            return Err(io::Error::other("the log must be opened again"));
        }
        self.has_failed = self.variant != Variant::AppendsAfterError;
        match self.variant {
            Variant::IgnoresWriteError => drop(self.file.write_all(&record(key))),
            Variant::IgnoresShortWrite => drop(self.file.write(&record(key))?),
            Variant::Panics => self.file.write_all(&record(key)).expect("cannot write"),
            _ => self.file.write_all(&record(key))?,
        }
        self.has_failed = true;
        match self.variant {
            Variant::NoSync => (),
            Variant::IgnoresSyncError => drop(self.file.sync_data()),
            Variant::RetriesSync => while self.file.sync_data().is_err() {},
            Variant::Panics => self.file.sync_data().expect("cannot sync"),
            _ => self.file.sync_data()?,
        }
        self.has_failed = false;
        self.keys.insert(key);
        Ok(())
    }
}

fn replace(variant: Variant, bytes: &[u8]) -> io::Result<File> {
    let mut file = File::create("log.tmp")?;
    file.write_all(bytes)?;
    if variant != Variant::RepairWithoutFileSync {
        file.sync_all()?;
    }
    fs::rename("log.tmp", "log")?;
    if variant != Variant::RepairWithoutDirSync {
        sync_dir(variant)?;
    }
    Ok(file)
}

fn sync_dir(variant: Variant) -> io::Result<()> {
    match variant {
        Variant::NoDirSync => Ok(()),
        Variant::IgnoresDirSyncError => File::open(".")?.sync_all().or(Ok(())),
        _ => File::open(".")?.sync_all(),
    }
}

fn record(key: u8) -> [u8; RECORD] {
    let mut record = [key; RECORD];
    let checksum = crc32fast::hash(&record[4..]);
    record[..4].copy_from_slice(&checksum.to_le_bytes());
    record
}
