//! The database fjall as a program for `afterimage test`, with its journal synced for each batch.
//! `store::main` (in `programs/store`) provides the workload and the check after a crash.

use std::path::Path;
use std::process::ExitCode;

use fjall::{Database, Keyspace, KeyspaceCreateOptions, PersistMode};
use store::{Changes, Result, State, Store};

struct Fjall {
    db: Database,
    items: Keyspace,
}

impl Store for Fjall {
    fn open(dir: &Path) -> Result<Self> {
        let db = Database::builder(dir.join("db")).open()?;
        let items = db.keyspace("items", KeyspaceCreateOptions::default)?;
        Ok(Fjall { db, items })
    }

    fn commit(&mut self, changes: &Changes) -> Result<()> {
        let mut batch = self.db.batch().durability(Some(PersistMode::SyncAll));
        for (key, value) in changes {
            match value {
                Some(value) => batch.insert(&self.items, key.to_be_bytes(), value.as_slice()),
                None => batch.remove(&self.items, key.to_be_bytes()),
            }
        }
        Ok(batch.commit()?)
    }

    fn all(&mut self) -> Result<State> {
        let pair = |guard: fjall::Guard| {
            let (key, value) = guard.into_inner()?;
            Ok((u64::from_be_bytes(key.as_ref().try_into()?), value.to_vec()))
        };
        self.items.iter().map(pair).collect()
    }
}

fn main() -> Result<ExitCode> {
    store::main::<Fjall>()
}
