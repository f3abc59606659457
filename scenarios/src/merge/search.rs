//! `afterimage merge` for crash searches: of the engine's workloads, or of a recorded program. A
//! *shard* is one machine's part of a search. `mod.rs` rejects reports that have a `difference`,
//! sums the rest with `add`, and prints the total with `conclude`.

use std::io::Write;
use std::time::Duration;

use afterimage_disk::numbers::{plural, seconds};
use afterimage_disk::shard::Shard;
use afterimage_recorder::{set_aside, sound_headline};

use super::{ANOTHER_SEARCH, Report, Shards};
use crate::causes::Cause;
use crate::error::Error;
use crate::explore::report::{WorkloadReport, print_total, status};
use crate::out::Out;
use crate::program::json::TestReport;
use crate::status::Status;

impl Report for Vec<WorkloadReport> {
    fn shard(&self) -> Option<Shard> {
        let first = self.first()?.shard;
        first.filter(|_| self.iter().all(|entry| entry.shard == first))
    }

    fn difference(&self, other: &Self) -> Option<&'static str> {
        let conflicts = |entry: &WorkloadReport| {
            let mut known = self.iter().filter(|known| known.scenario == entry.scenario);
            known.any(|known| !known.has_same_parameters(entry))
        };
        other.iter().any(conflicts).then_some(ANOTHER_SEARCH)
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

    fn conclude(&mut self, shards: &Shards, out: &mut Out) -> Result<Status, Error> {
        let width = self.iter().map(|entry| entry.scenario.len()).max();
        for entry in self.iter_mut() {
            entry.shard = None;
            entry.complete &= shards.absent().is_none();
            entry.print(out, width.unwrap_or(0))?;
        }
        let wall = self.iter().map(|entry| entry.wall_s).sum();
        print_total(out, self, Duration::from_secs_f64(wall))?;
        writeln!(out, "{shards}")?;
        Ok(status(self))
    }
}

impl Report for TestReport {
    fn shard(&self) -> Option<Shard> {
        self.shard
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

    fn add(&mut self, other: Self) {
        TestReport::add(self, other);
    }

    fn conclude(&mut self, shards: &Shards, out: &mut Out) -> Result<Status, Error> {
        self.shard = None;
        self.complete &= shards.absent().is_none();
        let second = "After a second power cut, in the recovery";
        let posix = "Only POSIX permits what follows";
        print_causes(out, &format!("On {}", self.profile), &self.causes)?;
        print_causes(out, second, &self.second_crash)?;
        print_causes(out, posix, &self.posix_only)?;
        let is_sound = self.causes.is_empty() && self.second_crash.is_empty();
        if !self.complete {
            writeln!(out, "NOT ALL WAS SEARCHED.")?;
        } else if is_sound {
            // `restarts`: the only check was that the program starts again. `set_aside`: the number
            // of failed checks that `--known` excused.
            let headline = sound_headline(&self.profile, self.restarts, self.set_aside);
            writeln!(out, "{headline}")?;
        }
        writeln!(
            out,
            "{}, {} on {} in {}",
            plural(self.operations, "file operation"),
            plural(self.checks, "check"),
            plural(self.states, "disk state"),
            seconds(Duration::from_secs_f64(self.wall_s)),
        )?;
        if self.set_aside > 0 {
            writeln!(out, "{}", set_aside(self.set_aside))?;
        }
        let command = crate::cli::program_name();
        if !self.causes.is_empty() || !self.posix_only.is_empty() {
            writeln!(out, "The files after one of these crashes:")?;
            writeln!(out, "  {command} replay RECORDING --crash ID --into DIR")?;
        }
        if !self.second_crash.is_empty() {
            writeln!(
                out,
                "The files after a second power cut, with the recording of its shard:"
            )?;
            writeln!(out, "  {command} replay RECOVERY --crash ID --into DIR")?;
        }
        writeln!(out, "{shards}")?;
        Ok(Status::broken_if(!is_sound))
    }
}

/// Lists causes under a title, each in a few lines.
fn print_causes(out: &mut Out, title: &str, causes: &[Cause]) -> Result<(), Error> {
    if !causes.is_empty() {
        writeln!(out, "{title}:\n")?;
    }
    for (number, cause) in causes.iter().enumerate() {
        write!(out, "{}. ", number + 1)?;
        match &cause.missing {
            Some(missing) => {
                let what = if missing.directory { "directory " } else { "" };
                writeln!(out, "fsync {what}{missing}")?;
                if let more @ 1.. = cause.places.saturating_sub(1) {
                    writeln!(out, "   and at {}", plural(more as u64, "more place"))?;
                }
            }
            None => writeln!(out, "{}", cause.kind)?,
        }
        writeln!(out, "   else: {}: {:?}", cause.lost.join(", "), cause.says)?;
        writeln!(out, "   crash {}\n", cause.crash)?;
    }
    Ok(())
}
