//! Tests that open readers of the log and of snapshots return consistent data while the store
//! appends, truncates, purges and installs. Random operations are compared with a plain list.

use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Batch, LogReader, Options, SnapshotReader, Store};
use afterimage_engine::{Entry, EntryId, Error, Index, Step, Term};
use afterimage_engine_sim::driver::{Driver, Task};
use afterimage_sim::disk::{Fates, SimFs};
use afterimage_sim::rng::SimRng;
use afterimage_testing::{StoreExt, batch, entry, finish, meta, open_seeded};

fn open(disk: &SimFs, trailing_entries: u64) -> Store {
    let options = Options {
        segment_bytes: 1024,
        cache_bytes: 300,
        chunk_bytes: 128,
        trailing_entries,
        ..Options::default()
    };
    open_seeded(disk.boot(), disk.op_count(), "/raft", options)
        .unwrap()
        .0
}

/// Snapshot data that is different for each term and last index.
fn snapshot_data(term: u64, last: u64) -> Vec<u8> {
    [term, last].map(u64::to_le_bytes).concat().repeat(30)
}

struct Reading {
    reader: LogReader,
    from: u64,
    read: Vec<EntryId>,
    /// An installed snapshot has replaced the whole log since the reader was opened.
    discarded: bool,
}

/// How often each case came up. The test requires them all, so that it can't pass vacuously.
#[derive(Debug, Default)]
struct Tally {
    /// Entries that were read although the snapshot covers them, so that they could be purged.
    pinned: u64,
    replaced: u64,
    purged: u64,
    /// Purges that became possible when a reader was closed.
    released: u64,
    /// Snapshots read to their end although newer ones replaced them.
    outlived: u64,
}

/// A store on which random operations are done, and what it must hold.
struct Workload<'a> {
    rng: SimRng,
    driver: Driver,
    /// The log from index 1 on. Entries that the store has purged are never compared.
    log: Vec<EntryId>,
    term: u64,
    /// The snapshot's last index.
    covered: u64,
    readings: Vec<Reading>,
    snapshots: Vec<(SnapshotReader, Vec<u8>)>,
    tally: &'a mut Tally,
}

impl Workload<'_> {
    fn step(&mut self) {
        match self.rng.below(16) {
            0..5 => self.append(),
            5 => self.replace(),
            6 => self.save(),
            7 if self.rng.below(3) == 0 => self.install(),
            7..9 => self.open_reader(),
            9..13 => self.read(),
            13 => self.close_reader(),
            14 => self.read_snapshots(),
            _ => self.clean(),
        }
        // Interleave the cleaner, which purges the log, one file operation at a time.
        if self.rng.below(2) == 0 {
            self.driver.step(Task::Cleaner).unwrap();
        }
    }

    fn submit(&mut self, from: u64, count: u64) {
        let entries: Vec<_> = (from..from + count)
            .map(|i| entry(self.term, i, 90))
            .collect();
        self.log.truncate(from as usize - 1);
        self.log.extend(entries.iter().map(Entry::id));
        self.driver.store.submit(Batch::from(entries)).unwrap();
        // One time in three, stop the writer early, so that the next operation overlaps the write.
        let steps = match self.rng.below(3) {
            0 => self.rng.below(4),
            _ => u64::MAX,
        };
        for _ in 0..steps {
            if self.driver.step(Task::Writer).unwrap() == Step::Idle {
                break;
            }
        }
    }

    fn append(&mut self) {
        let count = self.rng.between(1, 4);
        self.submit(self.log.len() as u64 + 1, count);
    }

    fn replace(&mut self) {
        let last = self.log.len() as u64;
        if last > self.covered {
            let from = self.rng.between(self.covered + 1, last);
            self.term += 1;
            if self.rng.below(2) == 0 {
                self.submit(from, 2);
            } else {
                self.driver.store.truncate_suffix(Index(from)).unwrap();
                self.log.truncate(from as usize - 1);
            }
        }
    }

    fn drain(&mut self) {
        assert_eq!(self.driver.run(Task::Writer).unwrap(), Step::Idle);
    }

    fn save(&mut self) {
        self.drain();
        let last = self.log.len() as u64;
        if last > self.covered {
            let upto = self.rng.between(self.covered + 1, last);
            let term = self.log[upto as usize - 1].term.0;
            self.driver
                .store
                .save(meta(term, upto), snapshot_data(term, upto));
            self.took_snapshot(term, upto);
        }
    }

    /// Installs a snapshot past the end of the log, which discards the whole log.
    fn install(&mut self) {
        self.drain();
        self.term += 1;
        let last = self.log.len() as u64 + self.rng.between(1, 5);
        let data = snapshot_data(self.term, last);
        finish(&mut self.driver.store.receive(meta(self.term, last), data));
        // Stands for the entries that the snapshot covers. It equals none that a reader has read.
        let placeholder = EntryId {
            index: Index(0),
            term: Term(self.term),
            fingerprint: 0,
        };
        self.log = vec![placeholder; last as usize];
        self.took_snapshot(self.term, last);
        for reading in &mut self.readings {
            reading.discarded = true;
        }
    }

    fn took_snapshot(&mut self, term: u64, last: u64) {
        self.covered = last;
        if let Some(reader) = self.driver.store.open_snapshot().unwrap() {
            self.snapshots.push((reader, snapshot_data(term, last)));
        }
    }

    fn open_reader(&mut self) {
        let first = self.driver.store.first_index().0;
        if first > 1 {
            let early = self.driver.store.reader(Index(first - 1));
            assert!(matches!(early, Err(Error::Purged { .. })), "{early:?}");
        }
        let end = self.log.len() as u64 + 1;
        let late = self.driver.store.reader(Index(end + 1));
        assert!(matches!(late, Err(Error::Unavailable { .. })), "{late:?}");
        let from = self.rng.between(first, end);
        self.readings.push(Reading {
            reader: self.driver.store.reader(Index(from)).unwrap(),
            from,
            read: Vec::new(),
            discarded: false,
        });
    }

    fn read(&mut self) {
        if self.readings.is_empty() {
            return;
        }
        let at = self.rng.below(self.readings.len() as u64) as usize;
        let max_bytes = *self.rng.pick(&[0, 200, 1000]);
        let reading = &mut self.readings[at];
        let next = reading.from + reading.read.len() as u64;
        assert_eq!(reading.reader.next_index(), Index(next));
        let last_read = reading.read.last().copied();
        let is_still_in_log =
            last_read.is_none_or(|id| self.log.get(id.index.0 as usize - 1) == Some(&id));
        match reading.reader.read(max_bytes) {
            Ok(entries) => {
                assert!(
                    is_still_in_log,
                    "{next}: what it read before is not there any more"
                );
                let found: Vec<_> = entries.iter().map(Entry::id).collect();
                let log = self.log.get(next as usize - 1..).unwrap_or_default();
                assert!(log.starts_with(&found), "{found:?} of {log:?}");
                assert_eq!(found.is_empty(), log.is_empty(), "at {next}");
                let covered = found.iter().filter(|id| id.index.0 < self.covered);
                self.tally.pinned += covered.count() as u64;
                reading.read.extend(found);
                return;
            }
            Err(Error::Replaced { index }) => {
                assert_eq!(Some(index), last_read.map(|id| id.index));
                assert!(!is_still_in_log, "{index} is still there");
                self.tally.replaced += 1;
            }
            Err(Error::Purged { .. }) => {
                assert!(reading.discarded, "purged under a reader at {next}");
                self.tally.purged += 1;
            }
            Err(e) => panic!("a reader at {next}: {e}"),
        }
        // A reader that has failed keeps failing.
        assert!(reading.reader.read(max_bytes).is_err());
        self.readings.remove(at);
    }

    /// Closes a random reader, and counts whether that lets the cleaner purge more.
    fn close_reader(&mut self) {
        self.clean();
        let first = self.driver.store.first_index();
        if self.readings.is_empty() {
            return;
        }
        let at = self.rng.below(self.readings.len() as u64) as usize;
        self.readings.remove(at);
        self.clean();
        self.tally.released += u64::from(self.driver.store.first_index() > first);
    }

    fn clean(&mut self) {
        assert_eq!(self.driver.run(Task::Cleaner).unwrap(), Step::Idle);
    }

    fn read_snapshots(&mut self) {
        let count = self.snapshots.len();
        for (n, (reader, expected)) in self.snapshots.iter().enumerate() {
            let mut data = Vec::new();
            while data.len() < expected.len() {
                data.extend(reader.read(data.len() as u64).unwrap());
            }
            assert!(data == *expected, "a snapshot's data changed");
            self.tally.outlived += u64::from(n + 1 < count);
        }
        if self.rng.below(2) == 0 {
            self.snapshots.clear();
        }
    }
}

#[test]
fn a_reader_reads_one_history_to_its_end_whatever_is_purged() {
    let mut tally = Tally::default();
    for seed in 0..300 {
        let disk = SimFs::new(seed);
        let store = open(&disk, 0);
        let mut workload = Workload {
            rng: SimRng::new(seed, "readers"),
            driver: Driver::new(store),
            log: Vec::new(),
            term: 1,
            covered: 0,
            readings: Vec::new(),
            snapshots: Vec::new(),
            tally: &mut tally,
        };
        for _ in 0..150 {
            workload.step();
        }
        // The readers must not affect the log that is recovered after a power cut.
        workload.drain();
        let (first, last) = (workload.covered + 1, workload.log.len() as u64);
        let expected = workload.log.split_off(first as usize - 1);
        drop(workload);
        disk.power_cut(&Fates::Lose);
        let store = open(&disk, 0);
        let mut found = Vec::new();
        let mut reader = store.reader(Index(first)).unwrap();
        while found.len() < expected.len() {
            found.extend(reader.read(1000).unwrap().iter().map(Entry::id));
        }
        assert_eq!((found, store.last_index()), (expected, Index(last)));
    }
    println!("{tally:?}");
    assert!(tally.pinned > 100);
    assert!(tally.replaced > 100);
    assert!(tally.purged > 100);
    assert!(tally.released > 100);
    assert!(tally.outlived > 100);
}

/// The first index after a purge up to 50 that keeps this many entries (the *trail*).
fn first_after_purge(trailing_entries: u64) -> u64 {
    let disk = SimFs::new(1);
    let store = open(&disk, trailing_entries);
    for index in 1..=60 {
        store.write(batch(index, 90));
    }
    store.save(meta(1, 50), snapshot_data(1, 50));
    store.clean();
    store.first_index().0
}

#[test]
fn a_purge_leaves_the_trail() {
    // A segment has at most seven entries.
    let none = first_after_purge(0);
    assert!((44..=50).contains(&none), "{none}");
    for trail in [1, 10, 30] {
        let first = first_after_purge(trail);
        // The segment in which the trail begins is kept whole.
        let start = 50 - trail;
        assert!(first <= start, "{trail} entries: {first}");
        assert!(first + 7 > start, "{trail} entries: {first}");
    }
    assert_eq!(first_after_purge(50), 1);
    assert_eq!(first_after_purge(u64::MAX), 1);
}
