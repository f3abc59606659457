//! Crash-tests the database redb with its default durability. This is only an adapter: the
//! workload, the check and the command line are in `programs/store`. `programs/redb-4-1` builds
//! this file, too, for redb 4.1 and with the feature `v4`.

use std::path::Path;
use std::process::ExitCode;

use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use store::{Changes, Result, State, Store};

const TABLE: TableDefinition<u64, &[u8]> = TableDefinition::new("t");

struct Redb(Database);

impl Store for Redb {
    fn open(dir: &Path) -> Result<Self> {
        let db = Database::create(dir.join("db"))?;
        let create = db.begin_write()?;
        create.open_table(TABLE)?;
        create.commit()?;
        Ok(Redb(db))
    }

    fn commit(&mut self, changes: &Changes) -> Result<()> {
        let transaction = self.0.begin_write()?;
        let mut table = transaction.open_table(TABLE)?;
        for (key, value) in changes {
            match value {
                Some(value) => table.insert(key, value.as_slice())?,
                None => table.remove(key)?,
            };
        }
        drop(table);
        Ok(transaction.commit()?)
    }

    fn all(&mut self) -> Result<State> {
        let table = self.0.begin_read()?.open_table(TABLE)?;
        let pair = |pair: std::result::Result<_, redb::StorageError>| {
            let (key, value): (redb::AccessGuard<u64>, redb::AccessGuard<&[u8]>) = pair?;
            Ok((key.value(), value.value().to_vec()))
        };
        table.iter()?.map(pair).collect()
    }

    fn compact(&mut self) -> Result<()> {
        #[cfg(not(feature = "v4"))]
        self.0.compact(redb::CompactionMode::default())?;
        #[cfg(feature = "v4")]
        self.0.compact()?;
        Ok(())
    }
}

fn main() -> Result<ExitCode> {
    store::main::<Redb>()
}
