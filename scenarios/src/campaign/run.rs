//! `afterimage run`: runs a campaign, and reports as it goes.

use std::io::Write;
use std::ops::ControlFlow;
use std::time::Duration;

use afterimage_disk::disk::Profile;
use afterimage_disk::shard::Shard;
use afterimage_sim::verdict::Verdict;

use super::digest::hex;
use super::failure::Failure;
use super::github;
use super::junit::Junit;
use super::summary::{self, YELLOW, plural, styled};
use super::totals::Totals;
use crate::campaign::{Campaign, SeedRun};
use crate::cli::{self, RunArgs, SEEDS_DEFAULT};
use crate::clock::Stopwatch;
use crate::error::Error;
use crate::files;
use crate::interrupt;
use crate::json;
use crate::out::progress::Progress;
use crate::out::{Out, Outputs};
use crate::status::Status;

/// At most this many failures are reported in full: the first of each kind.
const SHOWN_MAX: usize = 5;

pub fn run(args: &RunArgs) -> Result<Status, Error> {
    let seeds = match (args.seeds, args.time) {
        (Some(seeds), _) => Some(seeds),
        (None, Some(_)) => None,
        (None, None) => Some(SEEDS_DEFAULT),
    };
    let campaign = Campaign {
        scenarios: cli::scenarios(&args.scenario),
        first_seed: args.first_seed.value(),
        seeds,
        time: args.time,
        jobs: cli::jobs(args.jobs),
        profile: cli::profile(args.profile.as_deref()),
        mutant: cli::mutant(args.mutant.as_deref()),
        twice: args.twice,
        unbounded: args.unbounded,
        shard: args.shard.unwrap_or(Shard::ALL),
    };
    let outputs = Outputs::open(args.json.as_deref(), args.junit.as_deref())?;
    files::prepare_dir(&args.out)?;

    let mut out = outputs.out;
    let mut junit = outputs.junit.map(Junit::new);
    let mut totals = Totals::default();
    // Runs that did not pass, with what is shown of them.
    let mut bad = Vec::new();
    let mut digests = Vec::new();
    let clock = Stopwatch::start();
    let mut progress = Progress::new("seeds", campaign.total());
    campaign.run(|run| {
        let shown = count_and_keep(&campaign, args, &run, &mut totals, &mut progress)?;
        if args.shard.is_some() {
            digests.push((campaign.number_of(&run), hex(run.report.digest)));
        }
        if let Some(junit) = &mut junit {
            junit.add(&run, &shown);
        }
        if let Some(first) = shown.lines().next() {
            if args.keep_going {
                // The full text comes at the end, where users look for it.
                progress.aside(|| writeln!(out, "{first}"))?;
            }
            bad.push((run.scenario, run.verdict(), shown));
        }
        progress.advance(|| failures_so_far(&totals));
        let failed = matches!(run.verdict(), Verdict::Fail(_));
        Ok(if failed && !args.keep_going {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    })?;
    drop(progress);
    let wall = clock.elapsed();

    summary::print(&mut out, &campaign, &totals, wall, args.stats)?;
    print_failures(&mut out, &bad, args.keep_going)?;
    github::notify(&mut out, bad.iter().map(|(.., shown)| shown.as_str()))?;
    let mut report = report(&campaign, &totals, wall);
    report.shard = args.shard.map(|shard| {
        let reached = totals.reached.iter();
        let reached = reached.map(|(scenario, (_, labels))| (*scenario, labels));
        json::Part {
            shard,
            runs: digests,
            reached: campaign.must_reach_labels().then(|| reached.collect()),
        }
    });
    json::write(outputs.json, &report)?;
    if let Some(junit) = junit {
        junit.write(wall)?;
    }
    Ok(if totals.missed(&campaign).is_empty() {
        totals.status()
    } else {
        totals.status().or(Status::Unproven)
    })
}

/// Prints the first failure of each kind in full, at the end. `listed`: each of them was already
/// printed in one line.
fn print_failures(
    out: &mut Out,
    bad: &[(&str, Verdict, String)],
    listed: bool,
) -> Result<(), Error> {
    let mut kinds = Vec::new();
    for (scenario, verdict, shown) in bad {
        if kinds.len() < SHOWN_MAX && !kinds.contains(&(scenario, verdict)) {
            kinds.push((scenario, verdict));
            writeln!(out, "\n{shown}")?;
        }
    }
    match bad.len() - kinds.len() {
        0 => (),
        more if listed => writeln!(out, "\nand {more} more, each listed above in one line")?,
        more => writeln!(out, "\nand {more} more like these")?,
    }
    out.flush()?;
    Ok(())
}

/// The command that repeats a run on any machine, from its seed alone.
fn command_for_seed(campaign: &Campaign, run: &SeedRun, twice: bool) -> String {
    let (command, scenario, seed) = (cli::name(), run.scenario, run.seed);
    let mut command = if !(campaign.unbounded || twice) {
        format!("{command} replay {seed:#x} --scenario {scenario}")
    } else {
        format!("{command} run --scenario {scenario} --first-seed {seed:#x} --seeds 1")
    };
    if twice {
        command += " --twice";
    }
    if campaign.profile != Profile::POSIX_WORST {
        command += &format!(" --profile {}", campaign.profile);
    }
    if campaign.unbounded {
        command += " --unbounded";
    }
    if let Some(mutant) = campaign.mutant {
        command += &format!(" --mutant {}", mutant.name);
    }
    command
}

/// Counts a run, and keeps the plan of a failing one. Returns the text to print, which is empty for
/// a pass.
fn count_and_keep(
    campaign: &Campaign,
    args: &RunArgs,
    run: &SeedRun,
    totals: &mut Totals,
    progress: &mut Progress,
) -> Result<String, Error> {
    totals.add(run);
    let (scenario, seed, verdict) = (run.scenario, run.seed, run.verdict());
    let mutant = campaign.mutant.map(|mutant| mutant.name);
    let mut shown = match verdict {
        Verdict::Pass => return Ok(String::new()),
        Verdict::Fail(invariant) => {
            let like = |other: &Failure| other.scenario == scenario && other.invariant == invariant;
            let first = !totals.failures.iter().any(like);
            let failure = Failure::keep(campaign, args, run, invariant, first, progress)?;
            let shown = format!(
                "{}\n  anywhere  {}",
                failure.text(mutant),
                command_for_seed(campaign, run, false),
            );
            totals.failures.push(failure);
            shown
        }
        Verdict::Vacuous => format!(
            "{} {scenario} {seed:#x}: no planned fault had an effect\n  replay    {}",
            styled(YELLOW, "VACUOUS"),
            command_for_seed(campaign, run, false),
        ),
        Verdict::Nondeterministic => format!(
            "{} {scenario} {seed:#x}\n  replay    {}",
            styled(YELLOW, "NONDETERMINISTIC"),
            command_for_seed(campaign, run, true),
        ),
    };
    if let Some(difference) = &run.difference {
        shown += &format!(
            "\nthe second run differs: {}, then {}\n{}",
            difference.first, difference.second, difference.event
        );
    }
    Ok(shown)
}

fn failures_so_far(totals: &Totals) -> String {
    let unproven = totals.vacuous + totals.nondeterministic;
    let mut note = format!(", {}", plural(totals.failures.len() as u64, "failure"));
    if unproven > 0 {
        note += &format!(", {unproven} unproven");
    }
    note
}

fn report<'a>(campaign: &'a Campaign, totals: &'a Totals, wall: Duration) -> json::Run<'a> {
    let failure = |failure: &'a Failure| json::RunFailure {
        seed: failure.seed,
        scenario: failure.scenario,
        invariant: failure.invariant.name(),
        file: failure.file.to_string_lossy().into_owned(),
        page: (failure.page.as_ref()).map(|page| page.to_string_lossy().into_owned()),
        detail: &failure.detail,
        shrunk: failure.shrunk.as_ref().map(|shrunk| json::ShrunkFrom {
            steps_before: shrunk.steps_before,
            steps: shrunk.steps,
            minimal: shrunk.minimal,
            original: shrunk.original.to_string_lossy().into_owned(),
        }),
    };
    json::Run {
        seeds: totals.seeds,
        passed: totals.passed,
        failures: totals.failures.iter().map(failure).collect(),
        vacuous: totals.vacuous,
        nondeterministic: totals.nondeterministic,
        simulated_s: json::micros(totals.simulated_us),
        wall_s: json::seconds(wall),
        fs_ops: totals.fs_ops,
        messages: totals.messages,
        crashes: totals.crashes,
        kills: totals.kills,
        elections: totals.elections,
        client_ops: totals.client_ops,
        faults: &totals.faults,
        sometimes: &totals.sometimes,
        missed: totals.missed(campaign),
        kinds: &totals.kinds,
        watermarks: &totals.watermarks,
        digest: hex(totals.digest.value()),
        scenarios: &campaign.scenarios,
        first_seed: campaign.first_seed,
        profile: campaign.profile.name,
        mutant: campaign.mutant.map(|mutant| mutant.name),
        jobs: campaign.jobs,
        interrupted: interrupt::requested(),
        shard: None,
    }
}
