use std::fs::File;
use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use afterimage_disk::explore::Explore;
use tokio::io::AsyncWriteExt;

use crate::{DIR, Mode, Opened, assert_finds, assert_passes, explore, sample};

fn fjall(mode: Mode) -> Opened {
    let db = fjall::Database::builder(DIR).open()?;
    let small = || fjall::KeyspaceCreateOptions::default().max_memtable_size(100);
    let keys = db.keyspace("k", small)?;
    let found = keys.iter().map(|row| row.key().map(|key| key[0]));
    let found = found.collect::<Result<_, _>>()?;
    let put = move |key| {
        keys.insert([key], [key; 40])?;
        Ok(db.persist(match mode {
            Mode::Durable => fjall::PersistMode::SyncAll,
            Mode::Buffered => fjall::PersistMode::Buffer,
        })?)
    };
    Ok((found, Box::new(put)))
}

#[test]
fn fjall_keeps_only_synced_writes() {
    assert_passes(&sample(|| fjall(Mode::Durable)));
    assert_finds(&sample(|| fjall(Mode::Buffered)), &["is lost"]);
}

/// `flush` does not sync: see `programs/sled`. `Mode::Durable` makes up for that.
fn sled(mode: Mode) -> Opened {
    let db = sled::open(DIR)?;
    let found = db.iter().keys().map(|key| key.map(|key| key[0]));
    let found = found.collect::<Result<_, _>>()?;
    let put = move |key| {
        db.insert([key], &[key])?;
        db.flush()?;
        if mode == Mode::Durable {
            File::open("/sim/conf")?.sync_data()?;
            File::open("/sim/db")?.sync_data()?;
        }
        Ok(())
    };
    Ok((found, Box::new(put)))
}

#[test]
fn sled_keeps_flushed_writes_only_if_its_caller_syncs() {
    assert_passes(&explore(|| sled(Mode::Durable)));
    let words = ["is lost", "fsync db after", "fsync conf after"];
    assert_finds(&explore(|| sled(Mode::Buffered)), &words);
}

fn tokio_log(mode: Mode) -> Opened {
    let runtime = tokio::runtime::Runtime::new()?;
    let found = match runtime.block_on(tokio::fs::read("/sim/log")) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        found => found?,
    };
    let append = move |key| async move {
        let mut options = tokio::fs::File::options();
        let mut file = options.create(true).append(true).open("/sim/log").await?;
        file.write_all(&[key]).await?;
        file.flush().await?;
        if mode == Mode::Durable {
            file.sync_data().await?;
        }
        tokio::fs::File::open(DIR).await?.sync_all().await
    };
    let put = move |key| Ok(runtime.block_on(runtime.spawn(append(key)))??);
    Ok((found, Box::new(put)))
}

#[test]
fn a_log_on_tokio_keeps_only_synced_writes() {
    assert_passes(&explore(|| tokio_log(Mode::Durable)));
    assert_finds(&explore(|| tokio_log(Mode::Buffered)), &["is lost"]);
}

#[test]
fn a_panic_ends_a_task_of_tokio_unless_that_task_catches_it() {
    let with_task = |work: fn()| {
        explore(|| {
            let runtime = tokio::runtime::Runtime::new()?;
            drop(runtime.block_on(runtime.spawn(async move { work() })));
            tokio_log(Mode::Durable)
        })
    };
    assert_finds(&with_task(|| panic!("unheard")), &["unheard"]);
    assert_passes(&with_task(|| drop(std::panic::catch_unwind(|| panic!()))));
}

/// It maps its file, and locks it by a raw system call.
fn jammdb() -> Opened {
    let db = jammdb::DB::open("/sim/db")?;
    let found = match db.tx(false)?.get_bucket("b") {
        Err(jammdb::Error::BucketMissing) => Vec::new(),
        bucket => bucket?.kv_pairs().map(|pair| pair.key()[0]).collect(),
    };
    let put = move |key| {
        let transaction = db.tx(true)?;
        transaction.get_or_create_bucket("b")?.put([key], [key])?;
        Ok(transaction.commit()?)
    };
    Ok((found, Box::new(put)))
}

#[test]
fn jammdb_does_not_sync_its_pages_before_their_root() {
    assert_finds(&explore(jammdb), &["in write_data", "before the write"]);
}

/// The loop has no atomic instruction, as in an optimized build. Each run takes four seconds.
#[test]
fn a_loop_that_counts_while_it_waits_gives_way_in_the_end() {
    let mount = afterimage_libc::mount(DIR);
    let explored = mount.schedule_threads(Explore::new()).schedules(1).run(
        |_, acks| {
            let (is_done, mut rounds) = (AtomicBool::new(false), 0_u64);
            std::thread::scope(|scope| {
                scope.spawn(|| is_done.store(true, SeqCst));
                // SAFETY: only one thread runs at a time.
                #[allow(unsafe_code)]
                while !unsafe { *std::hint::black_box(is_done.as_ptr()) } {
                    rounds += 1;
                }
            });
            File::create("/sim/done")?;
            File::open(DIR)?.sync_all()?;
            acks.ack(());
            Ok(())
        },
        |_, acked| {
            Ok(acked
                .iter()
                .try_for_each(|()| File::open("/sim/done").map(drop))?)
        },
    );
    assert_passes(&explored);
}
