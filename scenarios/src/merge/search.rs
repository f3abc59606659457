//! `afterimage merge` for crash searches: of the engine's workloads, or of a recorded program. A
//! *shard* is one machine's part of a search. `mod.rs` rejects reports that have a `difference`,
//! sums the rest with `add`, and prints the total with `conclude`.

use std::io::Write;
use std::time::Duration;

use afterimage_disk::explain::GapClass;
use afterimage_disk::shard::Shard;
use afterimage_recorder::{TestOutcome, TestReport};

use super::{ANOTHER_SEARCH, Report, Shards};
use crate::cli::MergeArgs;
use crate::error::Error;
use crate::explore::report::{WorkloadReport, print_total, status, write_junit};
use crate::junit::Junit;
use crate::out::Out;
use crate::program;
use crate::status::Status;

impl Report for Vec<WorkloadReport> {
    fn shard(&self) -> Option<Shard> {
        let first = self.first()?.shard;
        first.filter(|_| self.iter().all(|entry| entry.shard == first))
    }

    fn is_interrupted(&self) -> bool {
        self.iter().any(|entry| entry.interrupted)
    }

    fn difference(&self, other: &Self) -> Option<&'static str> {
        let conflicts = |entry: &WorkloadReport| {
            let mut known = self.iter().filter(|known| known.scenario == entry.scenario);
            known.any(|known| !known.has_same_parameters(entry))
        };
        other.iter().any(conflicts).then_some(ANOTHER_SEARCH)
    }

    /// A second run of a shard is not added, so it must not be the only one with a failure.
    fn contradicts(&self, repeated: &Self) -> bool {
        status(repeated) == Status::Broken && status(self) != Status::Broken
    }

    fn add(&mut self, other: Self) {
        // A shard that was stopped may lack a workload that it had not begun.
        for entry in self.iter_mut() {
            let same_scenario = |other: &WorkloadReport| other.scenario == entry.scenario;
            entry.complete &= other.iter().any(same_scenario);
        }
        for mut entry in other {
            let same_scenario = |known: &&mut WorkloadReport| known.scenario == entry.scenario;
            if let Some(known) = self.iter_mut().find(same_scenario) {
                known.add(entry);
            } else {
                entry.complete = false;
                self.push(entry);
            }
        }
    }

    fn conclude(&mut self, shards: &Shards, _: &MergeArgs, out: &mut Out) -> Result<Status, Error> {
        let width = self.iter().map(|entry| entry.scenario.len()).max();
        for entry in self.iter_mut() {
            entry.shard = None;
            entry.complete &= shards.absent().is_none() && shards.mixed_builds.is_none();
            entry.print(out, width.unwrap_or(0))?;
        }
        let wall = self.iter().map(|entry| entry.wall_s).sum();
        print_total(
            out,
            self,
            Duration::try_from_secs_f64(wall).unwrap_or_default(),
        )?;
        writeln!(out, "{shards}")?;
        if let Some(gap) = &shards.mixed_builds {
            writeln!(out, "{gap}")?;
        }
        Ok(status(self))
    }

    fn write_junit(&self, mut junit: Junit, shards: &Shards, args: &MergeArgs) {
        add_gaps(&mut junit, shards);
        write_junit(junit, self, args.require_complete);
    }

    fn is_conclusive(&self) -> Option<bool> {
        Some(self.iter().all(|entry| entry.complete))
    }
}

impl Report for TestReport {
    fn shard(&self) -> Option<Shard> {
        self.shard
    }

    fn is_interrupted(&self) -> bool {
        self.interrupted
    }

    fn difference(&self, other: &Self) -> Option<&'static str> {
        if self.recording != other.recording {
            return Some(
                "a shard of another recording: record once, and give that file to each \
                 `explore FILE --shard K/N`",
            );
        }
        (self.profile != other.profile || self.search != other.search).then_some(ANOTHER_SEARCH)
    }

    /// A second run of a shard is not added, so it must not be the only one that fails or is blind.
    fn contradicts(&self, repeated: &Self) -> bool {
        let has_failed = |report: &Self| report.outcome(false) == TestOutcome::Failed;
        // The gaps of an interrupted run are no results, and the whole run replaces it.
        let is_blind = repeated.is_blind() && !repeated.interrupted;
        !has_failed(self) && (has_failed(repeated) || is_blind && !self.is_blind())
    }

    fn add(&mut self, other: Self) {
        self.merge(other);
    }

    fn is_conclusive(&self) -> Option<bool> {
        Some(self.outcome(/* require_complete */ true) != TestOutcome::Inconclusive)
    }

    fn conclude(
        &mut self,
        shards: &Shards,
        args: &MergeArgs,
        out: &mut Out,
    ) -> Result<Status, Error> {
        self.shard = None;
        if let Some(absent) = shards.absent() {
            self.leave_out(
                GapClass::Blind,
                format!("the shards whose reports are absent: {absent}"),
            );
        }
        if let Some(gap) = &shards.mixed_builds {
            self.leave_out(GapClass::Blind, format!("a whole search, because {gap}"));
        }
        write!(
            out,
            "{}",
            program::text_options(args.verbose, &replay).render(self)
        )?;
        writeln!(out, "{shards}")?;
        Ok(program::status(self, /* require_complete */ false))
    }

    fn write_junit(&self, mut junit: Junit, shards: &Shards, args: &MergeArgs) {
        add_gaps(&mut junit, shards);
        program::write_junit(junit, self, &replay, args.require_complete);
    }
}

/// Each shard has saved the recordings on its own machine.
fn replay(file: Option<&str>, crash: &str) -> Option<String> {
    program::replay_command(file.or(Some("RECORDING")), crash)
}

fn add_gaps(junit: &mut Junit, shards: &Shards) {
    if let Some(absent) = shards.absent() {
        junit.add_gap("merge", &format!("absent shards: {absent}"));
    }
    if let Some(gap) = &shards.mixed_builds {
        junit.add_gap("merge", gap);
    }
}
