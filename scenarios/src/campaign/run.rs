//! Runs a campaign (many simulated runs, one for each scenario and seed), shows
//! its progress, and then writes the summary, the failures and the JSON and JUnit reports.

use std::io::Write;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use afterimage_cluster::{Focus, Ruling, Triage};
use afterimage_disk::numbers::plural;
use afterimage_disk::parallel::ThreadRefused;
use afterimage_sim::execute::note_failure;
use afterimage_sim::report::Refusal;
use afterimage_sim::verdict::Verdict;
use xxhash_rust::xxh3::xxh3_64;

use super::digest::CampaignDigest;
use super::failure::Failure;
use super::known::{self, KnownRun};
use super::labels::{self, Reached};
use super::report::{Budget, CampaignReport, ShardRuns, Totals};
use super::{Campaign, SeedRun, corpus, github, junit, outside, slow_runs, summary};
use crate::clock::Stopwatch;
use crate::error::{self, Error};
use crate::json::{self, Number, hex};
use crate::junit::Junit;
use crate::out::progress::Progress;
use crate::out::style::{YELLOW, styled};
use crate::out::{Out, delivered, note, sinks};
use crate::status::Status;
use crate::tested_build::{Build, WithBuild};
use crate::{cli, files, interrupt, seed};

/// At most this many failures are reported in full: the first of each kind.
const SHOWN_MAX: usize = 5;

/// What makes two runs that did not pass alike.
#[derive(PartialEq)]
enum FailureKind {
    /// The first failure that is like this one has this index.
    Failed {
        first: usize,
    },
    Unproven(Verdict),
}

/// What the runs so far have given.
#[derive(Default)]
struct Tally {
    totals: Totals,
    /// The scenario, verdict and text of each run that did not pass.
    not_passed: Vec<(&'static str, FailureKind, String)>,
    first_outside: Option<SeedRun>,
    /// The command that replays the first run whose faults all missed.
    first_vacuous: Option<String>,
    run_digests: Vec<(u64, String)>,
    digest: CampaignDigest,
    reached: Reached,
    junit: Option<Junit>,
    unmatched_known: Vec<String>,
    has_noted_slow_run: bool,
}

/// What a command does with the runs of its campaign.
pub struct Handling<'a> {
    pub keeps_going: bool,
    pub shrinks: bool,
    pub prints_stats: bool,
    pub denies_warnings: bool,
    /// The report is for `merge`.
    pub is_shard: bool,
    /// The reader is new, and is told what to try next.
    pub is_first_look: bool,
    pub corpus: Option<&'a Path>,
    /// The directory for the files of failures.
    pub out: &'a Path,
    pub json: &'a Option<PathBuf>,
    pub junit: &'a Option<PathBuf>,
}

pub fn run(mut campaign: Campaign, handling: &Handling) -> Result<Status, Error> {
    let budget = Budget {
        rounds: campaign.rounds.map(Number),
        time_ms: campaign
            .time
            .map(|time| Number(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))),
    };
    files::prepare_dir(handling.out)?;
    let searches = campaign.searches();
    let skipped = match handling.corpus {
        Some(dir) => corpus::load(dir, &mut campaign, &searches)?,
        None => Vec::new(),
    };
    let ([json, junit], mut out) = sinks([handling.json, handling.junit])?;
    let is_for_merge = handling.is_shard && json.is_some();
    let build = is_for_merge.then(|| build_of(&campaign)).transpose()?;
    let skipped = seed::file::print_skipped(&mut out, &skipped)?;

    let mut tally = Tally {
        junit: junit.map(Junit::new),
        unmatched_known: campaign.known.iter().map(|it| it.text.clone()).collect(),
        ..Tally::default()
    };
    let clock = Stopwatch::start();
    let mut progress = Progress::new("seeds", campaign.total());
    // An error ends the campaign, but the runs before it keep their verdicts.
    let ended = ThreadRefused::caught(|| {
        campaign.run(&searches, |run, triage| {
            tally.take(&campaign, handling, run, triage, &mut progress, &mut out)
        })
    });
    drop(progress);
    let ended = ended.unwrap_or_else(|refused| Err(refused.into()));
    let error = ended.err().map(|error| error::one_line(&error.to_string()));
    let (wall, mut totals) = (clock.elapsed(), tally.totals);

    assert!(totals.is_consistent(), "each seed has one verdict");
    totals.wall_s = json::seconds(wall);
    totals.missed = labels::missed(&campaign, &tally.reached, totals.seeds);
    let mut report = CampaignReport {
        not_run: campaign.total().map(|all| Number(all - totals.seeds)),
        totals,
        digest: hex(tally.digest.value()),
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
        cluster: campaign
            .cluster
            .as_ref()
            .map(|it| hex(xxh3_64(it.source.text.as_bytes()))),
        jobs: campaign.jobs,
        interrupted: interrupt::requested(),
        error,
        inconclusive: Vec::new(),
        skipped,
        unmatched_known: tally.unmatched_known,
        denies_warnings: handling.denies_warnings,
        shard: handling.is_shard.then(|| ShardRuns {
            shard: campaign.shard,
            runs: tally.run_digests,
            reached: campaign.must_reach_labels().then_some(tally.reached),
            budget: Some(budget),
        }),
    };
    report.inconclusive = report.gaps();
    summary::print(&mut out, &campaign, &report, handling.prints_stats)?;
    if let Some(first) = &tally.first_outside {
        print_first_outside(&mut out, &campaign, handling, first, &report)?;
    }
    if let Some(replay) = tally.first_vacuous {
        writeln!(out, "\nThe first vacuous run:\n  replay    {replay}")?;
    }
    print_failures(&mut out, &tally.not_passed)?;
    known::print_signatures(&mut out, &report)?;
    if handling.is_first_look && report.status() == Status::Ok && report.early_end().is_none() {
        summary::print_next_steps(&mut out, &report)?;
    }
    let texts = tally.not_passed.iter().map(|(.., text)| text.clone());
    let gaps = report
        .inconclusive
        .iter()
        .map(|gap| format!("INCONCLUSIVE: {gap}"));
    delivered(github::notify(&mut out, texts.chain(gaps)));
    let (report, build) = (&report, build.as_ref());
    json::write(json, &WithBuild { report, build });
    if let Some(junit) = tally.junit {
        junit::finish(junit, report);
    }
    for search in searches.values() {
        delivered(search.save().map_err(Error::from));
    }
    match (report.status(), &report.error) {
        (Status::Ok | Status::Unproven, Some(error)) => Err(Error::Other(error.clone())),
        (status, _) => Ok(status),
    }
}

fn build_of(campaign: &Campaign) -> Result<Build, Error> {
    match &campaign.cluster {
        Some(cluster) => Ok(Build::of_files(cluster.source.hashes.clone())),
        None => Build::of_this_program(),
    }
}

impl Tally {
    fn take(
        &mut self,
        campaign: &Campaign,
        handling: &Handling,
        mut run: SeedRun,
        triage: Triage,
        progress: &mut Progress,
        out: &mut Out,
    ) -> Result<ControlFlow<()>, Error> {
        let uncovered = match &triage.ruling {
            Ruling::Undecided => return Ok(ControlFlow::Continue(())),
            Ruling::Uncovered(plan, focus) => {
                run.runner = campaign.runner(|programs| programs.focused(Some(focus.clone())));
                Some((run.runner.run(plan), focus))
            }
            Ruling::Stands | Ruling::Suppressed => None,
        };
        if (uncovered.iter()).any(|(it, _)| matches!(it.refusal, Some(Refusal::Interrupted))) {
            return Ok(ControlFlow::Continue(()));
        }
        let own = Totals::of_run(&run);
        let restarts = own.activity.crashes + own.activity.kills;
        if (campaign.cluster.as_ref()).is_some_and(|cluster| cluster.file.restart_limit.is_none())
            && let Some(hint) = slow_runs::hint(run.wall, restarts)
            && !std::mem::replace(&mut self.has_noted_slow_run, true)
        {
            progress.suspend(|| note(&hint));
        }
        self.totals.add(own);
        let labels = run.report.sometimes.iter().filter(|(_, count)| **count > 0);
        let of_scenario = self.reached.entry(run.scenario.into()).or_default();
        of_scenario.extend(labels.map(|(&label, _)| label.into()));
        self.digest.add(run.scenario, run.seed, run.report.digest);
        if handling.is_shard {
            self.run_digests.push((run.number, hex(run.report.digest)));
        }
        (self.unmatched_known).retain(|text| !triage.matched.contains(text));
        let mut focus = None;
        if let Some((failed, uncovered)) = uncovered {
            run.report = failed;
            focus = Some(uncovered);
        } else if matches!(triage.ruling, Ruling::Suppressed) {
            let known = KnownRun::of(&run, triage.matched[0].clone());
            if let Some(junit) = &mut self.junit {
                junit::add_known(junit, &known);
            }
            self.totals.set_aside += 1;
            self.totals.known_failures.push(known);
            progress.advance(|| failures_so_far(&self.totals));
            return Ok(ControlFlow::Continue(()));
        }
        let text = record_run(
            campaign,
            handling,
            &run,
            focus,
            &mut self.totals,
            progress,
            out,
        )?;
        if let Some(junit) = &mut self.junit {
            junit::add_run(junit, &run, &text);
        }
        let has_failed = matches!(run.verdict(), Verdict::Fail(_));
        let must_stop = has_failed && !handling.keeps_going || super::is_setup_wrong(&run);
        if let Some(first) = text.lines().next() {
            if !has_failed {
                progress.suspend(|| writeln!(out, "{first}"))?;
            }
            let failures = &self.totals.failures;
            let kind = match failures.last().filter(|_| has_failed) {
                Some(last) => FailureKind::Failed {
                    first: (failures.iter().position(|it| it.is_like(last))).expect("itself"),
                },
                None => FailureKind::Unproven(run.verdict()),
            };
            self.not_passed.push((run.scenario, kind, text));
        }
        progress.advance(|| failures_so_far(&self.totals));
        if self.first_vacuous.is_none() && super::has_missed(&run) {
            self.first_vacuous = Some(short_command(campaign, handling, &run)?);
        }
        if run.outside_fault_model().is_some() {
            self.first_outside.get_or_insert(run);
        }
        Ok(if must_stop {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    }
}

fn print_first_outside(
    out: &mut Out,
    campaign: &Campaign,
    handling: &Handling,
    first: &SeedRun,
    report: &CampaignReport,
) -> Result<(), Error> {
    let replay = short_command(campaign, handling, first)?;
    writeln!(
        out,
        "\n{}\nThe first run outside the fault model:",
        outside::MEANING
    )?;
    let page =
        ThreadRefused::caught(|| outside::write_page(handling.out, first, replay.clone(), report));
    if let Some(page) = delivered(page.map_err(Error::from)).flatten() {
        writeln!(out, "  report    {page}")?;
    }
    writeln!(out, "  replay    {replay}")?;
    Ok(())
}

/// Prints the first failure of each kind (scenario and verdict) in full.
fn print_failures(out: &mut Out, not_passed: &[(&str, FailureKind, String)]) -> Result<(), Error> {
    let mut kinds = Vec::new();
    for (scenario, verdict, text) in not_passed {
        if kinds.len() < SHOWN_MAX && !kinds.contains(&(scenario, verdict)) {
            kinds.push((scenario, verdict));
            writeln!(out, "\n{text}")?;
        }
    }
    match not_passed.len() - kinds.len() {
        0 => (),
        more => writeln!(out, "\nand {more} more, each listed above")?,
    }
    out.flush()?;
    Ok(())
}

/// The command that repeats a run whose plan is not that of its seed.
fn command_for_plan(campaign: &Campaign, run: &SeedRun) -> Result<String, Error> {
    let plan = seed::file::pack(&run.report.resolved)?;
    let mutant = cli::option("mutant", campaign.mutant.map(|mutant| mutant.name));
    let file = campaign
        .cluster
        .as_ref()
        .map(|it| it.source.path.to_string_lossy());
    let cluster = file.map_or(String::new(), |it| {
        format!(" --cluster {}", cli::shell_path(&it))
    });
    Ok(format!(
        "{} replay {plan}{cluster}{mutant}",
        cli::base_name()
    ))
}

/// Whether `replay` can't draw the run's plan from its seed.
fn needs_plan(campaign: &Campaign, run: &SeedRun) -> bool {
    run.is_of_a_search || campaign.unbounded && run.verdict() != Verdict::Nondeterministic
}

/// The command that repeats a run on this machine. A plan goes into a file, to keep the line short.
fn short_command(campaign: &Campaign, handling: &Handling, run: &SeedRun) -> Result<String, Error> {
    let plan = &run.report.resolved;
    // The seed of a search stands for another plan each night.
    let hash = xxh3_64(plan.to_string().as_bytes());
    let path = (handling.out).join(format!("{}-{hash:016x}.plan", run.scenario));
    if needs_plan(campaign, run)
        && let Some(path) = files::attach(&path, plan)
    {
        return Ok(cli::replay_command(
            &path,
            campaign.mutant.map(|mutant| mutant.name),
        ));
    }
    command_for_seed(campaign, run)
}

/// The command that repeats a run on any machine, from its seed alone. It has the whole plan
/// instead if `replay` can't draw that from the seed.
fn command_for_seed(campaign: &Campaign, run: &SeedRun) -> Result<String, Error> {
    let mutant = cli::option("mutant", campaign.mutant.map(|mutant| mutant.name));
    let twice = run.verdict() == Verdict::Nondeterministic;
    if needs_plan(campaign, run) {
        return command_for_plan(campaign, run);
    }
    let (program, scenario, seed) = (cli::base_name(), run.scenario, run.seed);
    // `replay` has no `--twice`.
    let mut command = if let Some(cluster) = &campaign.cluster {
        let file = cli::shell_path(&cluster.source.path.to_string_lossy());
        if twice {
            format!("{program} cluster {file} --first-seed {seed:#x} --seeds 1 --twice")
        } else {
            format!("{program} replay {seed:#x} --cluster {file}")
        }
    } else if twice {
        format!("{program} run --scenario {scenario} --first-seed {seed:#x} --seeds 1 --twice")
    } else {
        format!("{program} replay {seed:#x} --scenario {scenario}")
    };
    if campaign.profile != seed::file::default_profile(campaign.cluster.is_some()) {
        command += &format!(" --profile {}", campaign.profile);
    }
    if campaign.unbounded {
        command += " --unbounded";
    }
    Ok(command + &mutant)
}

/// Keeps the plan of a failing run. Returns the text to print, which is empty for
/// a pass, and for a run that proves nothing by chance. `command` repeats the run, if its seed does not.
fn record_run(
    campaign: &Campaign,
    handling: &Handling,
    run: &SeedRun,
    focus: Option<&Focus>,
    totals: &mut Totals,
    progress: &mut Progress,
    out: &mut Out,
) -> Result<String, Error> {
    let (scenario, seed, verdict) = (run.scenario, run.seed, run.verdict());
    let mutant = campaign.mutant.map(|mutant| mutant.name);
    // A run with a focus has uncovered a failure behind a known one, which its seed does not replay.
    let command = || match focus {
        Some(_) => command_for_plan(campaign, run),
        None => command_for_seed(campaign, run),
    };
    let mut text = match verdict {
        Verdict::Pass => return Ok(String::new()),
        _ if run.outside_fault_model().is_some() || super::has_missed(run) => {
            return Ok(String::new());
        }
        Verdict::Fail(invariant) => {
            let rule = run.report.rule().unwrap_or(invariant.into());
            let mut failure = Failure::new(run, rule, command()?);
            let first = !totals.failures.iter().any(|it| it.is_like(&failure));
            // Shrinking takes a while, and the job may be killed meanwhile.
            let will_shrink = handling.shrinks && run.can_be_repeated();
            let line = if will_shrink {
                failure.title()
            } else {
                failure.headline()
            };
            progress.suspend(|| writeln!(out, "{line}"))?;
            note_failure();
            let kept = ThreadRefused::caught(|| {
                failure.keep(campaign, handling, run, focus, first, progress);
            });
            delivered(kept.map_err(Error::from));
            // Only the shrunk run is described, because that is the one which the files replay.
            if will_shrink {
                progress.suspend(|| writeln!(out, "  {}", failure.detail))?;
            }
            let text = failure.text(mutant);
            totals.failures.push(failure);
            text
        }
        Verdict::Vacuous => format!(
            "{} {scenario} {seed:#x}: {}\n  replay    {}",
            styled(YELLOW, "VACUOUS"),
            run.report.refusal.as_ref().map_or(
                "no planned fault had an effect".to_owned(),
                Refusal::with_log
            ),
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
    let unproven = totals.inconclusive_runs();
    let mut note = format!(", {}", plural(totals.failures.len() as u64, "failure"));
    note += &known::count(totals.set_aside);
    if unproven > 0 {
        note += &format!(", {unproven} inconclusive");
    }
    note
}
