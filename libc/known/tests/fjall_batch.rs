//! fjall's issue 304: a batch is acknowledged although its write to the journal has failed.

use afterimage_disk::explore::{Explore, Inconsistent};
use fjall::{Database, KeyspaceCreateOptions, PersistMode};

#[test]
fn a_committed_batch_survives() {
    let mount = afterimage_libc::mount("/sim");
    let explored = mount.schedule_threads(Explore::new().io_faults(true)).run(
        |_, acks| {
            let db = Database::builder("/sim").open()?;
            let rows = db.keyspace("rows", KeyspaceCreateOptions::default)?;
            std::fs::File::open("/sim/keyspaces")?.sync_all()?;
            for key in 0..3_u8 {
                let mut batch = db.batch().durability(Some(PersistMode::SyncAll));
                (0..10).for_each(|part| batch.insert(&rows, [key, part], [key; 1000]));
                batch.commit()?;
                acks.ack(key);
            }
            Ok(())
        },
        |_, acked| {
            let Some(last) = acked.last() else { return Ok(()) };
            let db = match Database::builder("/sim").open() {
                // A torn batch is another bug, which no version has fixed: see `programs/fjall`.
                Err(fjall::Error::JournalRecovery(_)) => return Ok(()),
                db => db?,
            };
            let rows = db.keyspace("rows", KeyspaceCreateOptions::default)?;
            if !rows.contains_key([*last, 9])? {
                return Err(Inconsistent::new(format!("batch {last} is lost")).into());
            }
            Ok(())
        },
    );
    explored.assert();
}
