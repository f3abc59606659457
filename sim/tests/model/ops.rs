//! The random operations of the model test: proptest generates them, and `rig.rs` applies them to
//! the store and the model. Positions are relative to the log's current end, so a sequence stays
//! valid when shrinking removes parts of it.

use afterimage_engine::store::Options;
use afterimage_sim::disk::{CrashPoint, FaultKind, OpKind};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

/// The seed and the store's size options for one test case.
#[derive(Debug, Clone)]
pub struct Setup {
    pub seed: u64,
    segment_bytes: u64,
    cache_bytes: usize,
    chunk_bytes: usize,
}

impl Setup {
    pub fn options(&self) -> Options {
        Options {
            segment_bytes: self.segment_bytes,
            cache_bytes: self.cache_bytes,
            chunk_bytes: self.chunk_bytes,
            reserve_bytes: 0,
            ..Options::default()
        }
    }
}

pub fn setup() -> impl Strategy<Value = Setup> {
    (
        any::<u64>(),
        select(vec![1024, 2048, 8192]),
        select(vec![0, 1000, 100_000]),
        select(vec![128, 1024]),
    )
        .prop_map(|(seed, segment_bytes, cache_bytes, chunk_bytes)| Setup {
            seed,
            segment_bytes,
            cache_bytes,
            chunk_bytes,
        })
}

/// A power cut at the `nth` file operation from now. `fates` seeds the choice of what survives.
#[derive(Debug, Clone)]
pub struct Cut {
    pub nth: u64,
    pub point: CrashPoint,
    pub fates: u64,
}

#[derive(Debug, Clone)]
pub enum Op {
    /// Appends entries of these sizes, replacing up to `depth` of the last entries not yet applied.
    Append {
        depth: u64,
        sizes: Vec<usize>,
    },
    Truncate {
        depth: u64,
    },
    /// Raises the term by `later`, and votes for the node `vote` unless the term has a vote.
    HardState {
        later: u64,
        vote: u64,
    },
    /// Saves a snapshot that ends `back` entries before the durable index.
    Save {
        back: u64,
        bytes: usize,
    },
    /// Installs a snapshot at the last index plus `offset`. If it `agrees`, it has the term of the
    /// log's entry there, if there is one. Otherwise it has a new term, and replaces the log.
    Install {
        offset: i64,
        agrees: bool,
        bytes: usize,
    },
    /// Runs this many steps of the store's tasks. `order` seeds the choice of each task.
    Run {
        steps: u32,
        order: u64,
    },
    /// Like `Run`, until the tasks have nothing left to do.
    Drain {
        order: u64,
    },
    Cut(Cut),
    /// Kills the process and reopens the store. These power cuts interrupt the next recoveries.
    Kill {
        recovery: Vec<Cut>,
    },
    /// Schedules a power cut in a later recovery.
    CutRecovery(Cut),
    Fail {
        kind: OpKind,
        nth: u64,
        fault: FaultKind,
    },
    /// Limits the disk's free space, until `Space` lifts the limit.
    Full {
        bytes: u64,
    },
    Space,
    /// Drops cached pages, so that reads come from the disk.
    Evict,
    /// Reads the whole store, and compares it with the model.
    Check,
}

fn cut() -> impl Strategy<Value = Cut> {
    let point = select(vec![CrashPoint::Before, CrashPoint::Mid, CrashPoint::After]);
    (1u64..12, point, any::<u64>()).prop_map(|(nth, point, fates)| Cut { nth, point, fates })
}

pub fn op() -> impl Strategy<Value = Op> {
    use OpKind::{Create, Read, Rename, Sync, SyncDir, Unlink, Write};
    let depth = prop_oneof![3 => Just(0u64), 1 => 1u64..6];
    let size = select(vec![0usize, 8, 100, 464, 700, 2000]);
    let error = || select(vec![FaultKind::Eio, FaultKind::Enospc]);
    let fault = prop_oneof![
        (select(vec![Sync, SyncDir]), error()),
        (select(vec![Write, Create, Rename, Unlink]), error()),
        (select(vec![Read, Write]), Just(FaultKind::Short)),
        (Just(Read), Just(FaultKind::Eio)),
    ];
    prop_oneof![
        10 => (depth, vec(size, 1..4)).prop_map(|(depth, sizes)| Op::Append { depth, sizes }),
        1 => (1u64..8).prop_map(|depth| Op::Truncate { depth }),
        2 => (0u64..3, 1u64..4).prop_map(|(later, vote)| Op::HardState { later, vote }),
        3 => (0u64..5, select(vec![0usize, 100, 1500]))
            .prop_map(|(back, bytes)| Op::Save { back, bytes }),
        2 => (-4i64..5, any::<bool>(), select(vec![0usize, 100, 1500]))
            .prop_map(|(offset, agrees, bytes)| Op::Install { offset, agrees, bytes }),
        10 => (1u32..25, any::<u64>()).prop_map(|(steps, order)| Op::Run { steps, order }),
        4 => any::<u64>().prop_map(|order| Op::Drain { order }),
        5 => cut().prop_map(Op::Cut),
        2 => vec(cut(), 0..3).prop_map(|recovery| Op::Kill { recovery }),
        1 => cut().prop_map(Op::CutRecovery),
        2 => (fault, 1u64..6).prop_map(|((kind, fault), nth)| Op::Fail { kind, nth, fault }),
        1 => select(vec![0u64, 512, 4096]).prop_map(|bytes| Op::Full { bytes }),
        1 => Just(Op::Space),
        1 => Just(Op::Evict),
        2 => Just(Op::Check),
    ]
}
