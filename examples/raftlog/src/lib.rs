#![cfg(test)]

use std::{io::Cursor, ops::RangeInclusive, path::Path, sync::Arc};

use afterimage_engine::store::{Batch, Options, Report, Store};
use afterimage_engine::threads::{Meter, SystemEnv, Threads};
use afterimage_engine::{Entry, Error, HardState, Host, Index, NodeId, Step, Term};
use afterimage_engine::{Membership, SnapshotMeta, fs::OsFs, raft::LogView};
use tempfile::tempdir;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The real filesystem, clock and randomness.
fn host() -> Result<Host> {
    Ok(Host { fs: Arc::new(OsFs), env: Arc::new(SystemEnv::unobserved()?) })
}

/// Recovers the store and starts its background threads. Everything in the report is durable.
fn open(dir: &Path) -> Result<(Threads, Report)> {
    let (store, report) = Store::open(host()?, dir, Options::default()).run()?;
    Ok((Threads::start(store)?, report))
}

fn entries(term: u64, indexes: RangeInclusive<u64>) -> Vec<Entry> {
    indexes.map(|index| Entry::command(Index(index), Term(term), *b"set x = 1")).collect()
}

#[test]
fn append_and_restart() -> Result {
    let dir = tempdir()?;
    let (log, _) = open(dir.path())?;
    let vote = HardState { term: Term(1), vote: Some(NodeId(1)) };
    let ticket = log.append(Batch { hard_state: Some(vote), entries: entries(1, 1..=3) })?;
    // The entries can already be read and sent to followers. They are durable only after this:
    log.wait(ticket)?;
    assert_eq!(log.store().durable_index(), Index(3));
    log.close()?;

    let (log, report) = open(dir.path())?;
    assert_eq!((report.hard_state, report.last_index), (vote, Index(3)));
    Ok(log.close()?)
}

#[test]
fn bulk_load() -> Result {
    let dir = tempdir()?;
    let (log, _) = open(dir.path())?;
    for first in (1..=1000).step_by(100) {
        log.append_unsynced(entries(1, first..=first + 99))?;
    }
    log.sync()?;
    assert_eq!(log.store().durable_index(), Index(1000));
    Ok(log.close()?)
}

#[test]
fn read() -> Result {
    let dir = tempdir()?;
    let (log, _) = open(dir.path())?;
    log.append(entries(1, 1..=3).into())?;
    let mut reader = log.store().reader(Index(1))?;
    assert_eq!(reader.read(1 << 20)?.len(), 3);
    assert!(reader.read(1 << 20)?.is_empty(), "the end, for now");

    log.append(entries(2, 3..=5).into())?; // A new leader replaces entry 3.
    assert!(matches!(reader.read(1 << 20), Err(Error::Replaced { index: Index(3) })));
    assert_eq!(log.store().term(Index(3))?, Term(2));
    Ok(log.close()?)
}

#[test]
fn save_and_send_a_snapshot() -> Result {
    let (leader_dir, follower_dir) = (tempdir()?, tempdir()?);
    let (leader, _) = open(leader_dir.path())?;
    // The entries that a snapshot covers must be durable.
    leader.wait(leader.append(entries(1, 1..=5).into())?)?;
    let membership = Membership::of([1, 2, 3].map(NodeId));
    let meta = SnapshotMeta { last_index: Index(5), last_term: Term(1), membership };
    leader.save_snapshot(meta.clone(), Box::new(Cursor::new(b"x = 1")))?;

    // The reader keeps its file, even if a newer snapshot replaces it.
    let reader = leader.store().open_snapshot()?.expect("saved above");
    let (follower, _) = open(follower_dir.path())?;
    let mut install = follower.store().install(reader.meta().clone());
    loop {
        let offset = install.wanted();
        let piece = reader.read(offset)?;
        if piece.is_empty() {
            break;
        }
        assert!(install.push(offset, piece, false));
        while install.has_work() {
            install.step()?;
        }
    }
    // One rename installs the verified snapshot and discards a conflicting log.
    assert!(follower.install(install)?.taken);
    assert_eq!(follower.store().snapshot(), Some(meta));
    follower.close()?;
    Ok(leader.close()?)
}

#[test]
fn metrics() -> Result {
    let dir = tempdir()?;
    let meter = Arc::new(Meter::default());
    let (store, _) = Store::open(meter.host(host()?), dir.path(), Options::default()).run()?;
    let stats = meter.stats(&store);
    println!("p99 of syncs: {:?} µs", stats.data_syncs.quantile_us(990));
    assert_eq!(stats.store.durable_index, Index(0));
    Ok(())
}

#[test]
fn without_threads() -> Result {
    let dir = tempdir()?;
    let (store, _) = Store::open(host()?, dir.path(), Options::default()).run()?;
    let mut writer = store.writer(); // Only one per store.
    let ticket = store.submit(entries(1, 1..=1).into())?;
    while store.persisted() < ticket {
        match writer.step()? {
            Step::Ran => {}
            Step::Idle => unreachable!("a batch is queued"),
            Step::Stalled => std::thread::yield_now(), // The disk is full.
        }
    }
    Ok(())
}
