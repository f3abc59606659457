#![doc = include_str!("../README.md")]
// Elsewhere a cluster file is only read, and reports of other machines are merged. Some of `file` serves only `compose`.
#![cfg_attr(
    not(all(target_os = "linux", target_arch = "x86_64", feature = "compose")),
    allow(dead_code, unused_imports)
)]

// The stages of a run. Each imports only those above it.
mod model;

mod gap_totals;

mod known;

mod file;

#[cfg(feature = "compose")]
mod compose;

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod image;

mod generate;

mod check;

#[cfg_attr(
    not(all(target_os = "linux", target_arch = "x86_64")),
    path = "run/unsupported.rs"
)]
mod run;

mod explain;

mod shrink;

mod subject;

#[cfg(feature = "compose")]
pub use compose::{ComposeOptions, Converted, convert_compose};
pub use explain::telling_time;
pub use file::{ClusterFile, DEFAULT_DATA_DIR, NODES_MAX};
pub use gap_totals::{CountedGap, Gaps};
pub use known::{KnownText, Ruling, Signature, Triage, kind_of, signature_groups, triage};
pub use model::{
    CoreFile, Fault, Focus, Gap, GapClass, GapKind, GapState, GuestRole, Halt, Harm, ImageOptions,
    NodeFiles, ProgramFacts, ProgramFinding, ProgramOutcome, ScriptOrder, Start, TellingTime,
    millis,
};
pub use subject::{Cluster, Programs};
