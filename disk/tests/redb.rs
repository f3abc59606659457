//! Runs `Explore` on a real database, redb, with the simulated disk as its storage backend. The
//! workload `fill` commits the keys 1, 2, 3, and acknowledges each. After each crash, `check`
//! requires that the acknowledged keys are there, and that the database takes one more.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use afterimage_disk::explore::{Acks, Explore, Level, Outcome};
use afterimage_disk::fs::{File, FileExt, Fs, SyncMode};
use redb::{
    BackendError, Database, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition,
};

const FILE: &str = "db";
const TABLE: TableDefinition<u64, &[u8]> = TableDefinition::new("table");
const PUTS: u64 = 3;
/// The most crashes in a row. Each check puts one more key.
const CRASHES: u32 = 3;

/// A file of a simulated disk, as redb sees it.
#[derive(Debug)]
struct Backend {
    file: Box<dyn File>,
    syncs: Syncs,
}

#[derive(Debug, Clone, Copy)]
enum Syncs {
    Done,
    Skipped,
}

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.len()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.file.read_exact_at(out, offset)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.file.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        match self.syncs {
            Syncs::Done => Ok(self.file.sync(SyncMode::Data)?),
            Syncs::Skipped => Ok(()),
        }
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.file.write_all_at(data, offset)?)
    }
}

fn value(key: u64) -> Vec<u8> {
    vec![key as u8; 900]
}

fn put(db: &Database, key: u64) -> Outcome {
    let transaction = db.begin_write()?;
    transaction
        .open_table(TABLE)?
        .insert(key, value(key).as_slice())?;
    transaction.commit()?;
    Ok(())
}

fn fill(fs: &dyn Fs, syncs: Syncs, acks: &Acks<u64>) -> Outcome {
    let file = fs.create_new(Path::new(FILE))?;
    // redb knows no directories: its user has to make the file's name durable.
    fs.sync_dir(Path::new("."))?;
    let db = Database::builder().create_with_backend(Backend { file, syncs })?;
    // 0 promises that the database exists.
    acks.ack(0);
    for key in 1..=PUTS {
        put(&db, key)?;
        acks.ack(key);
    }
    Ok(())
}

fn check(fs: Arc<dyn Fs>, acked: &[u64]) -> Outcome {
    let Some(last) = acked.last().copied() else {
        // Nothing was promised, not even that there is a database.
        return Ok(());
    };
    let (db, found) = open(&*fs)?;
    if found < last || found > PUTS + u64::from(CRASHES) {
        return Err(format!("committed up to {last}, found up to {found}").into());
    }
    let next = found + 1;
    put(&db, next)?;
    drop(db);
    let (_db, again) = open(&*fs)?;
    if again != next {
        return Err(format!("committed {next} after the crash, found up to {again}").into());
    }
    Ok(())
}

/// Opens the database and verifies that it holds the keys `1..=n`. Returns it with `n`.
fn open(fs: &dyn Fs) -> Result<(Database, u64), Box<dyn Error + Send + Sync>> {
    let (file, syncs) = (fs.open(Path::new(FILE))?, Syncs::Done);
    let mut db = Database::builder().create_with_backend(Backend { file, syncs })?;
    if !db.check_integrity()? {
        return Err("it opened, and had to be repaired then".into());
    }
    let mut found = 0;
    match db.begin_read()?.open_table(TABLE) {
        Err(redb::TableError::TableDoesNotExist(_)) => {}
        table => {
            for entry in table?.iter()? {
                let (key, bytes) = entry?;
                found += 1;
                if key.value() != found || bytes.value() != value(found) {
                    return Err(format!("{} is not what was put", key.value()).into());
                }
            }
        }
    }
    Ok((db, found))
}

#[test]
fn what_redb_committed_is_there_after_every_crash() {
    let explore = Explore::new().level(Level::Torn).depth(1);
    let explored = explore.run(|fs, acks| fill(&*fs, Syncs::Done, acks), check);
    explored.assert();
    assert!(explored.counts.recoveries > 300, "{:?}", explored.counts);
}

#[test]
fn redb_survives_random_crashes_in_its_recoveries() {
    let explore = Explore::new().depth(CRASHES);
    let explored = explore.run_seeds(300, |fs, acks| fill(&*fs, Syncs::Done, acks), check);
    explored.assert();
}

#[test]
fn without_its_syncs_redb_loses_what_it_committed() {
    let explore = Explore::new().level(Level::TwoFlips).depth(1);
    let explored = explore.run(|fs, acks| fill(&*fs, Syncs::Skipped, acks), check);
    let failure = explored.failure.expect("the syncs are skipped");
    assert!(failure.trace.contains("FAIL"), "{failure}");
}
