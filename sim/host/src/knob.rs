//! Lets a simulation lower the engine's internal sizes and counts, so that a run with a few kilobytes
//! takes the branches that production takes after megabytes. No format depends on them.
//!
//! Without the simulator's feature `sometimes`, no knob can be set.

#[cfg(feature = "sometimes")]
use std::cell::Cell;
use std::ops::RangeInclusive;

macro_rules! knobs {
    ($($knob:ident = $name:literal: $small:expr $(, in units of $unit:literal)?;)*) => {
        /// The comment of each `Limit` in the engine says what its knob changes.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Knob {
            $($knob,)*
        }

        impl Knob {
            pub const ALL: [Knob; [$($name),*].len()] = [$(Knob::$knob),*];

            pub fn name(self) -> &'static str {
                [$($name),*][self as usize]
            }

            /// The values that a small run crosses. The engine need not work with lower ones.
            pub fn small_values(self) -> RangeInclusive<u32> {
                [$($small),*][self as usize].clone()
            }

            /// A setting is rounded up to a multiple of this.
            pub fn unit(self) -> u32 {
                [$([$($unit,)? 1][0]),*][self as usize]
            }
        }
    };
}

knobs! {
    WriteBytes = "write_bytes": 1..=2000;
    WriteBackBytes = "write_back_bytes": 1..=8192;
    GroupBytes = "group_bytes": 1..=2000;
    RoomyGroupBytes = "roomy_group_bytes": 1..=4000;
    UnsyncedRecords = "unsynced_records": 1..=16;
    PrepareBytes = "prepare_bytes": 500..=4096;
    FreeBytes = "free_bytes": 500..=4096;
    CachedEntries = "cached_entries": 1..=8;
    EvictedBytes = "evicted_bytes": 1..=4000;
    EvictedEntries = "evicted_entries": 1..=8;
    IndexSlack = "index_slack": 1024..=4096;
    ReadBytes = "read_bytes": 64..=2000;
    ReadBytesMin = "read_bytes_min": 64..=2000;
    ReadBytesMax = "read_bytes_max": 64..=2000;
    ScanEntries = "scan_entries": 1..=4;
    RecoveryBytes = "recovery_bytes": 128..=2048, in units of 8;
    CopyBytes = "copy_bytes": 1..=2000;
    GarbageSegments = "garbage_segments": 1..=2;
    SurveyBytes = "survey_bytes": 512..=2048, in units of 512;
    AsideBytes = "aside_bytes": 1..=2000;
    FetchBytes = "fetch_bytes": 1..=1000;
    ReplayBytes = "replay_bytes": 1..=2000;
    PieceBytes = "piece_bytes": 256..=2000;
    ApplyBytes = "apply_bytes": 1..=2000;
    BacklogUnitBytes = "backlog_unit_bytes": 64..=500;
    QueuedReads = "queued_reads": 1..=3;
    WaitingCalls = "waiting_calls": 4..=8;
    WaitingBytes = "waiting_bytes": 1000..=4000;
}

#[cfg(feature = "sometimes")]
thread_local! {
    static SETTINGS: [Cell<Option<u32>>; Knob::ALL.len()] =
        const { [const { Cell::new(None) }; Knob::ALL.len()] };
}

#[cfg(feature = "sometimes")]
impl Knob {
    /// Sets the knob on this thread, and returns its previous setting. No store may be open.
    pub fn replace(self, value: Option<u32>) -> Option<u32> {
        let value = value.map(|it| it.next_multiple_of(self.unit()));
        SETTINGS.with(|all| all[self as usize].replace(value))
    }

    /// The value to which the knob is set on this thread.
    #[inline]
    pub fn setting(self) -> Option<u32> {
        SETTINGS.with(|all| all[self as usize].get())
    }
}

#[cfg(not(feature = "sometimes"))]
impl Knob {
    /// The knob is never set.
    #[inline(always)]
    pub fn setting(self) -> Option<u32> {
        None
    }
}
