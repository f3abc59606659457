//! Runs one process of a store to its end, and keeps a copy of the disk at each crash point. The
//! search and a replay both crash such a copy, so they cannot disagree, and the store never sees
//! its own crash as an error.

use std::sync::Arc;

use super::faults::Fault;
use super::launcher::Launched;
use super::store::{Ack, Acked, Observer, Role, Stop, StopKind, Turn};
use super::under_test::StoreUnderTest;
use crate::disk::{FaultKind, OpKind, OpOutcome, OpRecord, SimFs};
use crate::explore::point::{Place, Point};
use crate::recording::{Recording, Tape};

pub(super) const BUS_ERROR: &str = "SIGBUS, at a store into a hole of a memory map on a full disk";

/// What one process did.
pub(super) struct ProcessRun {
    role: Role,
    /// All its file operations, reads included.
    pub ops: Vec<OpRecord>,
    pub acks: Vec<Ack>,
    /// These two are empty unless its threads are scheduled.
    pub turns: Vec<Turn>,
    pub launched: Launched,
    /// One before each mutating operation, and one at the end.
    pub points: Vec<Point<Acked>>,
    pub stop: Option<Stop>,
}

impl ProcessRun {
    /// Runs on a copy of `disk`.
    pub fn new(
        under_test: &StoreUnderTest<'_>,
        disk: &SimFs,
        role: Role,
        faults: &[Fault],
    ) -> Self {
        let disk = disk.fork();
        for fault in faults {
            fault.arm(&disk);
        }
        ProcessRun::on(under_test, &disk, role, None)
    }

    /// The same without faults. Appends to `recording`, which must end with the files of `disk`.
    pub fn recorded(
        under_test: &StoreUnderTest<'_>,
        disk: &SimFs,
        role: Role,
        recording: &mut Recording,
    ) -> Self {
        ProcessRun::on(under_test, &disk.fork(), role, Some(recording))
    }

    fn on(
        under_test: &StoreUnderTest<'_>,
        disk: &SimFs,
        role: Role,
        recording: Option<&mut Recording>,
    ) -> Self {
        disk.record_ops(true);
        disk.capture(true);
        let mut fs = disk.boot();
        let earlier = recording.as_deref().cloned();
        let tape = earlier.map(|earlier| Tape::appending(fs.clone(), earlier));
        if let Some(tape) = &tape {
            fs = Arc::new(tape.clone());
        }
        let observer = Observer::new(disk, tape.clone());
        let mut ended = under_test.run_store(disk, fs, role, Some(observer.clone()));
        // An explanation uses these for each crash up to the next acknowledgement.
        let mut until = usize::MAX;
        for ack in ended.acks.iter_mut().rev() {
            ack.acked.age_ns = ended.launched.age_ns(until);
            until = ack.ops_before;
        }
        if let (Some(recording), Some(tape)) = (recording, tape) {
            *recording = tape.take();
        }
        let mut run = ProcessRun {
            role,
            ops: disk.take_ops(),
            acks: ended.acks,
            launched: ended.launched,
            turns: observer.take_turns(),
            points: Vec::new(),
            stop: ended.result.err(),
        };
        let mutating = (0..).zip(&run.ops).filter(|(_, op)| op.kind.mutates());
        let places = mutating
            .zip(disk.take_captures())
            .map(|((index, op), capture)| (index, Place::of(0, op.n, &capture), capture.disk));
        let end = (run.ops.len(), Place::end(0), disk.fork());
        let points = places.chain([end]).map(|(ops_before, place, disk)| {
            let promised = run.acked(run.acks_before(ops_before), ops_before);
            Point {
                place,
                disk,
                promised,
                key: promised.key,
            }
        });
        run.points = points.collect();
        run.end_at_bus_error();
        run
    }

    /// Linux kills a process that stores into a hole of a shared map on a full disk. A closure can't be
    /// stopped there, so all that it has done since is dropped.
    fn end_at_bus_error(&mut self) {
        let is_fatal = |op: &OpRecord| {
            op.kind == OpKind::Write
                && op.outcome == OpOutcome::Injected(FaultKind::Enospc)
                && op.file.is_some_and(|file| {
                    self.launched.refused_stores.contains(&[file, op.offset])
                        && self.point(op.n).disk.is_hole(file, op.offset)
                })
        };
        let Some(fatal) = self.ops.iter().position(is_fatal) else {
            return;
        };
        self.ops.truncate(fatal + 1);
        self.acks.truncate(self.acks_before(fatal));
        self.turns.retain(|turn| turn.ops_before <= fatal);
        let changes = self.ops.iter().filter(|op| op.kind.mutates());
        self.points.truncate(changes.count() + 1);
        let promised = self.acked(self.acks.len(), fatal + 1);
        let end = self.points.last_mut().expect("one follows each change");
        (end.place, end.promised, end.key) = (Place::end(0), promised, promised.key);
        self.stop = Some(Stop {
            message: BUS_ERROR.to_owned(),
            kind: StopKind::Text,
            is_suppressed: false,
        });
    }

    /// How many acknowledgements came before the operation with this index in `ops`.
    pub fn acks_before(&self, op: usize) -> usize {
        self.acks.partition_point(|ack| ack.ops_before <= op)
    }

    /// All that was acknowledged, up to the first `count` acknowledgements of this process, at a
    /// crash after so many of its `ops`.
    pub fn acked(&self, count: usize, ops: usize) -> Acked {
        let last = self.acks[..count].last();
        let mut acked = last.map_or(self.role.acked(), |ack| ack.acked);
        acked.age_ns = self.launched.age_ns(ops);
        acked
    }

    /// The index in `ops` of the mutating operation `nth`, or their number if there is none.
    pub fn index_of(&self, nth: u64) -> usize {
        let is_it = |op: &OpRecord| op.kind.mutates() && op.n == nth;
        self.ops.iter().position(is_it).unwrap_or(self.ops.len())
    }

    /// The crash point before the mutating operation `nth`, or the end if there is none.
    pub fn point(&self, nth: u64) -> &Point<Acked> {
        let mut points = self.points.iter();
        let point = points.find(|point| point.place.nth == nth || point.place.is_end());
        point.expect("the last point is the end")
    }

    /// The index in `ops` of the first operation that met a fault.
    pub fn first_fault(&self) -> Option<usize> {
        let is_fault = |op: &OpRecord| matches!(op.outcome, OpOutcome::Injected(_));
        self.ops.iter().position(is_fault)
    }

    /// What is wrong, if anything. After a fault, a store may stop with an error or a panic: see
    /// `excuses.rs`.
    pub fn failure(&self) -> Option<&Stop> {
        (self.stop.as_ref())
            .filter(|stop| stop.kind == StopKind::Failure || self.first_fault().is_none())
    }

    /// The message of its failure, unless that is suppressed.
    pub fn violation(&self) -> Option<&str> {
        let stop = self.failure().filter(|stop| !stop.is_suppressed)?;
        Some(&stop.message)
    }

    /// Whatever follows a recovery that has failed could be a consequence of that failure.
    pub fn is_dead_end(&self) -> bool {
        matches!(self.role, Role::Recovery(_)) && self.failure().is_some()
    }

    pub fn has_new_points(&self) -> bool {
        (self.points.len() > 1 || !self.acks.is_empty()) && !self.is_dead_end()
    }

    /// The crash points that no other run has: those after the fault, if there was one. There are
    /// none if the process changed and acknowledged nothing.
    pub fn into_new_points(mut self) -> Vec<Point<Acked>> {
        if !self.has_new_points() {
            return Vec::new();
        }
        let mutations = self.first_fault().map_or(0, |index| self.ops[index].n);
        self.points.split_off(mutations as usize)
    }
}

/// Runs the recovery on `disk` itself, only for its verdict.
pub(super) fn check(
    under_test: &StoreUnderTest<'_>,
    disk: &SimFs,
    acked: Acked,
) -> Result<(), Stop> {
    let ended = under_test.run_store(disk, disk.boot(), Role::Recovery(acked), None);
    ended.result
}
