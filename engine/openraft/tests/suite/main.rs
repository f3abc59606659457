//! Runs OpenRaft's own storage test suite on our stores, on a real and on a simulated disk. The
//! modules add tests that the suite lacks, such as reopening after each case and a power cut at
//! each file operation. They share the helpers in this file.

mod callbacks;
mod cases;
mod committed;
mod crash;
mod damage;
mod failed_sync;
mod findings;
mod full_disk;
mod golden;
mod modelled_log;
mod one_history;
mod reopen;
mod snapshots;
mod tally;

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use afterimage_engine::Host;
use afterimage_engine::fs::{Fs, OsFs};
use afterimage_engine::store::Options;
use afterimage_engine::threads::SystemEnv;
use afterimage_openraft::{LogId, LogStore, StateMachine};
use afterimage_sim::disk::SimFs;
use openraft::StorageError;
use openraft::alias::EntryOf;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;

use tally::Tally;

openraft::declare_raft_types!(
    pub Types:
        D = String,
        R = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<Self::Term, Self::NodeId>,
        AsyncRuntime = openraft_rt_tokio::TokioRuntime,
);

type Machine = StateMachine<Types, Tally>;

/// Small segments and a tiny cache, so that entries are read from files.
fn options() -> Options {
    Options {
        segment_bytes: 2048,
        cache_bytes: 64,
        chunk_bytes: 512,
        ..Options::default()
    }
}

fn host(fs: &Arc<dyn Fs>) -> io::Result<Host> {
    Ok(Host {
        fs: fs.clone(),
        env: Arc::new(SystemEnv::unobserved()?),
    })
}

fn open_log(fs: &Arc<dyn Fs>, dir: &Path) -> io::Result<LogStore<Types>> {
    LogStore::open(host(fs)?, &dir.join("log"), options())
}

fn open_machine(fs: &Arc<dyn Fs>, dir: &Path) -> io::Result<Machine> {
    StateMachine::open(
        host(fs)?,
        &dir.join("snapshot"),
        options(),
        Tally::default(),
    )
}

fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(term.into(), index)
}

/// Entries of one term, each with a command of this many bytes.
fn entries(term: u64, indexes: Range<u64>, bytes: usize) -> Vec<EntryOf<Types>> {
    let entry = |index| EntryOf::<Types>::new_normal(log_id(term, index), "x".repeat(bytes));
    indexes.map(entry).collect()
}

/// Appends the entries, and waits for the callback that says whether they are durable.
async fn append(log: &mut LogStore<Types>, entries: Vec<EntryOf<Types>>) -> io::Result<()> {
    let (done, flushed) = Types::oneshot();
    log.append(entries, IOFlushed::signal(done)).await?;
    flushed.await.map_err(io::Error::other)?
}

/// Runs `work` with tokio's clock paused, so sleeps take no time. The suite sleeps only to wait for
/// stores that purge in the background.
fn run<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();
    runtime.unwrap().block_on(work)
}

fn to_storage(error: io::Error) -> StorageError<Types> {
    StorageError::read(Types::err_from_error(&error))
}

struct OnDisk;

impl StoreBuilder<Types, LogStore<Types>, Machine, tempfile::TempDir> for OnDisk {
    async fn build(
        &self,
    ) -> Result<(tempfile::TempDir, LogStore<Types>, Machine), StorageError<Types>> {
        let dir = tempfile::tempdir().map_err(to_storage)?;
        let fs: Arc<dyn Fs> = Arc::new(OsFs);
        let log = open_log(&fs, dir.path()).map_err(to_storage)?;
        let machine = open_machine(&fs, dir.path()).map_err(to_storage)?;
        Ok((dir, log, machine))
    }
}

struct Simulated;

impl StoreBuilder<Types, LogStore<Types>, Machine> for Simulated {
    async fn build(&self) -> Result<((), LogStore<Types>, Machine), StorageError<Types>> {
        let fs = SimFs::new(7).boot();
        let log = open_log(&fs, Path::new("/")).map_err(to_storage)?;
        let machine = open_machine(&fs, Path::new("/")).map_err(to_storage)?;
        Ok(((), log, machine))
    }
}

#[test]
fn the_suite_passes_on_a_real_directory() {
    run(Suite::test_all(OnDisk)).unwrap();
}

#[test]
fn the_suite_passes_on_a_simulated_disk() {
    run(Suite::test_all(Simulated)).unwrap();
}

/// With a runtime like an application's: several worker threads, and real sleeps.
#[test]
fn the_suite_passes_on_a_runtime_of_several_threads() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_time()
        .build();
    runtime
        .unwrap()
        .block_on(Suite::test_all(Simulated))
        .unwrap();
}
