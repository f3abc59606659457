//! What a trace of real programs has besides records: their logs, their history, and the packets of
//! clients. A story numbers these lines after all events, and the document merges the two by time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use afterimage_disk::disk::{OpRecord, VERB};
use afterimage_disk::recording::Frame;
use afterimage_history::{Anomaly, Done, Isolation};
use afterimage_host::NodeId;

use super::{Actors, GuestRole};

/// What a line takes here and in a report, without its text.
const LINE_BYTES: u64 = 512;

#[derive(Debug, Clone)]
pub(crate) struct ProgramLine {
    pub time_us: u64,
    pub role: GuestRole,
    pub kind: LineKind,
    pub verb: &'static str,
    pub text: String,
}

#[derive(Debug, Clone)]
pub(crate) enum LineKind {
    Log,
    Packet,
    /// The numbers are lines of the history.
    History {
        line: usize,
        invoked: usize,
        done: Option<Done>,
        actors: Box<Actors>,
    },
}

impl ProgramLine {
    /// 0 for the history, which has a limit of its own and is never dropped.
    fn bytes(&self) -> u64 {
        match self.kind {
            LineKind::History { .. } => 0,
            _ => LINE_BYTES + self.text.len() as u64,
        }
    }

    /// The text, and after an operation its nodes and its process.
    pub fn full_text(&self) -> String {
        match &self.kind {
            LineKind::History { actors, .. } => {
                format!("{}{actors} ({})", self.text, actors.process)
            }
            _ => self.text.clone(),
        }
    }
}

/// In the columns of the simulator's trace.
impl fmt::Display for ProgramLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (ms, us, role) = (
            self.time_us / 1000,
            self.time_us % 1000,
            self.role.to_string(),
        );
        write!(
            f,
            "{ms:>7}.{us:03} {role:<9}{:<VERB$}{}",
            self.verb,
            self.full_text()
        )
    }
}

/// The part of a history that shows a violation.
#[derive(Debug, Clone, Default)]
pub(crate) struct Conflict {
    /// The lines that end the operations in conflict, in order. The last of them shows the violation.
    pub ends: Vec<usize>,
    /// For transactions: the level that was claimed, and what it forbids.
    pub anomaly: Option<(Isolation, Anomaly)>,
}

/// Where the quoted logs show the beginning of the trouble.
#[derive(Debug, Clone, Copy)]
pub(crate) enum LogFocus {
    /// A process has crashed, and the run has gone on.
    Crash { role: GuestRole, time_us: u64 },
    /// This machine has then printed what looks like the reason for its end.
    Reason { role: GuestRole, time_us: u64 },
    /// The service has stopped after this time.
    LastSuccess { time_us: u64 },
}

/// The operations that one place in a program makes. Each number is the hash of a stack.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallPlace {
    pub own: u64,
    /// If `own` is of tokio's pool, the place is one line that gives it work, and these are all other requesters of the
    /// failed run. The line's own stacks can't be listed: with another timing, it starts a thread instead of
    /// waking one.
    pub other_requesters: Option<BTreeSet<u64>>,
}

/// The last operation of one site on a file or a directory that no sync had followed at a power cut.
#[derive(Debug, Clone)]
pub(crate) struct UnsyncedCall {
    pub node: NodeId,
    /// The times of all such operations, in order.
    pub times_us: Vec<u64>,
    pub cut_us: u64,
    pub op: OpRecord,
    pub place: CallPlace,
    /// The innermost frame comes first. For the work of a pool, it is the stack that has asked for it.
    pub stack: Vec<Frame>,
    /// The line of a sync that has begun after this operation, or after another of this place.
    pub later_sync: Option<String>,
}

/// A call with which a node has sent data over TCP.
#[derive(Debug, Clone)]
pub(crate) struct SendCall {
    pub node: NodeId,
    pub to: GuestRole,
    pub time_us: u64,
    /// When the node last read from this connection, unless it has sent on it since.
    pub asked_us: Option<u64>,
    pub line: Option<Arc<str>>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct ProgramTrace {
    /// The machines that are no nodes.
    pub clients: Vec<GuestRole>,
    /// Each with the number of events before it.
    pub lines: Vec<(u64, ProgramLine)>,
    bytes: u64,
    pub conflict: Conflict,
    /// The parts of the logs that belong to the violation.
    pub quoted: Vec<String>,
    pub focus: Option<LogFocus>,
    /// Empty unless the run has failed.
    pub unsynced: Vec<UnsyncedCall>,
    /// Those of the nodes that have unsynced calls.
    pub sends: Vec<SendCall>,
    /// The paths outside a node's volumes that a power cut has changed, by the node and the time.
    pub lost_outside: BTreeMap<(NodeId, u64), String>,
}

impl ProgramTrace {
    pub fn of_clients(clients: Vec<GuestRole>) -> Self {
        ProgramTrace {
            clients,
            ..ProgramTrace::default()
        }
    }

    pub fn push(&mut self, events_before: u64, line: ProgramLine) {
        self.bytes += line.bytes();
        self.lines.push((events_before, line));
    }

    /// Drops the older half of the logs and packets if they take too much. Returns the time of the
    /// last line that it has dropped.
    pub fn trim(&mut self, bytes_max: u64) -> Option<u64> {
        if self.bytes <= bytes_max {
            return None;
        }
        let mut dropped_until_us = None;
        self.lines.retain(|(_, line)| {
            let stays = line.bytes() == 0 || self.bytes <= bytes_max / 2;
            if !stays {
                self.bytes -= line.bytes();
                dropped_until_us = Some(line.time_us);
            }
            stays
        });
        dropped_until_us
    }
}
