//! A power cut while redb grows its file leaves a database that does not open.

use afterimage_disk::explore::Explore;
use redb::{Database, ReadableDatabase, TableDefinition};

const ROWS: TableDefinition<u8, &[u8]> = TableDefinition::new("rows");

#[test]
fn commits_survive_while_the_file_grows() {
    let mount = afterimage_libc::mount("/sim");
    let explored = mount.schedule_threads(Explore::new()).run(
        |_, acks| {
            let db = Database::create("/sim/db")?;
            std::fs::File::open("/sim")?.sync_all()?;
            for key in 0..4 {
                let transaction = db.begin_write()?;
                transaction.open_table(ROWS)?.insert(key, &*vec![key; 200_000])?;
                transaction.commit()?;
                acks.ack(key);
            }
            Ok(())
        },
        |_, acked| {
            let Some(last) = acked.last() else { return Ok(()) };
            let db = Database::open("/sim/db")?;
            assert!(db.begin_read()?.open_table(ROWS)?.get(last)?.is_some(), "{last} is lost");
            Ok(())
        },
    );
    explored.assert();
}
