//! `afterimage mutants`: shows which planted bugs are found, and how.

mod hunt;

use std::io::Write;
use std::time::Duration;

use afterimage_sim::mutants::{MutantInfo, catalogue, impossible};
use afterimage_sim::verdict::Invariant;

use self::hunt::Hunt;
use crate::campaign::summary::{GREEN, RED, grouped, plural, seconds, styled};
use crate::causes::Missing;
use crate::cli::MutantsArgs;
use crate::clock::Stopwatch;
use crate::error::Error;
use crate::interrupt;
use crate::json;
use crate::out::progress::Progress;
use crate::out::{Out, Outputs};
use crate::status::Status;

pub fn mutants(args: &MutantsArgs) -> Result<Status, Error> {
    let outputs = Outputs::open(args.json.as_deref(), None)?;
    let mut out = outputs.out;
    let asked = |name: &str| args.only.is_empty() || args.only.iter().any(|only| only == name);
    let chosen: Vec<_> = catalogue().filter(|mutant| asked(mutant.name)).collect();
    let impossible_bugs: Vec<_> = impossible().iter().filter(|bug| asked(bug.name)).collect();
    let names = chosen.iter().map(|mutant| mutant.name);
    let names = names.chain(impossible_bugs.iter().map(|bug| bug.name));
    let name_width = names.map(str::len).max().unwrap_or(0);

    let mut report = json::Mutants {
        mutants: Vec::new(),
        survived: Vec::new(),
    };
    let mut progress = Progress::new("planted bugs", Some(chosen.len() as u64));
    for mutant in chosen {
        let clock = Stopwatch::start();
        let explored = hunt::by_exploring(args, mutant)?;
        let run = hunt::by_running(args, mutant)?;
        let caught = match &explored {
            Some(explored) if explored.invariant.is_some() => explored.invariant,
            _ => run.invariant,
        };
        // If the search for a bug was interrupted, the bug was neither caught nor missed.
        if caught.is_none() && interrupt::requested() {
            break;
        }
        let wall = clock.elapsed();
        if caught.is_none() {
            report.survived.push(mutant.name);
        }
        let bug = Hunted {
            mutant,
            explored,
            run,
            caught,
            wall,
        };
        progress.aside(|| bug.print(&mut out, name_width))?;
        report.mutants.push(bug.into_json());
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
        report.mutants.push(json::Mutant::impossible(bug));
    }
    let survived = report.survived.len() as u64;
    writeln!(
        out,
        "{} planted: {} caught, {} survived; {} impossible here",
        plural(planted, "known bug"),
        grouped(planted - survived),
        grouped(survived),
        grouped(impossible_bugs.len() as u64),
    )?;
    out.flush()?;
    json::write(outputs.json, &report)?;
    Ok(match survived {
        0 => Status::Ok,
        _ => Status::Broken,
    })
}

/// A planted bug, and the results of the searches for it.
struct Hunted {
    mutant: &'static MutantInfo,
    explored: Option<Hunt>,
    run: Hunt,
    caught: Option<Invariant>,
    wall: Duration,
}

impl Hunted {
    fn print(&self, out: &mut Out, name_width: usize) -> Result<(), Error> {
        let rules = Invariant::ALL.iter().map(|rule| rule.name().len());
        let rule_width = rules.max().unwrap_or(0);
        let verdict = match self.caught {
            Some(rule) => styled(GREEN, &format!("{:<rule_width$}", rule.name())),
            None => styled(RED, &format!("{:<rule_width$}", "SURVIVED")),
        };
        let states = self.explored.as_ref().map_or(String::new(), |explored| {
            explored.tried_in_words(plural(explored.tried, "state"))
        });
        let seeds = self.run.tried_in_words(plural(self.run.tried, "seed"));
        writeln!(
            out,
            "{:<name_width$}  {verdict}  {states:>18}  {seeds:>12}  {:>8}  {}",
            self.mutant.name,
            seconds(self.wall),
            self.mutant.source,
        )?;
        let causes = self.explored.iter().flat_map(|explored| &explored.causes);
        for missing in causes.flat_map(|cause| &cause.missing) {
            let Missing {
                sync,
                after,
                before,
                ..
            } = missing;
            let line = format!("missing: fsync {sync}, after {after}, before {before}");
            writeln!(out, "{:<name_width$}  {line}", "")?;
        }
        Ok(())
    }

    fn into_json(self) -> json::Mutant {
        let Hunted {
            mutant,
            explored,
            run,
            caught,
            wall,
        } = self;
        let by_explore = explored.as_ref().and_then(|explored| explored.invariant);
        json::Mutant {
            name: mutant.name,
            rows: mutant.rows,
            source: mutant.source,
            caught: caught.is_some(),
            by: match by_explore {
                Some(_) => Some("explore"),
                None => run.invariant.map(|_| "run"),
            },
            scenario: Some(mutant.scenario),
            invariant: caught.map(Invariant::name),
            seeds: Some(run.tried),
            states: explored.as_ref().map(|explored| explored.tried),
            by_run: run.invariant.map(Invariant::name),
            by_explore: by_explore.map(Invariant::name),
            causes: explored.map_or(Vec::new(), |explored| explored.causes),
            wall_s: json::seconds(wall),
            impossible: None,
        }
    }
}
