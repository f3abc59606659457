//! Known storage and Raft bugs that can't be *planted* (put into the engine on purpose, to test the
//! checkers), each with the reason. `afterimage mutants` lists them with the planted ones.

/// A bug that cannot be planted, because this design has no place for it.
#[derive(Debug, Clone, Copy)]
pub struct Impossible {
    pub name: &'static str,
    /// Its numbers in the list of `docs/internals/mutants.md`, if it is in there.
    pub rows: &'static [u8],
    pub source: &'static str,
    pub what: &'static str,
    /// Why this design cannot have the bug.
    pub why: &'static str,
}

pub const IMPOSSIBLE: &[Impossible] = &[
    Impossible {
        name: "hard-state-purged",
        rows: &[17],
        source: "etcd #1839",
        what: "the hard state is not carried into the new segment, and the purge deletes its only copy",
        why: "no segment holds the hard state: it has a file of its own, which gets its name once and \
              is never unlinked, since the engine unlinks nothing but *.tmp and log-*.seg",
    },
    Impossible {
        name: "index-file-behind-log",
        rows: &[24],
        source: "NATS #7100",
        what: "a truncation changes the log and its index file in the wrong order",
        why: "there is no index file: the index of a segment is in memory, built from its records, \
              and a truncation is one rename of one new file, so it has no second change to order",
    },
    Impossible {
        name: "hard-state-before-snapshot",
        rows: &[30],
        source: "etcd #10219",
        what: "a hard state that refers to a received snapshot is saved before the snapshot",
        why: "the hard state is a term and a vote; it has no commit index and names no snapshot or \
              entry, so whichever of the two a crash leaves alone is complete without the other",
    },
    // An install that discards the log marks the old segments *dead*, by a number in its snapshot.
    // Each later save repeats that number. `docs/internals/mutants.md` has the argument step by step.
    Impossible {
        name: "save-forgets-generation",
        rows: &[],
        source: "this engine: the snapshot of an install says which segments are dead",
        what: "a save after a discarding install forgets which segments are dead",
        why: "a save covers only what is durable, so after the install there is a segment whose name \
              is durable; the cleaner leaves the last such one, and it hides what a dead one has from \
              its base on; what is left below continues nothing, and the snapshot covers that gap",
    },
    Impossible {
        name: "lease-read-with-skewed-clocks",
        rows: &[],
        source: "Raft thesis, 6.4.1",
        what: "a leader whose clock is slow serves reads from a lease that has run out",
        why: "no read rests on a clock: each waits for a round of heartbeats that a quorum answers; \
              the lease that a live leader has in elections only delays votes, and any vote that \
              is given goes by term and log alone",
    },
];
