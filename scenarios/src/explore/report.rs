//! The report of `afterimage explore`, which cuts the power at each *crash point* of a workload and
//! checks the disk *states* that may result. `merge` adds up the reports of *shards*, the parts of
//! a search that ran separately.

use std::io::Write;
use std::time::Duration;

use afterimage_disk::explain::kind_of;
use afterimage_disk::numbers::{grouped, plural, seconds};
use afterimage_disk::shard::Shard;
use serde::{Deserialize, Serialize};

use crate::causes::{self, Cause};
use crate::cli;
use crate::error::Error;
use crate::junit::{self, Junit};
use crate::out::Out;
use crate::out::style::{GREEN, RED, styled};
use crate::status::Status;

/// The result for one workload. `explore --json` writes a list of these; field names are stable.
#[derive(Debug, Serialize, Deserialize)]
pub struct WorkloadReport {
    pub scenario: String,
    pub profile: String,
    pub mutant: Option<String>,
    /// How thoroughly the states of each power cut were tried, from 1 to 4.
    pub level: u32,
    /// The number of crashes in a row.
    pub depth: u32,
    /// Missing in the reports of older versions.
    pub plain: Option<bool>,
    /// Includes crash points during the recovery from an earlier crash, as does `states`.
    pub crash_points: u64,
    /// The number of states, before identical disk images are deduplicated.
    pub states: u64,
    /// An image that several shards reached is counted once per shard.
    pub distinct_images: u64,
    pub recoveries: u64,
    pub violations: Vec<Violation>,
    pub causes: Vec<Cause>,
    /// Everything was explored. Too many violations, or the time limit, end a search early.
    pub complete: bool,
    /// A signal stopped the command, in this workload or a later one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub interrupted: bool,
    pub wall_s: f64,
    /// Needed by `merge`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard: Option<Shard>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Violation {
    pub invariant: String,
    /// Missing in the reports of older versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    pub crash_point: String,
    /// Empty if the file could not be written.
    pub file: String,
    pub detail: String,
    /// The verdict of replaying the seed file `file`. It should be a failure of `invariant`.
    pub replayed: String,
}

impl WorkloadReport {
    /// Prints the result in one line, and then the first violation of each kind.
    pub fn print(&self, out: &mut Out, width: usize) -> Result<(), Error> {
        let verdict = match (self.violations.len(), self.complete) {
            (0, true) => styled(GREEN, "ok"),
            (0, false) => "stopped".to_owned(),
            _ => styled(RED, "FAIL"),
        };
        writeln!(
            out,
            "{:<width$}  {verdict}  level {}, {}, {}, {} images, {} recoveries, {}",
            self.scenario,
            self.level,
            plural(self.crash_points, "crash point"),
            plural(self.states, "state"),
            grouped(self.distinct_images),
            grouped(self.recoveries),
            seconds(Duration::from_secs_f64(self.wall_s)),
        )?;
        let mut kinds: Vec<(&Violation, u64)> = Vec::new();
        for violation in &self.violations {
            match kinds.iter_mut().find(|(kind, _)| kind.is_like(violation)) {
                Some((_, more)) => *more += 1,
                None => kinds.push((violation, 0)),
            }
        }
        for (violation, more) in kinds {
            violation.print(out, self.mutant.as_deref())?;
            if more > 0 {
                writeln!(out, "      and {} like it", plural(more, "more violation"))?;
            }
        }
        Ok(())
    }

    pub fn has_same_parameters(&self, other: &WorkloadReport) -> bool {
        (&self.scenario, &self.profile, &self.mutant)
            == (&other.scenario, &other.profile, &other.mutant)
            && (self.level, self.depth) == (other.level, other.depth)
            && self
                .plain
                .zip(other.plain)
                .is_none_or(|(own, other)| own == other)
    }

    /// Adds what another shard found.
    pub fn add(&mut self, other: WorkloadReport) {
        self.crash_points += other.crash_points;
        self.states += other.states;
        self.distinct_images += other.distinct_images;
        self.recoveries += other.recoveries;
        for violation in other.violations {
            // A violation that needs no crash is found by every shard.
            if !self.violations.contains(&violation) {
                self.violations.push(violation);
            }
        }
        causes::merge(&mut self.causes, other.causes);
        self.complete &= other.complete;
        self.interrupted |= other.interrupted;
        self.wall_s = self.wall_s.max(other.wall_s);
    }
}

impl Violation {
    fn print(&self, out: &mut Out, mutant: Option<&str>) -> Result<(), Error> {
        let invariant = styled(RED, self.rule.as_ref().unwrap_or(&self.invariant));
        writeln!(out, "    {invariant}: {}", self.detail)?;
        writeln!(out, "      {}", self.crash_point)?;
        if self.replayed != format!("fail({})", self.invariant) {
            writeln!(out, "      a replay gives {}", self.replayed)?;
        }
        let command = cli::replay_command(self.file.as_ref(), mutant);
        if !self.file.is_empty() {
            writeln!(out, "      {command} --trace")?;
        }
        Ok(())
    }

    /// Whether the same rule is broken, and the details begin alike apart from their numbers.
    fn is_like(&self, other: &Violation) -> bool {
        self.invariant == other.invariant && kind_of(&self.detail) == kind_of(&other.detail)
    }
}

/// The exit status. An incomplete search passes, unless it has checked nothing.
pub fn status(report: &[WorkloadReport]) -> Status {
    let has_checked = report.iter().any(|it| it.complete || it.recoveries > 0);
    Status::broken_if(report.iter().any(|entry| !entry.violations.is_empty())).or(if has_checked {
        Status::Ok
    } else {
        Status::Unproven
    })
}

/// A case for each workload.
pub fn write_junit(mut junit: Junit, all: &[WorkloadReport], require_complete: bool) {
    const SUITE: &str = "explore";
    const INCOMPLETE: &str = "the search is incomplete";
    for workload in all {
        let result = match workload.violations.first() {
            Some(first) => {
                let mut text = first.crash_point.clone();
                if !first.file.is_empty() {
                    text += "\n";
                    text += &cli::replay_command(first.file.as_ref(), workload.mutant.as_deref());
                }
                junit::failure(&format!("fail({})", first.invariant), &first.detail, &text)
            }
            None if workload.complete => junit::passed(),
            None if require_complete => junit::error(INCOMPLETE),
            None => junit::skipped(INCOMPLETE),
        };
        junit
            .add(SUITE, &workload.scenario, result)
            .set_time(Duration::from_secs_f64(workload.wall_s));
    }
    if all.iter().any(|workload| workload.interrupted) {
        junit.add_gap(SUITE, "interrupted by a signal");
    } else if status(all) == Status::Unproven {
        junit.add_gap(SUITE, "no crash state was checked");
    }
    junit.write(all.iter().map(|workload| workload.wall_s).sum());
}

/// Prints the last line: the totals over all workloads.
pub fn print_total(out: &mut Out, all: &[WorkloadReport], wall: Duration) -> Result<(), Error> {
    let sum = |count: fn(&WorkloadReport) -> u64| all.iter().map(count).sum::<u64>();
    writeln!(
        out,
        "{}: {} at {}, {} images, {} recoveries, {} in {}{}",
        plural(all.len() as u64, "workload"),
        plural(sum(|one| one.states), "state"),
        plural(sum(|one| one.crash_points), "crash point"),
        grouped(sum(|one| one.distinct_images)),
        grouped(sum(|one| one.recoveries)),
        plural(sum(|one| one.violations.len() as u64), "violation"),
        seconds(wall),
        if all.iter().any(|one| one.interrupted) {
            "; interrupted"
        } else if all.iter().any(|one| !one.complete) {
            "; incomplete"
        } else {
            ""
        },
    )?;
    Ok(())
}
