//! `afterimage explore`: cuts the power at every crash point of a workload, and checks every state
//! that this may leave on the disk. A workload (`scenario` in arguments and reports) is a short
//! built-in plan for the engine's store. A crash point is a place between or within its file
//! operations. The search itself is in `afterimage_engine_sim::explore`; this module runs it and reports.

pub mod report;

use std::io::Write;
use std::path::Path;

use afterimage_disk::diagnostic::render_all;
use afterimage_disk::explain::Fixes;
use afterimage_disk::numbers::grouped;
use afterimage_disk::shard::Shard;
use afterimage_engine_sim::explore::{self, Bounds, Counterexample, Level};
use afterimage_engine_sim::named::{NamedPlan, WORKLOADS};
use afterimage_sim::plan::seed_file::Expectation;
use afterimage_sim::plan::{Plan, SeedFile};
use afterimage_sim::verdict::Verdict;

use self::report::{Violation, WorkloadReport, print_total, status};
use crate::causes::Cause;
use crate::cli::{self, ExploreArgs};
use crate::clock::Stopwatch;
use crate::error::Error;
use crate::junit::Junit;
use crate::out::progress::Progress;
use crate::out::sinks;
use crate::status::Status;
use crate::tested_build::{Build, WithBuild};
use crate::{files, interrupt, json, program};

pub fn explore(args: &ExploreArgs) -> Result<Status, Error> {
    match recording_in(args).map_err(Error::Other)? {
        Some(file) => program::explore(file, args),
        None => explore_workloads(args),
    }
}

/// The recording of a user's program, if the arguments name one instead of workloads. Refuses a
/// mix of the two: the user would believe that something was checked that was not.
fn recording_in(args: &ExploreArgs) -> Result<Option<&Path>, String> {
    // No workload has these characters in its name.
    let Some(file) = args.scenarios.iter().find(|name| name.contains(['/', '.'])) else {
        let misplaced = cli::first_given(&[
            ("--check", args.checks.check.is_some()),
            ("--server", args.checks.server.is_some()),
            ("--observe", args.checks.compare.observe.is_some()),
            ("--old-or-new", args.checks.compare.old_or_new),
            ("--integrity", args.checks.integrity),
            ("--private-network", args.checks.private_network),
            ("--disk", !args.storage.disks.is_empty()),
            ("--max-memory", args.storage.limits.max_memory.is_some()),
            ("--max-data", args.storage.limits.max_data.is_some()),
            ("--max-unsynced", args.storage.max_unsynced.is_some()),
            ("--known", !args.checks.known.is_empty()),
            ("--max-findings", args.search.max_findings.is_some()),
            ("--faults", args.search.io.faults.is_some()),
            ("--no-later-saves", args.search.no_later_saves),
            ("--allow-write", !args.search.sandbox.allow_write.is_empty()),
            ("--allow-network", args.search.sandbox.allow_network),
            ("--no-sandbox", args.search.sandbox.no_sandbox),
            ("--resume", args.search.resume.is_some()),
            ("--allow-backups", args.search.rule.allow_backups),
            ("--caches", args.search.rule.caches.is_some()),
            ("--html", args.search.html.is_some()),
            ("--verbose", args.search.verbose),
            ("--trust-recording", args.trust_recording),
        ]);
        return match misplaced {
            Some(name) => Err(format!(
                "{name} is for a recorded program: pass the recording as an argument"
            )),
            None => Ok(None),
        };
    };
    if args.scenarios.len() > 1 {
        return Err("explore one recording at a time, without workloads".to_owned());
    }
    if args.planted.mutant.is_some() {
        return Err("seeded bugs do not apply to a recording: remove --mutant".to_owned());
    }
    if args.plain {
        return Err("--plain is for the built-in workloads".to_owned());
    }
    Ok(Some(Path::new(file)))
}

fn chosen_workloads(args: &ExploreArgs) -> Result<Vec<(&'static NamedPlan, Plan)>, String> {
    let mut chosen = Vec::new();
    for workload in WORKLOADS {
        let is_named = args.scenarios.iter().any(|name| name == workload.name);
        let plan = if args.plain {
            workload.plain_plan()
        } else {
            Some(workload.plan())
        };
        match plan {
            Some(plan) if is_named || args.scenarios.is_empty() => chosen.push((workload, plan)),
            None if is_named => {
                let name = workload.name;
                return Err(format!("`{name}` needs a member's store: remove --plain"));
            }
            _ => {}
        }
    }
    Ok(chosen)
}

fn explore_workloads(args: &ExploreArgs) -> Result<Status, Error> {
    let search = &args.search;
    let ([json, junit], mut out) = sinks([&search.json.path, &search.junit.path])?;
    files::prepare_dir(&search.out)?;
    let is_for_merge = search.shard.is_some() && json.is_some();
    let build = is_for_merge.then(Build::of_this_program).transpose()?;
    let mutant = args.planted.mutant;
    let profile = search.profile.unwrap_or_default();
    let level = search.level.unwrap_or(Level::Torn);
    let chosen = chosen_workloads(args).map_err(Error::Other)?;
    let width = chosen.iter().map(|(s, _)| s.name.len()).max().unwrap_or(0);

    let mut reports: Vec<WorkloadReport> = Vec::new();
    let mut progress = Progress::new("recoveries", None);
    let clock = Stopwatch::start();
    for (scenario, mut plan) in chosen {
        let bounds = Bounds {
            level: level.min(scenario.level_max()),
            depth: search.depth.unwrap_or(2),
            jobs: cli::jobs(search.jobs),
            shard: search.shard.unwrap_or(Shard::ALL),
            ..Bounds::default()
        };
        let started = Stopwatch::start();
        let earlier_recoveries: u64 = reports.iter().map(|workload| workload.recoveries).sum();
        plan.disk.profile = profile;
        let explored = explore::explore(&plan, mutant, bounds, &mut |counts| {
            let name = scenario.name;
            progress.set_done(earlier_recoveries + counts.recoveries, || {
                format!(", {name}: {} states", grouped(counts.states))
            });
            // Whether the search should continue.
            !interrupt::requested() && search.time.is_none_or(|time| clock.elapsed() < time)
        });
        let wall = started.elapsed();
        let mut violations = Vec::new();
        for (number, found) in explored.violations.iter().enumerate() {
            violations.push(save_violation(args, scenario, number, found));
        }
        let mut workload = WorkloadReport {
            scenario: scenario.name.to_owned(),
            profile: profile.name.to_owned(),
            mutant: mutant.map(|mutant| mutant.name.to_owned()),
            level: bounds.level.number(),
            depth: bounds.depth,
            plain: Some(args.plain),
            crash_points: explored.counts.crash_points,
            states: explored.counts.states,
            distinct_images: explored.counts.distinct_images,
            recoveries: explored.counts.recoveries,
            violations,
            causes: Vec::new(),
            complete: explored.complete,
            interrupted: false,
            wall_s: json::seconds(wall),
            shard: search.shard,
        };
        progress.suspend(|| workload.print(&mut out, width))?;
        // Look for the missing sync. That needs a failure with only one power cut, for which
        // `plan_before_crash` is the plan without that cut.
        let mut violations = explored.violations.iter();
        if let Some(plan) = violations.find_map(|found| found.plan_before_crash.as_ref()) {
            let (recording, explained) =
                explore::explain_workload(plan, mutant, bounds.level, bounds.jobs)?;
            let findings = &explained.findings;
            let report =
                render_all(Fixes::of_syncs(&explained, profile).diagnostics(&recording, findings));
            progress.suspend(|| writeln!(out, "\n{report}"))?;
            workload.causes = Cause::all(&recording, findings);
        }
        reports.push(workload);
    }
    drop(progress);
    for workload in &mut reports {
        workload.interrupted = interrupt::requested();
    }

    print_total(&mut out, &reports, clock.elapsed())?;
    out.flush()?;
    let build = build.as_ref();
    let entries = reports.iter().map(|report| WithBuild { report, build });
    json::write(json, &Vec::from_iter(entries));
    if let Some(sink) = junit {
        report::write_junit(Junit::new(sink), &reports, search.require_complete);
    }
    if search.require_complete && reports.iter().any(|workload| !workload.complete) {
        return Ok(status(&reports).or(Status::Unproven));
    }
    Ok(status(&reports))
}

/// Writes a seed file for `replay`: the plan that shows the violation, and the expected verdict.
/// Returns the violation as the report has it.
fn save_violation(
    args: &ExploreArgs,
    scenario: &NamedPlan,
    number: usize,
    found: &Counterexample,
) -> Violation {
    let mutant = args.planted.mutant;
    let verdict = Verdict::Fail(found.violation.rule.invariant());
    let about = format!(
        "explore {}: {verdict}: {}; {}",
        scenario.name,
        found.violation.detail,
        found.crash_point()
    );
    let expect = vec![Expectation {
        mutant: mutant.map(|mutant| mutant.name.to_owned()),
        verdict: found.replayed,
    }];
    let file = SeedFile::new(about, expect, found.plan.clone());
    let planted = mutant.map_or(String::new(), |mutant| format!("-{}", mutant.name));
    let shard = args.search.shard.map_or(String::new(), Shard::in_file_name);
    let name = format!(
        "explore-{}{planted}{shard}-{}.toml",
        scenario.name,
        number + 1
    );
    Violation {
        invariant: found.violation.rule.invariant().name().to_owned(),
        rule: Some(found.violation.rule.to_string()),
        crash_point: found.crash_point(),
        file: files::shown(files::attach(&args.search.out.join(name), &file).as_deref()),
        detail: found.violation.detail.clone(),
        replayed: found.replayed.to_string(),
    }
}
