//! fjall's issue 309: a commit also releases the snapshot of another transaction, whose next read panics.

use afterimage_disk::explore::Explore;
use fjall::{KeyspaceCreateOptions, OptimisticTxDatabase, Readable};

#[test]
fn a_transaction_keeps_its_snapshot() {
    let small = || KeyspaceCreateOptions::default().max_memtable_size(1024);
    let mount = afterimage_libc::mount("/sim");
    let explored = mount.schedule_threads(Explore::new()).run(
        |_, acks| {
            let db = OptimisticTxDatabase::builder("/sim").open()?;
            let rows = db.keyspace("rows", small)?;
            std::fs::File::open("/sim/keyspaces")?.sync_all()?;
            let client = |key: u8| {
                for _ in 0..6 {
                    let mut transaction = db.write_tx().unwrap();
                    transaction.get(&rows, [key]).unwrap();
                    transaction.insert(&rows, [key], [key; 512]);
                    transaction.commit().unwrap().unwrap();
                }
            };
            std::thread::scope(|scope| [1, 2].map(|key| drop(scope.spawn(move || client(key)))));
            db.persist(fjall::PersistMode::SyncAll)?;
            acks.ack(1_u8);
            Ok(())
        },
        |_, acked| {
            let Some(key) = acked.last() else { return Ok(()) };
            let db = OptimisticTxDatabase::builder("/sim").open()?;
            assert!(db.keyspace("rows", small)?.contains_key([*key])?, "{key} is lost");
            Ok(())
        },
    );
    explored.assert();
}
