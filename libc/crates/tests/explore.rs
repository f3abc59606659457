//! SQLite, redb and fjall under `Explore`. Each finding in a safe setting is confirmed on real
//! files by `by_hand.py` in that project's directory of `programs/`.

use std::error::Error;
use std::fs::File;

use afterimage_disk::disk::Profile;
use afterimage_disk::explore::{Explore, Explored, Inconsistent, Outcome};
use afterimage_libc::mount;
use fjall::PersistMode;
use redb::{Durability, ReadableDatabase, ReadableTable};

use crate::{EXTRA, FULL, Table, WAL};

/// The keys that a store has, and the function that adds one.
type Opened = Result<(Vec<u8>, Box<dyn Fn(u8) -> Outcome>), Box<dyn Error + Send + Sync>>;

#[derive(Clone, Copy, PartialEq)]
enum Checked {
    Always,
    AfterFirstPut,
}

fn ext4() -> Explore {
    Explore::new().depth(1).profile(Profile::EXT4_ORDERED)
}

fn explore(explore: Explore, checked: Checked, open: impl Fn() -> Opened + Sync) -> Explored {
    let _mount = mount("/sim");
    explore.run_with_recovery(
        |_, acks| {
            let (_, put) = open()?;
            (1..=2).try_for_each(|key| put(key).map(|()| acks.ack(key)))
        },
        |_, acked, acks| {
            if acked.is_empty() && checked == Checked::AfterFirstPut {
                return Ok(());
            }
            let (found, put) = open()?;
            if let Some(key) = acked.iter().find(|key| !found.contains(key)) {
                return Err(Inconsistent::new(format!("{key} is lost")).into());
            }
            let key = 10 + found.len() as u8;
            put(key).map(|()| acks.ack(key))
        },
    )
}

#[track_caller]
fn assert_finds(explored: Explored, words: &[&str]) -> String {
    let text = explored.failure.expect("it fails").to_string();
    assert!(words.iter().all(|word| text.contains(word)), "{text}");
    text
}

fn sqlite(settings: Explore, pragmas: &str) -> Explored {
    explore(settings, Checked::Always, || {
        let table = Table::open("/sim/db", pragmas)?;
        Ok((table.keys()?, Box::new(move |key| Ok(table.put(key)?))))
    })
}

#[test]
fn sqlite_is_safe_with_extra_and_with_a_synced_wal() {
    sqlite(ext4(), EXTRA).assert();
    sqlite(ext4(), WAL).assert();
    sqlite(ext4().depth(2).io_faults(true).seeds(200), EXTRA).assert();
}

#[test]
fn sqlite_loses_a_commit_by_default_and_with_an_unsynced_wal() {
    let words = ["is lost", "db-journal", &Table::put_place()];
    let report = assert_finds(sqlite(ext4().jobs(2), FULL), &words);
    crate::assert_same_in_another_process(report);
    let normal = "pragma journal_mode = wal; pragma synchronous = normal";
    assert_finds(sqlite(ext4(), normal), &["is lost", "db-wal"]);
}

fn redb(checked: Checked, durability: Durability) -> Explored {
    const TABLE: redb::TableDefinition<u8, u8> = redb::TableDefinition::new("t");
    explore(ext4().seeds(60), checked, || {
        let db = redb::Database::create("/sim/db")?;
        File::open("/sim")?.sync_all()?;
        let second = redb::Database::create("/sim/db");
        assert!(matches!(
            second,
            Err(redb::DatabaseError::DatabaseAlreadyOpen)
        ));
        let found = match db.begin_read()?.open_table(TABLE) {
            Err(redb::TableError::TableDoesNotExist(_)) => Vec::new(),
            table => table?
                .iter()?
                .map(|row| row.map(|(key, _)| key.value()))
                .collect::<Result<_, _>>()?,
        };
        let put = move |key| {
            let mut transaction = db.begin_write()?;
            transaction.set_durability(durability)?;
            transaction.open_table(TABLE)?.insert(key, key)?;
            Ok(transaction.commit()?)
        };
        Ok((found, Box::new(put)))
    })
}

#[test]
fn redb_is_safe_once_it_exists_unless_durability_is_off() {
    redb(Checked::AfterFirstPut, Durability::Immediate).assert();
    assert_finds(redb(Checked::AfterFirstPut, Durability::None), &["is lost"]);
}

#[test]
fn redb_does_not_open_after_a_crash_during_its_creation() {
    assert_finds(
        redb(Checked::Always, Durability::Immediate),
        &["magic number mismatch"],
    );
}

/// So short a run needs no worker. Even an idle one may outlive the database and sync its journal,
/// for which the mount fails the test.
fn fjall(checked: Checked, mode: PersistMode) -> Explored {
    explore(ext4(), checked, || {
        let db = fjall::Database::builder("/sim")
            .worker_threads_unchecked(0)
            .open()?;
        let keys = db.keyspace("k", fjall::KeyspaceCreateOptions::default)?;
        let found = keys
            .iter()
            .map(|row| row.key().map(|key| key[0]))
            .collect::<Result<_, _>>()?;
        let put = move |key| {
            keys.insert([key], [key])?;
            Ok(db.persist(mode)?)
        };
        Ok((found, Box::new(put)))
    })
}

#[test]
fn fjall_keeps_small_batches_only_if_they_are_synced() {
    fjall(Checked::AfterFirstPut, PersistMode::SyncAll).assert();
    assert_finds(
        fjall(Checked::AfterFirstPut, PersistMode::Buffer),
        &["is lost", "0.jnl"],
    );
}

#[test]
fn fjall_does_not_open_after_a_crash_during_its_creation() {
    assert_finds(
        fjall(Checked::Always, PersistMode::SyncAll),
        &["File exists"],
    );
}
