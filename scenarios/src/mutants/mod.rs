//! `afterimage mutants`: plants each known bug (a mutant) in turn, and shows how soon it is found.
//! `hunt.rs` has the two methods: *explore* tries crash states of one store, and *run* tries seeds.

mod hunt;

use std::io::Write;
use std::time::Duration;

use afterimage_disk::numbers::{grouped, plural, seconds};
use afterimage_engine_sim::mutants::why_masked;
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::verdict::{Invariant, RuleId};
use serde::Serialize;

use self::hunt::Hunt;
use crate::causes::Cause;
use crate::cli::MutantsArgs;
use crate::clock::Stopwatch;
use crate::error::Error;
use crate::interrupt::{self, Interruption};
use crate::json;
use crate::junit::{self, Junit};
use crate::out::progress::Progress;
use crate::out::style::{GREEN, RED, styled};
use crate::out::{Out, sinks};
use crate::status::Status;
use crate::subject::{catalogue, impossible};

pub fn mutants(args: &MutantsArgs) -> Result<Status, Error> {
    let ([json, junit], mut out) = sinks([&args.json.path, &args.junit.path])?;
    let asked = |name: &str| args.only.is_empty() || args.only.iter().any(|only| only == name);
    let chosen: Vec<_> = catalogue().filter(|mutant| asked(mutant.name)).collect();
    let impossible_bugs: Vec<_> = impossible().iter().filter(|bug| asked(bug.name)).collect();
    let planted_names = chosen.iter().map(|mutant| mutant.name);
    let names = planted_names.chain(impossible_bugs.iter().map(|bug| bug.name));
    let name_width = names.map(str::len).max().unwrap_or(0);

    let mut report = JsonReport::default();
    let mut progress = Progress::new("seeded bugs", Some(chosen.len() as u64));
    for &mutant in &chosen {
        let clock = Stopwatch::start();
        let explored = hunt::by_exploring(args, mutant)?;
        let run = hunt::by_running(args, mutant)?;
        let bug = MutantReport::new(mutant, explored, &run, clock.elapsed());
        // If the search for a bug was interrupted, the bug was neither caught nor missed.
        if !bug.caught && interrupt::requested() {
            break;
        }
        if !bug.caught {
            report.survived.push(mutant.name);
        }
        progress.suspend(|| bug.print(&mut out, name_width))?;
        report.mutants.push(bug);
        progress.advance(|| format!(", {} survived", report.survived.len()));
    }
    drop(progress);

    let planted = report.mutants.len() as u64;
    for bug in &impossible_bugs {
        writeln!(
            out,
            "{:<name_width$}  impossible: {}  {}",
            bug.name, bug.why, bug.source,
        )?;
        report.mutants.push(MutantReport {
            name: bug.name,
            rows: bug.rows,
            source: bug.source,
            impossible: Some(bug.why),
            ..MutantReport::default()
        });
    }
    let survived = report.survived.len() as u64;
    writeln!(
        out,
        "{}: {} caught, {} survived; {} more cannot occur in this design",
        plural(planted, "seeded bug"),
        grouped(planted - survived),
        grouped(survived),
        grouped(impossible_bugs.len() as u64),
    )?;
    report.interruption =
        Interruption::print(&mut out, chosen.len() as u64 - planted, "seeded bug")?;
    json::write(json, &report);
    if let Some(sink) = junit {
        write_junit(Junit::new(sink), &report);
    }
    Ok(Status::broken_if(survived > 0))
}

fn write_junit(mut junit: Junit, report: &JsonReport) {
    const SUITE: &str = "mutants";
    for bug in &report.mutants {
        let status = match bug.impossible {
            Some(why) => junit::skipped(why),
            None if bug.caught => junit::passed(),
            None => junit::failure("survived", "the seeded bug was not caught", bug.source),
        };
        junit
            .add(SUITE, bug.name, status)
            .set_time(Duration::from_secs_f64(bug.wall_s));
    }
    report.interruption.add_to(&mut junit, SUITE);
    junit.write(report.mutants.iter().map(|bug| bug.wall_s).sum());
}

/// What `--json` writes.
#[derive(Default, Serialize)]
struct JsonReport {
    mutants: Vec<MutantReport>,
    survived: Vec<&'static str>,
    #[serde(flatten)]
    interruption: Interruption,
}

/// A known bug, and the results of the searches for it.
#[derive(Default, Serialize)]
struct MutantReport {
    name: &'static str,
    /// Its numbers in the list of `docs/internals/mutants.md`.
    rows: &'static [u8],
    source: &'static str,
    caught: bool,
    /// The method that caught it: `explore` (also if both did) or `run`.
    by: Option<&'static str>,
    /// The scenario in which the bug was searched for.
    scenario: Option<&'static str>,
    invariant: Option<&'static str>,
    rule: Option<&'static str>,
    /// How many seeds and crash states were tried until it was caught; `null` for an unused method.
    seeds: Option<u64>,
    states: Option<u64>,
    /// The rule that was broken, for each method.
    by_run: Option<&'static str>,
    by_explore: Option<&'static str>,
    /// The causes, if the bug was caught by exploring.
    causes: Vec<Cause>,
    wall_s: f64,
    /// Why the bug is harmless on the server's nodes, if it is.
    masked: Option<&'static str>,
    /// Why this design cannot have the bug.
    impossible: Option<&'static str>,
}

impl MutantReport {
    fn new(mutant: &MutantInfo, explored: Option<Hunt>, run: &Hunt, wall: Duration) -> Self {
        let by_explore = explored.as_ref().and_then(|explored| explored.invariant);
        let rule = explored.as_ref().and_then(|it| it.rule).or(run.rule);
        let invariant = by_explore.or(run.invariant);
        MutantReport {
            name: mutant.name,
            rows: mutant.rows,
            source: mutant.source,
            caught: invariant.is_some(),
            by: match by_explore {
                Some(_) => Some("explore"),
                None => run.invariant.map(|_| "run"),
            },
            scenario: Some(mutant.scenario),
            invariant: invariant.map(Invariant::name),
            rule: rule.map(RuleId::name),
            seeds: Some(run.tried),
            states: explored.as_ref().map(|explored| explored.tried),
            by_run: run.invariant.map(Invariant::name),
            by_explore: by_explore.map(Invariant::name),
            causes: explored.map_or(Vec::new(), |explored| explored.causes),
            wall_s: json::seconds(wall),
            masked: why_masked(mutant),
            impossible: None,
        }
    }

    fn print(&self, out: &mut Out, name_width: usize) -> Result<(), Error> {
        let rules = RuleId::all().map(|rule| rule.name().len());
        let rule_width = rules.max().unwrap_or(0);
        let verdict = match self.rule {
            Some(rule) => styled(GREEN, &format!("{rule:<rule_width$}")),
            None => styled(RED, &format!("{:<rule_width$}", "SURVIVED")),
        };
        let tried = |count: Option<u64>, what, broken: Option<&str>| match (count, broken) {
            (None, _) => String::new(),
            (Some(count), Some(_)) => plural(count, what),
            (Some(count), None) => format!("not in {}", plural(count, what)),
        };
        let states = tried(self.states, "state", self.by_explore);
        let seeds = tried(self.seeds, "seed", self.by_run);
        writeln!(
            out,
            "{:<name_width$}  {verdict}  {states:>18}  {seeds:>12}  {:>8}  {}",
            self.name,
            seconds(Duration::from_secs_f64(self.wall_s)),
            self.source
        )?;
        if let Some(why) = self.masked {
            writeln!(
                out,
                "{:<name_width$}  masked on the server's nodes: {why}",
                ""
            )?;
        }
        for missing in self.causes.iter().flat_map(|cause| &cause.missing) {
            writeln!(out, "{:<name_width$}  missing: fsync {missing}", "")?;
        }
        Ok(())
    }
}
