//! Crash-tests the database persy with its default durability. This is only an adapter: the
//! workload, the check and the command line are in `programs/store`.

use std::path::Path;
use std::process::ExitCode;

use persy::{Config, Persy};
use store::{Changes, Result, State, Store};

/// Each of its records is a key, followed by the value.
const SEGMENT: &str = "t";

struct Records(Persy);

fn key_and_value(record: &[u8]) -> Result<(u64, Vec<u8>)> {
    let (key, value) = record.split_first_chunk().ok_or("a record has no key")?;
    Ok((u64::from_le_bytes(*key), value.to_vec()))
}

impl Store for Records {
    fn open(dir: &Path) -> Result<Self> {
        let path = dir.join("db");
        let is_new = !path.exists();
        if is_new {
            Persy::create(&path)?;
        }
        let db = Persy::open(path, Config::new())?;
        if is_new {
            let mut transaction = db.begin()?;
            transaction.create_segment(SEGMENT)?;
            transaction.prepare()?.commit()?;
        }
        Ok(Records(db))
    }

    fn commit(&mut self, changes: &Changes) -> Result<()> {
        let mut transaction = self.0.begin()?;
        for (id, record) in self.0.scan(SEGMENT)? {
            if changes.contains_key(&key_and_value(&record)?.0) {
                transaction.delete(SEGMENT, &id)?;
            }
        }
        for (key, value) in changes {
            if let Some(value) = value {
                transaction.insert(SEGMENT, &[&key.to_le_bytes()[..], value].concat())?;
            }
        }
        Ok(transaction.prepare()?.commit()?)
    }

    fn all(&mut self) -> Result<State> {
        let records = self.0.scan(SEGMENT)?;
        records.map(|(_, record)| key_and_value(&record)).collect()
    }
}

fn main() -> Result<ExitCode> {
    store::main::<Records>()
}
