//! `afterimage run`: runs a campaign (many simulated runs, one for each scenario and seed), shows
//! its progress, and then writes the summary, the failures and the JSON and JUnit reports.

use std::io::Write;
use std::ops::ControlFlow;
use std::path::Path;

use afterimage_disk::disk::Profile;
use afterimage_disk::numbers::plural;
use afterimage_disk::shard::Shard;
use afterimage_sim::__private::{RuleId, SEARCH, SHARES, Search};
use afterimage_sim::run::SCENARIOS;
use afterimage_sim::verdict::Verdict;

use super::digest::CampaignDigest;
use super::failure::Failure;
use super::junit::Junit;
use super::labels::{self, Reached};
use super::report::{CampaignReport, ShardRuns, Totals};
use super::turns::Shares;
use super::{Campaign, Searches, SeedRun, github, outside, summary};
use crate::cli::{self, RunArgs};
use crate::clock::Stopwatch;
use crate::error::Error;
use crate::files;
use crate::interrupt;
use crate::json::{self, Number, hex};
use crate::out::progress::Progress;
use crate::out::style::{YELLOW, styled};
use crate::out::{Out, sinks};
use crate::seed;
use crate::status::Status;

/// Seeds of each scenario that is named, and the rounds of the default campaign.
const SEEDS_DEFAULT: u64 = 300;
const ROUNDS_DEFAULT: u64 = 50;
/// A search's runs are short.
const SEEDS_OF_A_SEARCH: u64 = 5000;

/// At most this many failures are reported in full: the first of each kind.
const SHOWN_MAX: usize = 5;

type FailureKind = (Verdict, Option<RuleId>);

/// The scenarios, their shares, and the number of rounds if neither seeds nor a time are given.
fn schedule(args: &RunArgs) -> (Vec<&'static str>, Shares, u64) {
    let is_search = |name: &&str| name.ends_with(SEARCH);
    let all = || SCENARIOS.iter().map(|scenario| scenario.name);
    let scenarios = match (&args.scenario[..], &args.corpus, args.seeds) {
        ([], Some(_), _) => Vec::from_iter(all().find(is_search)),
        // A program that tests a user's protocol has other scenarios.
        ([], None, None) if all().any(|name| name == SEARCH) => {
            let (scenarios, shares) = SHARES.into_iter().unzip();
            return (scenarios, Shares(shares), ROUNDS_DEFAULT);
        }
        (named, ..) => cli::scenarios(named),
    };
    let only_searches = scenarios.iter().all(is_search);
    let rounds = if only_searches {
        SEEDS_OF_A_SEARCH
    } else {
        SEEDS_DEFAULT
    };
    let shares = Shares::equal(scenarios.len());
    (scenarios, shares, rounds)
}

/// The stored plans are run in addition to the campaign's seeds.
fn load_corpus(dir: &Path, campaign: &mut Campaign, searches: &Searches) -> Result<(), Error> {
    if searches.is_empty() {
        let what = "--corpus needs a search among the scenarios; see `list scenarios`";
        return Err(Error::Other(what.to_owned()));
    }
    let mut most = 0;
    for search in searches.values() {
        most = search.load(dir)?.max(most);
    }
    let more = most * campaign.shard.of;
    campaign.rounds = campaign.rounds.map(|rounds| rounds.saturating_add(more));
    Ok(())
}

fn campaign_of(args: &RunArgs) -> Campaign {
    let (scenarios, shares, default_rounds) = schedule(args);
    Campaign {
        scenarios,
        shares,
        first_seed: args.first_seed.value(),
        rounds: args.seeds.or(args.time.is_none().then_some(default_rounds)),
        time: args.time,
        jobs: cli::jobs(args.jobs),
        profile: args.profile.unwrap_or_default(),
        mutant: args.planted.mutant,
        twice: args.twice,
        unbounded: args.unbounded,
        shard: args.shard.unwrap_or(Shard::ALL),
    }
}

pub fn run(args: &RunArgs) -> Result<Status, Error> {
    let mut campaign = campaign_of(args);
    let ([json, junit], mut out) = sinks([
        ("--json", args.json.path.as_deref()),
        ("--junit", args.junit.as_deref()),
    ])?;
    files::prepare_dir(&args.out)?;
    let searches = campaign.searches();
    if let Some(dir) = &args.corpus {
        files::prepare_dir(dir)?;
        load_corpus(dir, &mut campaign, &searches)?;
    }

    let mut junit = junit.map(Junit::new);
    let mut totals = Totals::default();
    // The scenario, verdict and text of each run that did not pass.
    let mut not_passed = Vec::new();
    let mut first_outside = None;
    let mut run_digests = Vec::new();
    let mut digest = CampaignDigest::default();
    // The labels of the rare situations that each scenario has reached.
    let mut reached = Reached::new();
    let clock = Stopwatch::start();
    let mut progress = Progress::new("seeds", campaign.total());
    campaign.run(&searches, |run| {
        let text = record_run(&campaign, args, &run, &mut totals, &mut progress)?;
        let labels = run.report.sometimes.iter().filter(|(_, count)| **count > 0);
        let of_scenario = reached.entry(run.scenario.into()).or_default();
        of_scenario.extend(labels.map(|(&label, _)| label.into()));
        digest.add(run.scenario, run.seed, run.report.digest);
        if args.shard.is_some() {
            run_digests.push((run.number, hex(run.report.digest)));
        }
        if let Some(junit) = &mut junit {
            junit.add(&run, &text);
        }
        if let Some(first) = text.lines().next() {
            if args.keep_going {
                // The full text comes at the end, where users look for it.
                progress.suspend(|| writeln!(out, "{first}"))?;
            }
            not_passed.push((run.scenario, (run.verdict(), run.report.rule()), text));
        }
        progress.advance(|| failures_so_far(&totals));
        let failed = matches!(run.verdict(), Verdict::Fail(_));
        if run.outside_fault_model().is_some() {
            first_outside.get_or_insert(run);
        }
        Ok(if failed && !args.keep_going {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    })?;
    drop(progress);
    let wall = clock.elapsed();

    assert!(totals.is_consistent(), "each seed has one verdict");
    totals.wall_s = json::seconds(wall);
    totals.missed = labels::missed(&campaign, &reached, totals.seeds);
    let report = CampaignReport {
        totals,
        digest: hex(digest.value()),
        scenarios: campaign.scenarios.iter().map(|&name| name.into()).collect(),
        shares: campaign.shares.clone(),
        searches: searches
            .iter()
            .map(|(&name, search)| (name.into(), search.progress()))
            .collect(),
        first_seed: Number(campaign.first_seed),
        profile: campaign.profile.name.into(),
        mutant: campaign.mutant.map(|mutant| mutant.name.into()),
        unbounded: campaign.unbounded,
        jobs: campaign.jobs,
        interrupted: interrupt::requested(),
        shard: args.shard.map(|shard| ShardRuns {
            shard,
            runs: run_digests,
            reached: campaign.must_reach_labels().then_some(reached),
        }),
    };
    summary::print(&mut out, &campaign, &report, args.stats)?;
    if let Some(first) = first_outside {
        let replay = command_for_seed(&campaign, &first)?;
        let page = outside::write_page(&args.out, &first, replay.clone(), &report)?;
        writeln!(
            out,
            "\nThe first run outside the fault model:\n  report    {page}\n  replay    {replay}"
        )?;
    }
    print_failures(&mut out, &not_passed, args.keep_going)?;
    github::notify(&mut out, not_passed.iter().map(|(.., text)| text.as_str()))?;
    json::write(json, &report)?;
    if let Some(junit) = junit {
        junit.write(wall)?;
    }
    searches.values().try_for_each(Search::save)?;
    Ok(report.status())
}

/// Prints the first failure of each kind (scenario and verdict) in full. `listed`: each failure was
/// already printed in one line.
fn print_failures(
    out: &mut Out,
    not_passed: &[(&str, FailureKind, String)],
    listed: bool,
) -> Result<(), Error> {
    let mut kinds = Vec::new();
    for (scenario, verdict, text) in not_passed {
        if kinds.len() < SHOWN_MAX && !kinds.contains(&(scenario, verdict)) {
            kinds.push((scenario, verdict));
            writeln!(out, "\n{text}")?;
        }
    }
    match not_passed.len() - kinds.len() {
        0 => (),
        more if listed => writeln!(out, "\nand {more} more, each listed above in one line")?,
        more => writeln!(out, "\nand {more} more like these")?,
    }
    out.flush()?;
    Ok(())
}

/// The command that repeats a run on any machine, from its seed alone. For a run of a search, it has
/// the whole plan instead.
fn command_for_seed(campaign: &Campaign, run: &SeedRun) -> Result<String, Error> {
    let mutant = cli::option("mutant", campaign.mutant.map(|mutant| mutant.name));
    if run.is_of_a_search {
        let plan = seed::file::pack(&run.report.resolved)?;
        return Ok(format!("{} replay {plan}{mutant}", cli::base_name()));
    }
    let twice = run.verdict() == Verdict::Nondeterministic;
    let (program, scenario, seed) = (cli::base_name(), run.scenario, run.seed);
    // `replay` has neither `--unbounded` nor `--twice`.
    let mut command = if campaign.unbounded || twice {
        format!("{program} run --scenario {scenario} --first-seed {seed:#x} --seeds 1")
    } else {
        format!("{program} replay {seed:#x} --scenario {scenario}")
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
    Ok(command + &mutant)
}

/// Counts a run, and keeps the plan of a failing one. Returns the text to print, which is empty for
/// a pass, and for a run outside the fault model.
fn record_run(
    campaign: &Campaign,
    args: &RunArgs,
    run: &SeedRun,
    totals: &mut Totals,
    progress: &mut Progress,
) -> Result<String, Error> {
    totals.add(Totals::of_run(run));
    let (scenario, seed, verdict) = (run.scenario, run.seed, run.verdict());
    let mutant = campaign.mutant.map(|mutant| mutant.name);
    let command = || command_for_seed(campaign, run);
    let mut text = match verdict {
        Verdict::Pass => return Ok(String::new()),
        _ if run.outside_fault_model().is_some() => return Ok(String::new()),
        Verdict::Fail(invariant) => {
            let rule = run.report.rule().unwrap_or(invariant.into());
            let same_kind =
                |other: &Failure| other.scenario == scenario && other.rule() == rule.name();
            let first = !totals.failures.iter().any(same_kind);
            let failure = Failure::keep(campaign, args, run, rule, first, progress)?;
            let text = format!("{}\n  portable  {}", failure.text(mutant), command()?);
            totals.failures.push(failure);
            text
        }
        Verdict::Vacuous => format!(
            "{} {scenario} {seed:#x}: no planned fault had an effect\n  replay    {}",
            styled(YELLOW, "VACUOUS"),
            command()?,
        ),
        Verdict::Nondeterministic => format!(
            "{} {scenario} {seed:#x}\n  replay    {}",
            styled(YELLOW, "NONDETERMINISTIC"),
            command()?,
        ),
    };
    if let Some(difference) = &run.difference {
        text += &format!(
            "\nthe second run differs: {}, then {}\n{}",
            difference.first, difference.second, difference.event
        );
    }
    Ok(text)
}

fn failures_so_far(totals: &Totals) -> String {
    let unproven = totals.vacuous + totals.nondeterministic;
    let mut note = format!(", {}", plural(totals.failures.len() as u64, "failure"));
    if unproven > 0 {
        note += &format!(", {unproven} inconclusive");
    }
    note
}
