//! Paths that `afterimage-cluster` still imports.

use afterimage_disk::__private::FateRow;

pub use crate::execute::{CoarseWay, Recorder, report_progress, world};
pub use crate::explain::{Fate, capital, failed_event, losses, power_cut, step_notes};
pub use crate::generate::ratio;
pub use crate::plan::{
    ActionName, DISK_WIPED, ExternalSetup, FLOOD_MAX, Handling, Loss, Naming, damage_in, interned,
};
use crate::plan::{MessageKind, Plan};
pub use crate::report::Annex;
use crate::run::RunOptions;
pub use crate::run::TraceSink;
pub use crate::shrink::edited;
use crate::walkthrough::Walkthrough;
pub use crate::walkthrough::{Account, StepNote};

/// Tells the reader of a report what a long trace lacks.
pub fn omission(trace: &Walkthrough) -> Option<String> {
    trace.omission()
}

/// What the power cut at this index has kept and lost.
pub fn fates_at(trace: &Walkthrough, at: usize) -> Vec<FateRow> {
    trace.fates_at(at)
}

/// With these options, a power cut loses nothing.
pub fn keeping_all_writes(options: RunOptions) -> RunOptions {
    options.keeping_all_writes()
}

pub const fn message_kind(name: &'static str) -> MessageKind {
    MessageKind::new(name)
}

/// The kind with which a step loses or holds each message.
pub fn every_message(handling: Handling) -> MessageKind {
    MessageKind::ANY.handled(handling)
}

/// The kind with which a step loses or holds the data between nodes, but lets them connect.
pub fn every_data(handling: Handling) -> MessageKind {
    MessageKind::DATA.handled(handling)
}

/// Whether a packet with this name is of this kind.
pub fn covers_packet(kind: MessageKind, name: &str) -> bool {
    kind.covers(Naming::Packets, name)
}

/// Whether the plan sets a key of the sections that configure the engine's node.
pub fn configures_engine(plan: &Plan) -> bool {
    plan.configures_engine()
}

/// The first `key=value` that differs from its default, and whose key is not among the `known` ones.
pub fn other_setting(plan: &Plan, known: &[&str]) -> Option<String> {
    plan.other_setting(known)
}
