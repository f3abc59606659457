//! The database sled as a program for `afterimage test`, flushed after each batch. `store::main`
//! (in `programs/store`) provides the workload and the check after a crash.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use store::{Changes, Result, State, Store};

struct Sled(sled::Db);

impl Store for Sled {
    fn open(dir: &Path) -> Result<Self> {
        let config = sled::Config::new()
            .path(dir.join("db"))
            .flush_every_ms(None);
        // On a reopen, sled's background threads may still hold the previous handle's file lock.
        for _ in 0..1000 {
            match config.open() {
                Err(error) if error.to_string().contains("could not acquire lock") => {
                    std::thread::sleep(Duration::from_millis(1));
                }
                opened => return Ok(Sled(opened?)),
            }
        }
        Err("the lock is still held".into())
    }

    fn commit(&mut self, changes: &Changes) -> Result<()> {
        let mut batch = sled::Batch::default();
        for (key, value) in changes {
            match value {
                Some(value) => batch.insert(&key.to_be_bytes(), value.as_slice()),
                None => batch.remove(&key.to_be_bytes()),
            }
        }
        self.0.apply_batch(batch)?;
        self.0.flush()?;
        Ok(())
    }

    fn all(&mut self) -> Result<State> {
        let pair = |pair: sled::Result<(sled::IVec, sled::IVec)>| {
            let (key, value) = pair?;
            Ok((u64::from_be_bytes(key.as_ref().try_into()?), value.to_vec()))
        };
        self.0.iter().map(pair).collect()
    }
}

fn main() -> Result<ExitCode> {
    store::main::<Sled>()
}
