//! Two threads that use two tables of one transaction of redb take two locks in opposite orders.

use afterimage_disk::explore::{Explore, Outcome};
use redb::{Database, MultimapTableDefinition as Table, ReadableDatabase};

const TABLES: [Table<u8, &[u8]>; 2] = [Table::new("a"), Table::new("b")];

#[test]
fn two_threads_share_a_transaction() {
    let mount = afterimage_libc::mount("/sim");
    let explored = mount.schedule_threads(Explore::new()).run(
        |_, acks| {
            let db = Database::create("/sim/db")?;
            std::fs::File::open("/sim")?.sync_all()?;
            for adds in [true, false] {
                let transaction = db.begin_write()?;
                let change = |table| -> Outcome {
                    let mut table = transaction.open_multimap_table(table)?;
                    for (key, value) in
                        (0..5).flat_map(|key| [(key, &[1; 4000][..]), (key, &[2; 200])])
                    {
                        if adds { table.insert(key, value) } else { table.remove(key, value) }?;
                    }
                    Ok(())
                };
                std::thread::scope(|it| {
                    TABLES.map(|table| it.spawn(move || change(table).unwrap())).len()
                });
                transaction.commit()?;
                acks.ack(adds);
            }
            Ok(())
        },
        |_, acked| {
            let Some(_) = acked.last() else { return Ok(()) };
            Ok(Database::open("/sim/db")?.begin_read()?.open_multimap_table(TABLES[0]).map(drop)?)
        },
    );
    explored.assert();
}
