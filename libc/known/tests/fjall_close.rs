//! After a worker of fjall has met an I/O error, dropping the database hangs.

use afterimage_disk::explore::{Explore, Inconsistent};
use fjall::{Database, KeyspaceCreateOptions, PersistMode};

#[test]
fn a_database_that_flushes_closes() {
    let small = || KeyspaceCreateOptions::default().max_memtable_size(100);
    let mount = afterimage_libc::mount("/sim");
    let explored = mount.schedule_threads(Explore::new().io_faults(true)).run(
        |_, acks| {
            let db = Database::builder("/sim").open()?;
            let rows = db.keyspace("rows", small)?;
            std::fs::File::open("/sim/keyspaces")?.sync_all()?;
            for key in 0..6_u8 {
                rows.insert([key], [key; 40])?;
                db.persist(PersistMode::SyncAll)?;
                acks.ack(key);
            }
            Ok(())
        },
        |_, acked| {
            let Some(last) = acked.last() else { return Ok(()) };
            let db = Database::builder("/sim").open()?;
            if !db.keyspace("rows", small)?.contains_key([*last])? {
                return Err(Inconsistent::new(format!("{last} is lost")).into());
            }
            Ok(())
        },
    );
    explored.assert();
}
