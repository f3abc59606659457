//! Shared by the store's fault tests. A test opens a store on a [`Rig`] (a simulated disk with
//! options), notes in [`Acked`] what the store acknowledges, injects a fault, and checks that
//! nothing acknowledged is lost. An entry is (term, index). `what` names the case in a failure.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use afterimage_engine::host::CountingEnv;
use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Batch, Install, Options, Report, SnapshotSource, Store, Writer};
use afterimage_engine::{Entry, Error, HardState, Host, Index, Job, Step};
use afterimage_sim::disk::{
    CrashPoint, CrashTrigger, Damage, DamageKind, FailTrigger, Fates, FaultKind, SimFs,
};
use afterimage_testing::{StoreExt, meta, vote};

pub struct Rig {
    pub disk: SimFs,
    pub options: Options,
    env: Arc<CountingEnv>,
}

impl Rig {
    /// For a store that reserves no space for a full disk.
    pub fn new() -> Self {
        Rig::with(Options {
            reserve_bytes: 0,
            ..Options::default()
        })
    }

    /// Overrides the segment and chunk sizes with small ones.
    pub fn with(options: Options) -> Self {
        Rig {
            disk: SimFs::new(7),
            options: Options {
                segment_bytes: 2048,
                chunk_bytes: 512,
                ..options
            },
            env: Arc::default(),
        }
    }

    /// Like [`Rig::new`], but the store saves its commit index (the *commit hint*), and a purge
    /// keeps some entries that the snapshot covers.
    pub fn hinted() -> Self {
        Rig::with(Options {
            commit_hint_every: 2,
            trailing_entries: 3,
            ..Rig::new().options
        })
    }

    /// A rig on a copy of the disk. It does not draw the random numbers that this one has drawn.
    pub fn fork(&self) -> Self {
        Rig {
            disk: self.disk.fork(),
            options: self.options.clone(),
            env: Arc::new(CountingEnv::after(self.env.count())),
        }
    }

    pub fn open(&self) -> Result<Store, Error> {
        let (store, _) = self.opening().run()?;
        Ok(store)
    }

    /// The open, to be done step by step.
    pub fn opening(&self) -> Job<Result<(Store, Report), Error>> {
        let host = Host {
            fs: self.disk.boot(),
            env: self.env.clone(),
        };
        Store::open(host, Path::new("/raft"), self.options.clone())
    }

    /// The `nth` operation that matches from now on fails.
    pub fn fail(&self, pattern: &str, nth: u64, fault: FaultKind) {
        self.disk.arm_fail(FailTrigger {
            pattern: pattern.parse().unwrap(),
            nth,
            fault,
        });
    }

    /// The power fails at the `nth` operation that matches from now on.
    pub fn arm_cut(&self, pattern: &str, nth: u64, point: CrashPoint) {
        self.disk.arm_crash(CrashTrigger {
            pattern: pattern.parse().unwrap(),
            nth,
            point,
        });
    }

    /// Flips a bit in a durable sector.
    pub fn rot(&self, file: &str, sector: u32) {
        let damage = Damage {
            kind: DamageKind::Rot,
            file: file.to_owned(),
            sector: Some(sector),
            bit: None,
        };
        assert!(self.disk.damage(&damage, 1).is_some());
    }

    /// A power cut that loses everything unsynced.
    pub fn cut_power(&self) {
        self.disk.power_cut(&Fates::Lose);
    }

    /// Kills the process. `evicts`: also drops cached pages, so that reads show what a failed sync
    /// left on the disk. If the filesystem went read-only, cuts the power: nothing else resets it.
    pub fn kill(&self, evicts: bool) {
        self.disk.kill();
        if evicts {
            self.disk.evict();
        }
        if self.disk.is_read_only() {
            self.cut_power();
        }
    }
}

/// The faults that an operation reports, unlike those that show only later.
pub fn reported_faults() -> impl Iterator<Item = FaultKind> {
    let all = FaultKind::ALL.iter().copied();
    all.filter(|fault| !fault.is_latent())
}

pub fn entry(term: u64, index: u64) -> Entry {
    afterimage_testing::entry(term, index, 100)
}

pub fn submit(store: &Store, entries: &[(u64, u64)]) -> Result<u64, Error> {
    let entries: Vec<_> = entries.iter().map(|&(t, i)| entry(t, i)).collect();
    store.submit(Batch::from(entries))
}

/// Submits the entries, and makes them durable.
pub fn write(store: &Store, entries: &[(u64, u64)]) {
    submit(store, entries).unwrap();
    store.write_submitted();
}

/// Runs the writer until it stops. Returns `true` if it is stalled, waiting for space.
pub fn drain(writer: &mut Writer) -> Result<bool, Error> {
    loop {
        match writer.step()? {
            Step::Ran => {}
            Step::Idle => return Ok(false),
            Step::Stalled => return Ok(true),
        }
    }
}

/// Terms of the whole log.
pub fn terms(store: &Store) -> Vec<u64> {
    let range = store.first_index().0..=store.last_index().0;
    range.map(|i| store.term(Index(i)).unwrap().0).collect()
}

/// An install that has all of its data, and has not run yet.
pub fn install(store: &Store, term: u64, last: u64) -> Install {
    store.receive(meta(term, last), vec![5; 1500])
}

/// Saves a snapshot whose source gives less at a time than it is asked for.
pub fn save(store: &Store, term: u64, last: u64) -> Result<bool, Error> {
    store
        .save_snapshot(meta(term, last), Box::new(Pieces(5)))
        .run()
}

/// A snapshot source that yields this many pieces of up to 300 nines.
struct Pieces(u32);

impl SnapshotSource for Pieces {
    fn read(&mut self, out: &mut Vec<u8>, max: usize) -> bool {
        out.resize(out.len() + max.min(300), 9);
        self.0 -= 1;
        self.0 > 0
    }
}

/// What a store has promised.
#[derive(Clone, Debug, Default)]
pub struct Acked {
    /// Terms by index, from 1 on; 0 where nothing is promised.
    terms: Vec<u64>,
    snapshot: u64,
    hard_state: HardState,
    /// A later hard state that was submitted and not acknowledged: either may be found.
    submitted_hard_state: Option<HardState>,
}

impl Acked {
    /// The entries from `index` on are about to be replaced, so they are no longer promised.
    pub fn withdraw_from(&mut self, index: u64) {
        self.terms.truncate(index as usize - 1);
    }

    pub fn add_log(&mut self, store: &Store) {
        assert_eq!(store.durable_index(), store.last_index());
        self.add_log_up_to(store, store.last_index());
    }

    /// Notes the store's entries up to `last` as acknowledged.
    pub fn add_log_up_to(&mut self, store: &Store, last: Index) {
        self.terms.resize(last.0 as usize, 0);
        for i in store.first_index().0..=last.0 {
            self.terms[i as usize - 1] = store.term(Index(i)).unwrap().0;
        }
    }

    pub fn set_snapshot(&mut self, last: u64) {
        self.snapshot = last;
    }

    pub fn allow_hard_state(&mut self, hard_state: HardState) {
        self.submitted_hard_state = Some(hard_state);
    }

    pub fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
        self.submitted_hard_state = None;
    }

    pub fn check(&self, store: &Store, what: &str) {
        let snapshot = store.snapshot().map_or(0, |s| s.last_index.0);
        assert!(
            snapshot >= self.snapshot,
            "{what}: snapshot {snapshot}, {self:?}"
        );
        for (i, &term) in (1..).zip(&self.terms) {
            if i > snapshot && term != 0 {
                let found = store.term(Index(i)).map(|t| t.0).ok();
                assert_eq!(found, Some(term), "{what}: {i} of {self:?}");
            }
        }
        let hard_state = store.hard_state();
        assert!(
            hard_state == self.hard_state || Some(hard_state) == self.submitted_hard_state,
            "{what}: {hard_state:?}, {self:?}"
        );
        check_reads(store, what);
    }
}

/// Reads the log and the snapshot, and checks their bytes.
fn check_reads(store: &Store, what: &str) {
    for found in store.read_log(1000).unwrap() {
        assert_eq!(found, entry(found.term.0, found.index.0), "{what}");
    }
    if let Some((_, data)) = store.read_snapshot().unwrap() {
        let bytes = BTreeSet::from_iter(data);
        // The data is from one snapshot only: `save` writes nines, `install` fives.
        assert_eq!(bytes.len(), 1, "{what}: {bytes:?}");
    }
}

/// Checks that the store holds what was acknowledged, that it can still append, vote, save and
/// clean, and that all this survives a power cut.
pub fn check_works(rig: &Rig, store: Store, acked: &Acked, what: &str) {
    let mut acked = acked.clone();
    acked.check(&store, what);
    let mut writer = store.writer();
    // Enough entries to start a new segment, with a term (90) above the tests' own.
    for _ in 0..2 {
        let next = store.last_index().0 + 1;
        let entries: Vec<_> = (next..next + 8).map(|i| (90, i)).collect();
        submit(&store, &entries).unwrap();
        assert!(!drain(&mut writer).unwrap(), "{what}: stalls");
        store.write_hint(store.durable_index().0);
    }
    let voted = vote(99, 2);
    store.submit(Batch::from(voted)).unwrap();
    assert!(!drain(&mut writer).unwrap(), "{what}: stalls");
    acked.set_hard_state(voted);
    acked.add_log(&store);
    let last = store.last_index().0 - 3;
    assert!(save(&store, 90, last).unwrap(), "{what}");
    acked.set_snapshot(last);
    store.clean();
    // No stray file remains, not even from an earlier process.
    let live = store.status().segments;
    let is_not_segment = |name: &&String| !name.ends_with(".seg");
    let files = rig.disk.cached_files();
    let others: Vec<_> = files.keys().filter(is_not_segment).collect();
    let mut expected = vec!["raft/LOCK", "raft/hardstate", "raft/snapshot"];
    if rig.options.commit_hint_every > 0 {
        expected.insert(1, "raft/commit");
    }
    assert_eq!(others, expected, "{what}");
    assert_eq!(files.len() - others.len(), live, "{what}");
    acked.add_log(&store);
    drop((store, writer));
    for fates in [Fates::Lose, Fates::Random(1)] {
        let after = rig.fork();
        after.disk.power_cut(&fates);
        let store = after
            .open()
            .unwrap_or_else(|e| panic!("{what}, {fates:?}: {e}"));
        acked.check(&store, &format!("{what}, {fates:?}"));
    }
}
